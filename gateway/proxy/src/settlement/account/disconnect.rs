//! Decides whether a request goes on after its client has disconnected.
//!
//! Some vendors stop their bill when a stream is closed. Tyr cancels such a stream, and estimates its usage.
//! Any other request goes on, because only the end of its response says what the provider bills. So does a
//! stream whose estimate is not good enough: under a strict limit, or after hidden reasoning that is unlike
//! the key's earlier responses.

use std::time::Duration;

use gateway_net::clock;
use gateway_protocol::meter::Meter;
use policy::{Capability, Model, Unit};

use super::{FirstOutput, RequestAccount};
use crate::limits::demand::COLD_OUTPUT;
use crate::provider::outcome::error::AttemptError;
use crate::state::request_error::RequestError;

/// How long an attempt must wait for its model before the wait counts as a sign of a hang.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(5);

/// The assumed speed of hidden reasoning. It is at the slow end, because the same silence also covers the
/// reading of the prompt.
const REASONING_TOKENS_PER_SECOND: u64 = 50;

impl RequestAccount {
    /// Handles a disconnect of the client. Fails with `ClientGone`, unless the request was sent and its
    /// response must be read to its end. `is_hung` counts against the model's health: if clients always
    /// disconnect before a timeout, it is the only sign of an outage.
    pub(crate) fn on_disconnect(
        &mut self,
        is_hung: bool,
        is_sent: bool,
    ) -> Result<(), RequestError> {
        self.is_client_gone = is_sent && self.must_complete();
        if self.is_client_gone {
            self.guard.release_caller_slots();
        } else if !is_hung && let Some(served) = &self.served {
            self.unseen_reasoning = self.reasoning_by_time(served.model()).unwrap_or(0);
        }
        let (goes_on, hung) = (self.is_client_gone, AttemptError::Hung);
        if is_hung && let Some(mut attempt) = self.sent_attempt() {
            if attempt.endpoint.state.health.last_success() < Some(attempt.active.began()) {
                attempt.endpoint.drain_connections();
            }
            if goes_on {
                attempt.update_health(&hung.outcome(), Some(&hung));
            } else {
                self.end_attempt(Some(&hung));
            }
        }
        goes_on.then_some(()).ok_or(RequestError::ClientGone)
    }

    /// Returns true if the attempt has waited long for its model, and the model has served no other
    /// request meanwhile. So one impatient client cannot put a working model into a cooldown.
    pub(crate) fn is_model_hung(&self) -> bool {
        let active = self.active.as_ref().filter(|_| !self.has_first_event);
        active.is_some_and(|it| it.began() + LONG_WAIT <= clock::monotonic() && !it.was_overtaken())
    }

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
        let config = &served.upstream().config;
        config.complete_on_disconnect.unwrap_or_else(|| {
            if self.has_strict_limit(Unit::Tokens) || self.has_strict_limit(Unit::Usd) {
                return true;
            }
            // A self-hosted server bills nothing, so cancelling the request only frees its capacity.
            let is_billed = self.is_paid() && config.server.is_none();
            let vendor = config.vendor.or(config.profile);
            let stops = config.is_self_hosted || vendor.is_some_and(|it| it.stops_on_disconnect);
            is_billed && !(self.request.stream && stops && self.can_estimate(served.model()))
        })
    }

    /// Returns true if the key's earlier responses allow an estimate of the stream's hidden reasoning.
    fn can_estimate(&self, model: &Model) -> bool {
        let Some(by_time) = self.reasoning_by_time(model) else {
            return true;
        };
        let lengths = &self.guard.services.predictor.output;
        let history = lengths.predict(&self.request.caller.key.name, &model.name);
        history.is_some_and(|history| by_time <= 2 * history.longest.max(COLD_OUTPUT))
    }

    /// Returns the tokens that the model may have reasoned before its first output, by the time that this
    /// took. `None` if the model has not reasoned.
    fn reasoning_by_time(&self, model: &Model) -> Option<u64> {
        let is_reasoning_model = model.capabilities.supports(Capability::Reasoning) == Some(true);
        // The price list does not describe the models behind a proxy, so the request counts too.
        let requested = self.request.profile.reasoning;
        let may_reason = requested.is_on() || is_reasoning_model && !requested.is_off;
        let shown = self.meter.as_ref().and_then(Meter::has_reasoned);
        let active = self
            .active
            .as_ref()
            .filter(|_| shown.unwrap_or(may_reason))?;
        let silence = match self.first_output {
            FirstOutput::Received | FirstOutput::Sent(_) => active.latency,
            FirstOutput::NotStreamed | FirstOutput::Awaited => active.began().elapsed(),
        };
        Some(silence.as_secs() * REASONING_TOKENS_PER_SECOND)
    }
}
