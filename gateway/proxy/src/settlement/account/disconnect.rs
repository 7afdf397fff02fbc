//! Decides whether a request goes on after its client has disconnected.
//!
//! A provider also bills what it has not sent: hidden reasoning, or a whole response. Only the end of the
//! response reports that, so such a request goes on. Any other is cancelled, and its usage is estimated.

use std::time::Duration;

use gateway_net::clock;
use gateway_protocol::meter::Meter;
use policy::{Capabilities, Capability, Unit};

use super::RequestAccount;
use crate::provider::outcome::error::AttemptError;
use crate::state::request_error::RequestError;

/// How long an attempt must wait for its model before the wait counts as a sign of a hang.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(5);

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
        let configured = served.upstream().config.complete_on_disconnect;
        configured.unwrap_or_else(|| {
            let capabilities = served.model().capabilities;
            let is_strict = self.has_strict_limit(Unit::Tokens) || self.has_strict_limit(Unit::Usd);
            let reasons = if is_strict {
                may_reason(capabilities)
            } else {
                capabilities.supports(Capability::Reasoning) == Some(true)
            };
            // A self-hosted server bills nothing, so cancelling the request only frees its capacity.
            let is_billed = self.is_paid() && served.upstream().config.server.is_none();
            (!self.request.stream || reasons) && (is_strict || is_billed)
        })
    }
}

/// Returns true if the price list marks a model as a reasoning model, or does not know it.
fn may_reason(capabilities: Capabilities) -> bool {
    let is_unknown = capabilities == Capabilities::default();
    capabilities
        .supports(Capability::Reasoning)
        .unwrap_or(is_unknown)
}
