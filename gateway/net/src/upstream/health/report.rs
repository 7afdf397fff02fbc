//! Sums up the circuit breakers and the weight of an endpoint or credential for operators.
//!
//! Breakers are narrower than these targets. A target takes on the state of a model that fails only
//! while no other model has succeeded there. Otherwise it is `degraded`.

use std::time::Instant;

use policy::{FULL_LOAD, HealthState};

use super::breaker::{Breaker, Cooldown};
use super::circuits::Scope;
use super::failure::CooldownReason;
use super::permille;
use super::target::TargetHealth;
use crate::upstream::{Endpoint, Upstream};

/// Why a target is not healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCause {
    Errors,
    Cooldown,
    Latency,
    RateLimit,
    /// The health check of an endpoint fails, or a cloud issues no credential.
    Check,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HealthReport {
    pub state: HealthState,
    pub cause: Option<HealthCause>,
    /// The share of its usual traffic that it gets.
    pub traffic_permille: u16,
    /// The error rate of its worst part.
    pub error_permille: u16,
    /// Its latency as a multiple of that of its peers.
    pub latency: f64,
    /// What is left of its rate limit, in thousandths; `None` if it was not reported lately.
    pub rate_limit_left: Option<u16>,
    pub in_flight: u32,
}

impl HealthReport {
    fn add_breaker(&mut self, breaker: &Breaker, is_whole_target: bool, now: Instant) {
        self.error_permille = self.error_permille.max(permille(breaker.error_rate()));
        let mut state = breaker.health(now);
        if is_whole_target {
            let traffic = f64::from(self.traffic_permille) / f64::from(FULL_LOAD);
            self.traffic_permille = permille(traffic * breaker.weight(now));
        } else if state != HealthState::Healthy {
            state = HealthState::Degraded;
        }
        if severity(state) > severity(self.state) {
            self.state = state;
            self.cause = Some(match breaker.cooldown().map(|cooldown| cooldown.reason) {
                None | Some(CooldownReason::Errors) => HealthCause::Errors,
                Some(_) => HealthCause::Cooldown,
            });
        }
    }
}

impl Endpoint {
    pub fn health_report(&self, now: Instant) -> HealthReport {
        self.report_of(&self.state.health, None, now)
    }

    /// The cooldowns that have not ended.
    pub fn cooldowns(&self, now: Instant) -> Vec<(Scope, Cooldown)> {
        let circuits = self.state.circuits.all();
        Vec::from_iter(circuits.iter().filter_map(|circuit| {
            let cooldown = circuit.breaker().cooldown()?;
            (now < cooldown.until).then(|| (circuit.scope.clone(), cooldown))
        }))
    }

    /// The parts that have failed and not recovered yet, even if their cooldown has ended.
    pub fn faults(&self, now: Instant) -> Vec<(Scope, CooldownReason)> {
        let circuits = self.state.circuits.all();
        Vec::from_iter(circuits.iter().filter_map(|circuit| {
            let breaker = circuit.breaker();
            let reason = breaker
                .cooldown()
                .map_or(CooldownReason::Errors, |cooldown| cooldown.reason);
            (breaker.health(now) != HealthState::Healthy).then(|| (circuit.scope.clone(), reason))
        }))
    }

    fn report_of(
        &self,
        target: &TargetHealth,
        credential: Option<u64>,
        now: Instant,
    ) -> HealthReport {
        let mut report = target.report();
        let circuits = self.state.circuits.all();
        for circuit in circuits
            .iter()
            .filter(|circuit| circuit.scope.credential == credential)
        {
            let breaker = circuit.breaker();
            let is_server_fault = breaker
                .cooldown()
                .is_none_or(|cooldown| cooldown.reason.is_server_fault());
            let is_whole_target = circuit.scope.model.is_none()
                || is_server_fault && target.last_success() <= breaker.last_success;
            report.add_breaker(&breaker, is_whole_target, now);
        }
        report
    }
}

impl Upstream {
    /// The health of each credential, at the endpoint where it works best.
    pub fn credential_reports(&self, now: Instant) -> impl Iterator<Item = HealthReport> {
        self.credentials
            .iter()
            .zip(&self.credential_ids)
            .filter_map(move |(target, id)| {
                let reports = self
                    .endpoints
                    .iter()
                    .map(|endpoint| endpoint.report_of(target, Some(*id), now));
                let mut best = reports
                    .clone()
                    .min_by_key(|report| severity(report.state))?;
                if let Some(cause) = reports.filter_map(|report| report.cause).next()
                    && best.state == HealthState::Healthy
                {
                    best.state = HealthState::Degraded;
                    best.cause = Some(cause);
                }
                Some(best)
            })
    }
}

fn severity(state: HealthState) -> u8 {
    match state {
        HealthState::Healthy => 0,
        HealthState::Degraded => 1,
        HealthState::Recovering => 2,
        HealthState::Failed => 3,
    }
}
