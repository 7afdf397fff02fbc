//! The trace that a request belongs to, by the W3C header `traceparent`.

use http::{HeaderMap, HeaderValue};
use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
use opentelemetry_http::HeaderExtractor;
use opentelemetry_sdk::propagation::TraceContextPropagator;

/// The header that names a trace.
pub const TRACEPARENT: &str = "traceparent";

/// The place of a request in its trace.
#[derive(Clone, Debug)]
pub struct TraceContext {
    /// The span of the request.
    own: SpanContext,
    /// The client's span, if it sent one.
    parent: SpanId,
}

impl TraceContext {
    /// The client decides if its trace is exported. `sample`: the part of the other ones.
    pub fn of_request(headers: &HeaderMap, sample: f64) -> Self {
        let sent = TraceContextPropagator::new()
            .extract_with_context(&Context::new(), &HeaderExtractor(headers));
        let sent = sent.span().span_context().clone();
        let (trace, flags, state) = if sent.is_valid() {
            (
                sent.trace_id(),
                sent.trace_flags(),
                sent.trace_state().clone(),
            )
        } else {
            let is_sampled = rand::random::<f64>() < sample;
            let trace = TraceId::from(rand::random::<u128>().max(1));
            (
                trace,
                TraceFlags::default().with_sampled(is_sampled),
                TraceState::NONE,
            )
        };
        let own = SpanId::from(rand::random::<u64>().max(1));
        TraceContext {
            own: SpanContext::new(trace, own, flags, false, state),
            parent: sent.span_id(),
        }
    }

    /// Returns another span with the same trace and parent.
    pub fn sibling(&self) -> Self {
        TraceContext {
            own: self.span(rand::random()),
            parent: self.parent,
        }
    }

    /// Returns true if the trace is exported.
    pub fn is_sampled(&self) -> bool {
        self.own.is_sampled()
    }

    pub(super) fn own(&self) -> &SpanContext {
        &self.own
    }

    pub(super) fn parent(&self) -> SpanId {
        self.parent
    }

    /// The span of an attempt; `number` counts from 1.
    pub(super) fn of_attempt(&self, number: usize) -> SpanContext {
        let own = u64::from_be_bytes(self.own.span_id().to_bytes());
        // The id of the request is random, so those that follow are too.
        self.span(own.wrapping_add(number as u64))
    }

    fn span(&self, id: u64) -> SpanContext {
        SpanContext::new(
            self.own.trace_id(),
            SpanId::from(id.max(1)),
            self.own.trace_flags(),
            false,
            self.own.trace_state().clone(),
        )
    }

    /// The value of `traceparent` for a provider; `number` counts from 1.
    pub fn header_of_attempt(&self, number: usize) -> Option<HeaderValue> {
        let span = self.of_attempt(number);
        let flags = span.trace_flags() & TraceFlags::SAMPLED;
        let text = format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
        HeaderValue::from_str(&text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn context(header: Option<&str>, sample: f64) -> TraceContext {
        let mut headers = HeaderMap::new();
        if let Some(header) = header {
            headers.insert(TRACEPARENT, header.parse().expect("a header"));
        }
        TraceContext::of_request(&headers, sample)
    }

    #[test]
    fn a_trace_of_the_client_goes_on() {
        let trace = context(Some(SENT), 0.0);
        assert!(trace.is_sampled());
        assert_eq!(trace.parent().to_string(), "b7ad6b7169203331");
        let header = trace.header_of_attempt(1).expect("a header");
        let header = header.to_str().expect("text");
        assert!(
            header.starts_with("00-0af7651916cd43dd8448eb211c80319c-"),
            "{header}"
        );
        assert!(
            header.ends_with("-01") && !header.contains("b7ad6b7169203331"),
            "{header}"
        );
        assert_ne!(trace.header_of_attempt(1), trace.header_of_attempt(2));
        assert!(!context(Some(&SENT.replace("-01", "-00")), 1.0).is_sampled());
    }

    #[test]
    fn without_a_valid_header_a_trace_begins() {
        let zeros = SENT.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32));
        for header in [None, Some("00-x-y-01"), Some(zeros.as_str()), Some("")] {
            let trace = context(header, 1.0);
            assert!(trace.is_sampled() && trace.own().is_valid(), "{header:?}");
            assert_eq!(trace.parent(), SpanId::INVALID, "{header:?}");
            assert!(!context(header, 0.0).is_sampled(), "{header:?}");
        }
    }
}
