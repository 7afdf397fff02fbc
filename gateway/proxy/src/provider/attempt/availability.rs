//! Which credentials a request should avoid, and what a response says about their quota.

use std::time::Instant;

use gateway_net::clock;
use gateway_net::upstream::{ActiveRequest, Availability, Endpoint};
use http::{Response, StatusCode};
use policy::{FULL_LOAD, ModelId, QuotaSource, Timestamp};

use crate::provider::attempt::target::Target;
use crate::provider::attempt::target_query::TargetQuery;
use crate::state::context::RequestContext;

/// The credentials that a request may use at one endpoint.
#[derive(Debug, Default)]
pub(crate) struct UsableCredentials {
    /// For each credential, by index: the thousandths of its normal traffic that it gets, or 0 if it is
    /// unusable. Empty if all credentials are healthy.
    pub(crate) health: Vec<u16>,
    /// When the earliest pause ends that the provider has requested for a credential.
    pub(crate) resumes_at: Option<Instant>,
}

impl UsableCredentials {
    /// Finds the usable credentials. With `is_last_resort`, only paused credentials are excluded.
    pub(crate) fn new(query: &TargetQuery<'_>, endpoint: &Endpoint, is_last_resort: bool) -> Self {
        let upstream = query.upstream;
        let now = clock::monotonic();
        let mut usable = UsableCredentials::default();
        let credentials = upstream.credential_ids.iter().zip(&upstream.credentials);
        for (place, (id, state)) in credentials.enumerate() {
            let status = endpoint
                .state
                .circuits
                .status(Some(*id), query.model, query.request, now);
            let health = match status.availability {
                Availability::Paused(until) => {
                    let first = usable.resumes_at.map_or(until, |first| first.min(until));
                    usable.resumes_at = Some(first);
                    0
                }
                _ => status
                    .scale(state.weight_permille())
                    .max(u16::from(is_last_resort)),
            };
            if health < FULL_LOAD && usable.health.is_empty() {
                usable.health = vec![FULL_LOAD; upstream.credential_ids.len()];
            }
            if let Some(known) = usable.health.get_mut(place) {
                *known = health;
            }
        }
        usable
    }

    /// Returns true if at least one credential is both usable and allowed for the request.
    pub(crate) fn has_allowed(&self, query: &TargetQuery<'_>) -> bool {
        self.health.is_empty() || query.credential(|_| 0, &self.health, 0).is_some()
    }
}

/// Records the rate-limit headers of a response for its credential. If `shared` is set, the limits with fair
/// shares that cover its model, endpoint and credential learn them too.
pub(super) fn record_quota<B>(
    ctx: &RequestContext,
    active: &ActiveRequest,
    shared: Option<(ModelId, Target)>,
    response: &Response<B>,
) {
    let levels = gateway_protocol::read_rate_limits(response.headers());
    let is_served = response.status() < StatusCode::MULTIPLE_CHOICES;
    if let Some(levels) = levels.as_ref().filter(|_| is_served) {
        active.note_rate_limit(levels);
    }
    // Without rate-limit headers, a success shows that the quota has room, and an error shows nothing.
    if let Some((model, target)) = shared.filter(|_| is_served || levels.is_some()) {
        let source = QuotaSource {
            model,
            endpoint: target.endpoint,
            credential: target.credential,
        };
        let sent_at = || {
            let latency = clock::monotonic().saturating_duration_since(active.began());
            let now = ctx.services.clock.now().millis();
            Timestamp(now.saturating_sub(latency.as_millis() as u64))
        };
        let policy = &ctx.live.policy;
        policy.note_quota_levels(source, &levels.unwrap_or_default(), sent_at);
    }
}
