//! What fails at a provider, for conditions and alerts.

use std::sync::Arc;
use std::time::Instant;

use super::{CooldownReason, Upstream};

/// A part of a provider at which this node's own requests fail.
///
/// It begins with the first cooldown, and ends when requests have succeeded and no further cooldown
/// has begun for ten seconds. So a part that fails again and again has one long outage. Without
/// requests, it is forgotten after an hour.
#[derive(Clone, Debug)]
pub struct Outage {
    /// The index in `Upstream::endpoints`.
    pub endpoint: usize,
    /// The index of the credential; `None` if all are affected.
    pub credential: Option<usize>,
    /// The model, as the provider names it; `None` if all are affected.
    pub model: Option<Arc<str>>,
    /// The cause of the latest cooldown. A failed health check is `Unreachable`, and a failed
    /// sign-in to a cloud is `CredentialRefused`.
    pub reason: CooldownReason,
    pub since: Instant,
    /// When the latest cooldown began. It equals `since` after a single one.
    pub last_failure: Instant,
}

impl Upstream {
    /// The outages that have not ended.
    pub fn outages(&self, now: Instant) -> Vec<Outage> {
        let mut outages = Vec::new();
        for (index, endpoint) in self.endpoints.iter().enumerate() {
            for cooldown in endpoint.state.cooldowns.current(now) {
                let mut ids = self.credential_ids.iter();
                outages.push(Outage {
                    endpoint: index,
                    credential: ids.position(|id| Some(*id) == cooldown.cause.credential),
                    model: cooldown.cause.model,
                    reason: cooldown.cause.reason,
                    since: cooldown.since,
                    last_failure: now,
                });
            }
        }
        outages
    }

    /// Returns true if every endpoint is unreachable or fails with server errors, and has served no
    /// model since then.
    pub fn is_down(&self, now: Instant) -> bool {
        self.endpoints.iter().all(|endpoint| {
            endpoint.state.health.kept_part() == 0 || !endpoint.state.cooldowns.is_open(now)
        })
    }
}
