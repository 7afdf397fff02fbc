//! Shares cooldowns among the nodes of a region, so that each need not find an outage with requests of
//! its own. The request path takes no part: a background task compares the breakers with their last state.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::breaker::{Cooldown, MAX_COOLDOWN};
use super::circuits::Scope;
use super::failure::{CooldownReason, RequestTraits};
use crate::upstream::Upstream;

/// The node that reports a failing server probes it first. The others wait up to this much longer,
/// unless they receive the result before.
const MAX_PROBE_DELAY: Duration = Duration::from_secs(5);

/// For this long after a success, a node trusts its own result over another node's.
const OWN_SUCCESS_VALIDITY: Duration = Duration::from_secs(2);

/// Finds the cooldowns that this node's requests have begun or ended.
#[derive(Debug, Default)]
pub struct CooldownSharing {
    /// The cooldowns at the last comparison, by provider, endpoint and scope.
    known: HashMap<(Arc<str>, u64, Scope), Cooldown>,
}

/// A cooldown that has begun or ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct CooldownNotice {
    provider: Arc<str>,
    /// `Endpoint::id`
    endpoint: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    credential: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    model: Option<Arc<str>>,
    reason: CooldownReason,
    #[serde(default)]
    requested: bool,
    /// How much longer it lasts; 0 if a request has succeeded.
    left_ms: u64,
    /// The `RequestTraits` of the failed requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caller: Option<u64>,
}

impl CooldownNotice {
    /// A newer notice with the same subject replaces this one.
    pub fn subject(&self) -> String {
        let credential = self.credential.unwrap_or_default();
        let model = self.model.as_deref().unwrap_or_default();
        format!(
            "cooldown/{:x}/{credential:x}/{}/{model}/{}",
            self.endpoint,
            self.reason.as_str(),
            self.provider
        )
    }
}

impl CooldownSharing {
    /// Returns what has changed since the last call.
    pub fn changes(&mut self, upstreams: &[Arc<Upstream>], now: Instant) -> Vec<CooldownNotice> {
        let previous = std::mem::take(&mut self.known);
        let mut notices = Vec::new();
        let endpoints = upstreams.iter().flat_map(|upstream| {
            upstream
                .endpoints
                .iter()
                .map(|endpoint| (&upstream.config.name, endpoint))
        });
        for (provider, endpoint) in endpoints {
            for circuit in endpoint.state.circuits.all().iter() {
                let key = (Arc::clone(provider), endpoint.id, circuit.scope.clone());
                let breaker = circuit.breaker();
                let before = previous.get(&key).copied();
                let after = breaker.cooldown();
                self.known.extend(after.map(|cooldown| (key, cooldown)));
                let Some(cooldown) = after
                    .or(before)
                    .filter(|_| before != after && !breaker.is_reported)
                else {
                    continue;
                };
                let left_ms = cooldown
                    .until
                    .saturating_duration_since(now)
                    .as_millis()
                    .max(1);
                notices.push(CooldownNotice {
                    provider: Arc::clone(provider),
                    endpoint: endpoint.id,
                    credential: circuit.scope.credential,
                    model: circuit.scope.model.clone(),
                    reason: cooldown.reason,
                    requested: cooldown.is_requested,
                    left_ms: after.map_or(0, |_| u64::try_from(left_ms).unwrap_or(u64::MAX)),
                    size: breaker.failed_requests.size,
                    caller: breaker.failed_requests.caller,
                });
            }
        }
        notices
    }
}

/// Applies the JSON of another node's notice. Unknown providers and endpoints are skipped: the
/// configurations may differ. So are failures of what works here: the cause may be the other
/// node's network.
pub fn apply_notice(upstreams: &[Arc<Upstream>], body: &[u8], now: Instant) {
    let Ok(notice) = serde_json::from_slice::<CooldownNotice>(body) else {
        return;
    };
    let providers = upstreams
        .iter()
        .filter(|upstream| upstream.config.name == notice.provider);
    let mut endpoints = providers.flat_map(|upstream| upstream.endpoints.iter());
    let Some(endpoint) = endpoints.find(|endpoint| endpoint.id == notice.endpoint) else {
        return;
    };
    let scope = Scope {
        credential: notice.credential,
        model: notice.model,
    };
    let circuits = &endpoint.state.circuits;
    if notice.left_ms == 0 {
        if let Some(circuit) = circuits.get(&scope) {
            circuit.update(|breaker| breaker.close_reported(now));
        }
        return;
    }
    let circuit = circuits.find_or_insert(&scope, endpoint.state.health.last_success(), now);
    let works_here = circuit
        .breaker()
        .last_success
        .is_some_and(|success| now < success + OWN_SUCCESS_VALIDITY);
    if works_here && !notice.reason.is_conclusive() {
        return;
    }
    let mut length = Duration::from_millis(notice.left_ms).min(MAX_COOLDOWN);
    if notice.reason.is_server_fault() {
        length += MAX_PROBE_DELAY.mul_f64(rand::rng().random_range(0.2..=1.0));
    }
    let cooldown = Cooldown {
        reason: notice.reason,
        is_requested: notice.requested,
        since: now,
        until: now + length,
    };
    let failed_requests = RequestTraits {
        size: notice.size,
        caller: notice.caller,
    };
    circuit.update(|breaker| breaker.open_reported(cooldown, failed_requests));
}
