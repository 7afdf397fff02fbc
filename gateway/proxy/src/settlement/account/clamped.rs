//! Reports a `max_tokens` that a limit has lowered, and whether that has cut the response.

use cluster_store::ClampedOutput;
use gateway_protocol::meter::Meter;
use gateway_protocol::vendor::FinishClass;
use policy::LoweredOutput;

use super::RequestAccount;

impl RequestAccount {
    fn lowered_output(&self) -> Option<&LoweredOutput> {
        let model = self.served.as_ref()?.model();
        self.request.profile.clamp.lowest(model)
    }

    /// Returns the `max_tokens` to which a limit has lowered the current attempt, if one has.
    pub(crate) fn clamp(&self) -> Option<u64> {
        self.lowered_output().map(|lowered| lowered.tokens)
    }

    /// Returns true if the response has reached a `max_tokens` that a limit has lowered.
    pub(super) fn is_cut(&self) -> bool {
        let finish = || self.meter.as_ref().and_then(Meter::finish_class);
        self.clamp().is_some() && finish() == Some(FinishClass::Length)
    }

    /// Returns what a usage record says about the lowered bound.
    pub(super) fn clamped_output(&self) -> Option<ClampedOutput> {
        self.lowered_output().map(|lowered| ClampedOutput {
            max_tokens: lowered.tokens,
            limit: lowered.limit.to_string(),
            is_cut: self.is_cut(),
        })
    }

    /// Adds a lowered bound to the usage record and to the metrics.
    pub(super) fn describe_clamp(&mut self) {
        let Some(clamped) = self.clamped_output() else {
            return;
        };
        let metrics = self.guard.services.metrics.governance();
        metrics.clamped();
        if clamped.is_cut {
            metrics.response_cut();
        }
        self.guard.outcome.details.get_or_insert_default().clamped = Some(clamped);
    }
}
