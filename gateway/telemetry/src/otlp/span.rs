//! The spans of a request, by the semantic conventions for HTTP and for generative AI.
//!
//! The request is a server span, each attempt at a provider a client span below it. Names that the
//! conventions lack begin with `tyr.`.

use std::borrow::Cow;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use cluster_store::AttemptLabel;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status};
use opentelemetry::{InstrumentationScope, KeyValue, StringValue, Value};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use policy::Dialect;

use super::content::Redaction;
use super::{Attempt, FinishedRequest};
use crate::factory::saturating_i64;
use crate::secret_detector;

/// All spans of one request.
pub(super) fn of_request(request: &FinishedRequest, redaction: &Redaction) -> Vec<SpanData> {
    let mut spans = vec![server_span(request)];
    let last = request.attempts.len();
    for (index, attempt) in request.attempts.iter().enumerate() {
        let mut span = attempt_span(request, attempt, index + 1);
        if index + 1 == last {
            describe_response(request, attempt, &mut span.attributes);
            if let Some(content) = &request.content {
                let finish = request.finish_reason.as_deref();
                let texts = content
                    .masked()
                    .attributes(request.endpoint, finish, redaction);
                span.attributes.extend(texts);
            }
        }
        spans.push(span);
    }
    spans
}

/// Returns the value of `gen_ai.provider.name`. It names the API, because configured provider names are
/// arbitrary.
pub(super) fn provider_name(dialect: Dialect) -> &'static str {
    gateway_protocol::DialectFacts::of(dialect).gen_ai_name
}

impl FinishedRequest {
    /// The value of `error.type`.
    pub(super) fn error(&self) -> Option<&'static str> {
        let failed = self.status >= 400 || self.end != "success";
        failed.then(|| self.reason.unwrap_or(self.end))
    }

    /// The attributes that name the session and the subagent.
    fn conversation(&self) -> impl Iterator<Item = KeyValue> {
        let ids = [
            ("gen_ai.conversation.id", &self.session),
            ("gen_ai.agent.id", &self.agent),
        ];
        ids.into_iter()
            .filter_map(|(name, id)| Some(KeyValue::new(name, id.clone()?)))
    }

    fn time(&self, since_start: Duration) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.started_at.0) + since_start
    }
}

fn server_span(request: &FinishedRequest) -> SpanData {
    let route = request.endpoint.route();
    let mut own = vec![
        KeyValue::new("http.request.method", request.method.to_string()),
        KeyValue::new("http.route", route),
        KeyValue::new("http.response.status_code", i64::from(request.status)),
        KeyValue::new("tyr.request_id", request.request_id.clone()),
        KeyValue::new("tyr.record_id", request.record_id.clone()),
        KeyValue::new("tyr.model", request.model.clone()),
        KeyValue::new("tyr.stream", request.stream),
        KeyValue::new("tyr.end", request.end),
        KeyValue::new(
            "tyr.attempts",
            saturating_i64(request.attempts.len() as u64),
        ),
        KeyValue::new("tyr.input_tokens", saturating_i64(request.usage.prompt())),
        KeyValue::new("tyr.output_tokens", saturating_i64(request.usage.answer())),
        KeyValue::new("tyr.cost_nano_usd", saturating_i64(request.cost.0)),
    ];
    let client = request.client.map(|client| client.to_string().into());
    let texts: [(&'static str, Option<StringValue>); 9] = [
        ("client.address", client),
        ("tyr.virtual_key", request.key.clone().map(Into::into)),
        ("tyr.team", request.team.clone().map(Into::into)),
        ("user.id", request.user.clone().map(Into::into)),
        ("tyr.rule", request.rule.clone().map(Into::into)),
        ("tyr.limit", request.limit.clone().map(Into::into)),
        ("error.type", request.error().map(Into::into)),
        (
            "tyr.finish_reason",
            request.finish_reason.clone().map(Into::into),
        ),
        (
            "tyr.provider",
            request
                .attempts
                .last()
                .map(|last| last.provider.clone().into()),
        ),
    ];
    let texts = texts.into_iter();
    own.extend(texts.filter_map(|(name, value)| Some(KeyValue::new(name, value?))));
    if let Some(first) = request.first_byte {
        own.push(KeyValue::new("tyr.time_to_first_byte", first.as_secs_f64()));
    }
    if let Some(time) = request.first_token {
        own.push(KeyValue::new("tyr.time_to_first_token", time.as_secs_f64()));
    }
    for (phase, ms) in &request.phases {
        own.push(KeyValue::new(
            format!("tyr.{phase}_ms"),
            saturating_i64(*ms),
        ));
    }
    own.extend(request.conversation());
    for (name, value) in &request.tags {
        own.push(KeyValue::new(format!("tyr.tag.{name}"), value.clone()));
    }
    SpanData {
        parent_span_id: request.trace.parent(),
        parent_span_is_remote: request.trace.parent() != SpanId::INVALID,
        span_kind: SpanKind::Server,
        // By the HTTP conventions, a 4xx status does not mark a server span as failed.
        status: match request.error() {
            Some(error) if request.status >= 500 || request.status < 400 => Status::error(error),
            _ => Status::Unset,
        },
        ..span(
            request.trace.own().clone(),
            format!("{} {route}", request.method),
            request.time(Duration::ZERO)..request.time(request.duration),
            own,
        )
    }
}

fn attempt_span(request: &FinishedRequest, attempt: &Attempt, number: usize) -> SpanData {
    let operation = request.endpoint.gen_ai_name();
    let mut own = vec![
        KeyValue::new("gen_ai.operation.name", operation),
        KeyValue::new("tyr.provider", attempt.provider.clone()),
    ];
    own.extend(match attempt.dialect {
        Some(dialect) => vec![
            KeyValue::new("gen_ai.provider.name", provider_name(dialect)),
            KeyValue::new("gen_ai.request.model", attempt.model.clone()),
            KeyValue::new("gen_ai.request.stream", request.stream),
            KeyValue::new("tyr.credential", attempt.credential.clone()),
        ],
        None => vec![KeyValue::new("gen_ai.tool.name", attempt.model.clone())],
    });
    own.extend(request.conversation());
    let is_last = number == request.attempts.len();
    let error = match attempt.outcome {
        AttemptLabel::Answered => request.error().filter(|_| is_last),
        failure => Some(failure.as_str()),
    };
    own.extend(error.map(|error| KeyValue::new("error.type", error)));
    // The response of the last attempt was relayed until the end of the request.
    let duration = attempt
        .duration
        .filter(|_| !is_last || attempt.outcome != AttemptLabel::Answered);
    let ended = duration.map_or(request.duration, |duration| attempt.began + duration);
    SpanData {
        parent_span_id: request.trace.own().span_id(),
        span_kind: SpanKind::Client,
        status: error.map_or(Status::Unset, Status::error),
        ..span(
            request.trace.of_attempt(number),
            format!("{operation} {}", attempt.model),
            request.time(attempt.began)..request.time(ended),
            own,
        )
    }
}

/// Adds the usage, cost and model of the response to the last attempt's span. No other span has these
/// attributes, so tools that add them up count them once.
fn describe_response(request: &FinishedRequest, attempt: &Attempt, own: &mut Vec<KeyValue>) {
    let usage = &request.usage;
    for (name, tokens) in [
        ("gen_ai.usage.input_tokens", usage.prompt()),
        ("gen_ai.usage.output_tokens", usage.answer()),
        (
            "gen_ai.usage.cache_read.input_tokens",
            usage.cache_read + usage.image_cache_read,
        ),
        (
            "gen_ai.usage.cache_creation.input_tokens",
            usage.cache_write + usage.cache_write_1h,
        ),
        ("gen_ai.usage.reasoning.output_tokens", usage.reasoning),
    ] {
        if tokens > 0 {
            own.push(KeyValue::new(name, saturating_i64(tokens)));
        }
    }
    // The cost in US dollars is not in the semantic conventions, but Langfuse and other tools read it.
    let dollars = request.cost.0 as f64 / 1e9;
    own.push(KeyValue::new("gen_ai.usage.cost", dollars));
    if let Some(model) = &request.response_model {
        own.push(KeyValue::new("gen_ai.response.model", model.clone()));
    }
    if let Some(reason) = &request.finish_reason {
        let reasons = Value::Array(vec![StringValue::from(reason.clone())].into());
        own.push(KeyValue::new("gen_ai.response.finish_reasons", reasons));
    }
    if let Some(first) = request.first_byte {
        let first = first.saturating_sub(attempt.began).as_secs_f64();
        own.push(KeyValue::new("gen_ai.response.time_to_first_chunk", first));
    }
}

fn span(
    context: SpanContext,
    name: String,
    time: Range<SystemTime>,
    mut attributes: Vec<KeyValue>,
) -> SpanData {
    // Clients choose the model, the user, the session and the tags, and may put a key there by mistake.
    for attribute in &mut attributes {
        if let Value::String(text) = &attribute.value
            && let Cow::Owned(redacted) = secret_detector::redact(text.as_str())
        {
            attribute.value = redacted.into();
        }
    }
    SpanData {
        span_context: context,
        parent_span_id: SpanId::INVALID,
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name: secret_detector::redact(&name).into_owned().into(),
        start_time: time.start,
        end_time: time.end,
        attributes,
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("tyr")
            .with_version(env!("CARGO_PKG_VERSION"))
            .build(),
    }
}
