//! Collects the attempts and the content of a request for its trace.

use bytes::Bytes;
use gateway_protocol::meter::Meter;
use gateway_telemetry::otlp::Content;

use super::RequestAccount;
use crate::guard::TraceDetails;

/// The largest body that is exported.
const PROMPT_MAX: usize = 256 * 1024;

impl RequestAccount {
    /// The number that the next attempt has, counted from 1.
    pub(crate) fn next_attempt(&self) -> usize {
        self.attempts as usize + 1
    }

    /// Keeps the body of the request for its trace, if it is exported and not large.
    pub(crate) fn keep_prompt(&mut self, body: &Bytes) {
        if self.guard.exports_content() && body.len() <= PROMPT_MAX {
            self.prompt = Some(body.clone());
        }
    }

    /// Keeps the beginning of the response if its request is kept.
    pub(crate) fn keep_response(&mut self) {
        if let (Some(meter), true) = (&mut self.meter, self.prompt.is_some()) {
            meter.keep_copy();
        }
    }

    pub(super) fn describe_trace(&mut self) {
        if self.guard.origin.trace.is_none() {
            return;
        }
        let meter = self.meter.as_ref();
        self.guard.outcome.trace = TraceDetails {
            attempts: self.trail.attempts(self.guard.started),
            finish_reason: meter.and_then(Meter::finish_reason).map(str::to_owned),
            response_model: meter.and_then(Meter::served_model).map(str::to_owned),
            content: self.prompt.take().map(|request| Content {
                request,
                response: meter.and_then(Meter::copy).unwrap_or_default().to_vec(),
                tool_redaction: self.guard.live.tool_redaction.clone(),
            }),
        };
    }
}
