//! What fails at a provider, for conditions and alerts.

use std::sync::Arc;
use std::time::Instant;

use policy::HealthState;

use super::{CooldownReason, TargetHealth};
use crate::upstream::Upstream;

/// An ongoing outage of one part of a provider, as this node's own requests have seen it.
///
/// An outage begins with the first cooldown. It ends when requests have succeeded and no further cooldown has
/// begun for ten seconds, so a part that fails again and again has one long outage. Without requests, an
/// outage is forgotten after an hour.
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
    /// The time of the earliest failure that led to the outage's first cooldown.
    pub since: Instant,
    /// The latest failure that began a cooldown or happened during one.
    pub last_failure: Instant,
    /// True while a cooldown keeps requests away, so that the failure cannot repeat.
    pub is_in_cooldown: bool,
    /// The latest failure in words. It has neither a secret nor the provider's message, which may
    /// quote a prompt.
    pub error: Option<String>,
}

impl Upstream {
    /// Returns the provider's ongoing outages, including failed health checks and hanging models.
    pub fn outages(&self, now: Instant) -> Vec<Outage> {
        let mut outages = Vec::new();
        for (index, endpoint) in self.endpoints.iter().enumerate() {
            let failed_check = |target: &TargetHealth, credential, reason, error: &str| {
                Some(Outage {
                    endpoint: index,
                    credential,
                    model: None,
                    reason,
                    since: target.checks_fail_since()?,
                    last_failure: now,
                    is_in_cooldown: false,
                    error: Some(error.to_owned()),
                })
            };
            outages.extend(failed_check(
                &endpoint.state.health,
                None,
                CooldownReason::Unreachable,
                "its health check fails",
            ));
            for (credential, target) in self.credentials.iter().enumerate() {
                outages.extend(failed_check(
                    target,
                    Some(credential),
                    CooldownReason::CredentialRefused,
                    "the sign-in to its cloud fails",
                ));
            }
            for circuit in endpoint.state.circuits.all().iter() {
                let breaker = circuit.breaker();
                let credential = self.credential_index(circuit.scope.credential);
                // Skip the breaker of a credential that a reload has just removed.
                if credential.is_some() == circuit.scope.credential.is_some()
                    && let Some(record) = breaker.outage(now)
                {
                    outages.push(Outage {
                        endpoint: index,
                        credential,
                        model: circuit.scope.model.clone(),
                        reason: record.reason,
                        since: record.since,
                        last_failure: record.last_failure,
                        is_in_cooldown: breaker
                            .cooldown()
                            .is_some_and(|cooldown| now < cooldown.until),
                        error: circuit.last_error.load().as_deref().cloned(),
                    });
                }
            }
            let hangs = endpoint.state.overdue.hangs(now).into_iter();
            outages.extend(hangs.map(|hang| Outage {
                endpoint: index,
                credential: None,
                model: Some(hang.model),
                reason: CooldownReason::Unreachable,
                since: hang.since,
                last_failure: now,
                is_in_cooldown: false,
                error: Some(format!(
                    "no response for {} s (waiting requests: {})",
                    now.saturating_duration_since(hang.since).as_secs(),
                    hang.attempts
                )),
            }));
        }
        outages
    }

    /// Returns true if every endpoint is unreachable or fails with server errors, and has served no
    /// model since then.
    pub fn is_down(&self, now: Instant) -> bool {
        self.endpoints
            .iter()
            .all(|endpoint| endpoint.health_report(now).state == HealthState::Failed)
    }
}
