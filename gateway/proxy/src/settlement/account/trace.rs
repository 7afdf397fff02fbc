//! Collects the attempts of a request for its trace.

use gateway_protocol::meter::Meter;

use super::RequestAccount;
use crate::settlement::guard::TraceDetails;

impl RequestAccount {
    /// The number that the next attempt has, counted from 1.
    pub(crate) fn next_attempt(&self) -> usize {
        self.attempts as usize + 1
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
        };
    }
}
