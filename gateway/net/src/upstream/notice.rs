//! What the nodes of a region tell each other about providers, so that the others need not
//! find out with requests of their own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{ClusterHandle, Notice};
use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::cooldown::{Cooldown, CooldownCause, CooldownReason};
use super::{Endpoint, FailedTarget, Upstream};

/// When a cooldown that another node has reported ends, that node tries the endpoint first.
/// The others try it after a random time up to this, unless they hear the result before.
const PROBE_LATER: Duration = Duration::from_secs(5);

/// How long other nodes avoid what fails here.
const FAILURE_LASTS: Duration = Duration::from_secs(2);

/// Tells the other nodes which cooldowns begin and end here. The request path does not take
/// part: a background task compares the lists.
#[derive(Debug)]
pub struct CooldownSharing {
    cluster: ClusterHandle,
    /// The cooldowns at the last comparison, by provider and endpoint.
    known: HashMap<(Arc<str>, u64), Arc<Vec<Cooldown>>>,
}

/// A cooldown that has begun or ended.
#[derive(Debug, Serialize, Deserialize)]
struct CooldownNotice {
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
    /// How much longer it lasts; 0 = it has ended.
    left_ms: u64,
}

impl CooldownSharing {
    /// Creates the state for a node of a cluster.
    pub fn new(cluster: ClusterHandle) -> Self {
        CooldownSharing {
            cluster,
            known: HashMap::new(),
        }
    }

    /// Sends what has changed since the last call.
    pub fn share(&mut self, upstreams: &[Arc<Upstream>], now: Instant) {
        let mut known = HashMap::with_capacity(self.known.len());
        for upstream in upstreams {
            let provider = &upstream.config.name;
            for endpoint in upstream.endpoints.iter() {
                let key = (Arc::clone(provider), endpoint.id);
                let after = endpoint.state.cooldowns.list();
                let before = self.known.remove(&key).unwrap_or_default();
                if !Arc::ptr_eq(&before, &after) {
                    self.share_changes(provider, endpoint.id, &before, &after, now);
                }
                known.insert(key, after);
            }
        }
        self.known = known;
    }

    fn share_changes(
        &self,
        provider: &Arc<str>,
        endpoint: u64,
        before: &[Cooldown],
        after: &[Cooldown],
        now: Instant,
    ) {
        for one in after
            .iter()
            .filter(|one| !one.is_reported && now < one.until)
        {
            let is_known = |it: &Cooldown| it.cause == one.cause && it.since == one.since;
            if !before.iter().any(is_known) {
                let left = one.until - now;
                self.send(provider, endpoint, &one.cause, one.is_requested, left);
            }
        }
        for one in before.iter().filter(|one| now < one.until) {
            if !after.iter().any(|it| it.cause == one.cause) {
                self.send(provider, endpoint, &one.cause, false, Duration::ZERO);
            }
        }
    }

    /// Tells the others that an endpoint, or a credential at it, fails so often that it gets no
    /// requests.
    pub fn share_failure(&self, upstream: &Upstream, failed: FailedTarget) {
        let cause = CooldownCause {
            credential: failed.credential,
            model: None,
            reason: CooldownReason::Errors,
        };
        let provider = &upstream.config.name;
        self.send(provider, failed.endpoint, &cause, false, FAILURE_LASTS);
    }

    /// Tells the others that a cooldown has begun or, if `left` is zero, ended.
    fn send(
        &self,
        provider: &Arc<str>,
        endpoint: u64,
        cause: &CooldownCause,
        requested: bool,
        left: Duration,
    ) {
        let notice = CooldownNotice {
            provider: Arc::clone(provider),
            endpoint,
            credential: cause.credential,
            model: cause.model.clone(),
            reason: cause.reason,
            requested,
            left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        };
        let Ok(body) = serde_json::to_vec(&notice) else {
            return;
        };
        let credential = cause.credential.unwrap_or_default();
        let model = cause.model.as_deref().unwrap_or_default();
        let reason = cause.reason.as_str();
        self.cluster.notify(Notice {
            about: format!("cooldown/{endpoint:x}/{credential:x}/{reason}/{model}/{provider}"),
            body: body.into(),
        });
    }
}

/// Applies what another node has learned. Unknown providers and endpoints are skipped: the
/// configurations may differ. So are failures of what works here: the cause may be the other
/// node's network.
pub fn apply_notice(upstreams: &[Arc<Upstream>], notice: &Notice, now: Instant) {
    let Ok(notice) = serde_json::from_slice::<CooldownNotice>(&notice.body) else {
        return;
    };
    let mut upstreams = upstreams.iter();
    let Some(upstream) = upstreams.find(|it| it.config.name == notice.provider) else {
        return;
    };
    let is_meant = |endpoint: &&Endpoint| endpoint.id == notice.endpoint;
    let Some(endpoint) = upstream.endpoints.iter().find(is_meant) else {
        return;
    };
    let cause = CooldownCause {
        credential: notice.credential,
        model: notice.model,
        reason: notice.reason,
    };
    let cooldowns = &endpoint.state.cooldowns;
    if notice.left_ms == 0 {
        return cooldowns.end_reported(&cause);
    }
    let is_of_network = matches!(
        cause.reason,
        CooldownReason::Errors | CooldownReason::Unreachable
    );
    if is_of_network && upstream.works(endpoint, cause.credential) {
        return;
    }
    let left = Duration::from_millis(notice.left_ms);
    let later = match cause.credential {
        Some(_) => Duration::ZERO,
        None => PROBE_LATER.mul_f64(rand::rng().random_range(0.2..=1.0)),
    };
    cooldowns.begin_reported(cause, notice.requested, left + later, now);
}
