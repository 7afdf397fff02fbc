//! Which parts of a provider work. `docs/health.md` explains the model step by step.
//!
//! Real outages are partial, so a failure is charged to the narrowest part that explains it: the
//! endpoint, a credential, a model, or a model with one credential. Each such part gets a circuit
//! breaker (`breaker`) in the list of its endpoint (`circuits`). Attempts update the breakers as they
//! end (`attempt`), and the nodes of a region exchange the resulting cooldowns (`notice`).
//!
//! What is not a failure only changes the weight of an endpoint or credential (`target`): latency, a
//! rate limit that is nearly used up, and active health checks. `report` and `outage` describe both for
//! operators. The addresses of an endpoint are the concern of its connection pool.

mod attempt;
mod breaker;
mod circuits;
mod error_rate;
mod failure;
mod notice;
mod outage;
mod overdue;
mod report;
mod target;

pub use attempt::{ActiveRequest, AttemptFacts, Culprit};
pub use breaker::{Availability, Cooldown};
pub use circuits::{CircuitStatus, Circuits, FailureHistory, Scope};
pub use failure::{CooldownReason, RequestTraits};
pub use notice::{CooldownNotice, CooldownSharing, apply_notice};
pub use outage::Outage;
pub(super) use overdue::OverdueAttempts;
pub use report::{HealthCause, HealthReport};
pub(super) use target::ExpectedLatency;
pub use target::TargetHealth;

use std::time::{Duration, Instant};

use super::{Endpoint, Upstream};

/// The smallest factor by which failures or slowness scale the load balancing weight of an endpoint or
/// credential. It still gets some requests, so that its recovery is noticed.
const MIN_WEIGHT: f64 = 0.02;

impl Upstream {
    /// Updates the load balancing weights and forgets old failures. `elapsed` is the time that has passed
    /// since the previous call.
    pub fn maintain_health(&self, elapsed: Duration, now: Instant) {
        self.retry_budget.decay(elapsed);
        for credential in &self.credentials {
            if let Some(cloud) = &self.cloud {
                credential.set_passes_checks(!cloud.is_unavailable(now));
            }
            credential.update_weight(elapsed);
        }
        for endpoint in self.endpoints.iter() {
            endpoint.state.health.update_weight(elapsed);
            endpoint.state.circuits.remove(|circuit| {
                let is_replaced = |id| !self.credential_ids.contains(&id);
                circuit.scope.credential.is_some_and(is_replaced)
                    || circuit.breaker().expires_at(now) <= now
            });
        }
    }

    /// Clears the circuit breakers that an operator's successful test of an endpoint and a credential has
    /// disproved. Without traffic to probe them, their failures would be reported until the next request.
    pub fn note_passed_test(&self, endpoint: &Endpoint, credential: usize, now: Instant) {
        use CooldownReason::{CredentialRefused, Errors, Overloaded, Unreachable};
        let tested = self.credential_ids.get(credential).copied();
        let circuits = &endpoint.state.circuits;
        let is_disproved = |circuit: &circuits::Circuit| {
            let breaker = circuit.breaker();
            circuit.scope.credential.is_none_or(|id| Some(id) == tested)
                && breaker.admits_probe(RequestTraits::default(), now)
                && breaker.cooldown().is_some_and(|cooldown| {
                    // The test only lists models, which is free, so it cannot disprove a spent quota.
                    cooldown.until <= now
                        && matches!(
                            cooldown.reason,
                            Unreachable | Errors | Overloaded | CredentialRefused
                        )
                })
        };
        if circuits.all().iter().any(|circuit| is_disproved(circuit)) {
            circuits.remove(is_disproved);
            let targets = self.credentials.get(credential).map(|target| &**target);
            for target in targets.into_iter().chain([&endpoint.state.health]) {
                target.note_success(now);
            }
        }
    }

    fn credential_index(&self, id: Option<u64>) -> Option<usize> {
        self.credential_ids
            .iter()
            .position(|known| Some(*known) == id)
    }
}

/// Converts a share from 0 to 1 to thousandths.
fn permille(share: f64) -> u16 {
    (share.clamp(0.0, 1.0) * f64::from(policy::FULL_LOAD)).round() as u16
}
