//! Decides whether a request goes on after its client has disconnected.
//!
//! A cancelled request is charged for the output that was relayed. The provider also bills what it
//! has not sent: hidden reasoning, or a whole response. Only the end of the response reports that.

use std::time::Duration;

use gateway_net::upstream::ActiveRequest;
use gateway_protocol::meter::Meter;
use policy::{Capabilities, Capability, Dialect, Unit};

use super::RequestAccount;

impl RequestAccount {
    /// Returns true if the response must be read to its end although the client has disconnected.
    pub(crate) fn must_complete(&self) -> bool {
        if !self.should_complete() && !self.is_awaited() {
            return false;
        }
        let Some(permit) = self
            .guard
            .services
            .overload
            .permit_completion(&self.guard.live.bounds)
        else {
            tracing::warn!(request_id = %self.guard.origin.request_id,
                "a request is cancelled: half of server.max_requests already run without a client");
            return false;
        };
        self.completion.get_or_init(|| permit);
        true
    }

    fn should_complete(&self) -> bool {
        let Some(served) = &self.served else {
            return false;
        };
        if self.meter.as_ref().is_some_and(Meter::saw_terminal) {
            return false;
        }
        let model = served.model();
        let upstream = &served.live.upstreams[usize::from(model.provider.0)];
        upstream.config.complete_on_disconnect.unwrap_or_else(|| {
            let is_unseen = !self.request.stream || may_reason(model.capabilities);
            is_unseen && (self.has_strict_limit(Unit::Tokens) || self.has_strict_limit(Unit::Usd))
        })
    }

    /// Counts a response as a failure of its provider if the client has left after `idle` without
    /// output. Keep-alives prevent the idle timeout, so this is the only sign of such a stall.
    pub(crate) fn note_stall(
        &mut self,
        keep_alives_for: Duration,
        has_output: bool,
        idle: Duration,
    ) {
        if self.meter.as_ref().is_some_and(Meter::saw_terminal) {
            return;
        }
        let is_stalled = |active: &mut ActiveRequest| match has_output {
            true => keep_alives_for >= idle,
            false => active.latency + keep_alives_for >= idle,
        };
        if let Some(active) = self.active.take_if(is_stalled) {
            active.broke_off();
        }
    }

    /// Returns true if output has passed from a model that reasons without showing it, as OpenAI's do.
    pub(crate) fn has_hidden_output(&self) -> bool {
        let has_output = self.meter.as_ref().is_some_and(Meter::output_seen);
        has_output
            && self.served.as_ref().is_some_and(|served| {
                let model = served.model();
                served.live.policy.provider(model.provider).dialect == Dialect::OpenAi
                    && model.capabilities.supports(Capability::Reasoning) == Some(true)
            })
    }
}

/// The price list marks the models that reason. Any model that it does not know may do so too.
fn may_reason(capabilities: Capabilities) -> bool {
    let is_unknown = capabilities == Capabilities::default();
    capabilities
        .supports(Capability::Reasoning)
        .unwrap_or(is_unknown)
}
