//! Which credentials a request should avoid, and which part of a provider a failed attempt points to.

use std::time::{Duration, Instant};

use gateway_net::clock;
use gateway_net::upstream::{
    ActiveRequest, Availability, CooldownReason, Culprit, Endpoint, SendError, Upstream,
};
use gateway_protocol::PriceTerms;
use http::{Response, StatusCode};
use policy::{FULL_LOAD, ModelId, QuotaSource, Timestamp};

use crate::provider::attempt::error::AttemptError;
use crate::provider::attempt::target::Target;
use crate::provider::attempt::target_query::TargetQuery;
use crate::provider::provider_error::{ErrorCategory, ProviderError};
use crate::state::context::RequestContext;

/// Where an attempt went, and on which terms.
#[derive(Clone, Copy)]
pub(crate) struct SentAttempt<'a> {
    pub upstream: &'a Upstream,
    pub endpoint: &'a Endpoint,
    pub active: &'a ActiveRequest,
    pub credential_name: &'a str,
    pub terms: &'a PriceTerms,
}

/// A client that disconnects earlier says nothing about the provider.
const LONG_WAIT: Duration = Duration::from_secs(5);

/// The credentials that a request may use at one endpoint.
#[derive(Debug, Default)]
pub(crate) struct UsableCredentials {
    /// The part of its share that each gets, in thousandths, by place; 0 = not used.
    /// Empty if all are well.
    pub(crate) health: Vec<u16>,
    /// When the first of them can be used again, if the provider asked for a pause.
    pub(crate) resumes_at: Option<Instant>,
}

impl UsableCredentials {
    /// `is_last_resort`: only those are left out whose provider asked for a pause.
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

    /// Whether one of the allowed credentials is left.
    pub(crate) fn leave_any(&self, query: &TargetQuery<'_>) -> bool {
        self.health.is_empty() || query.credential(|_| 0, &self.health, 0).is_some()
    }
}

/// Records what an attempt shows about the health of its provider.
pub(crate) fn record_attempt(attempt: SentAttempt<'_>, failure: Option<&AttemptError>) {
    let (culprit, reason) = match failure {
        None => return attempt.active.succeeded(),
        Some(AttemptError::ErrorResponse(error)) => return attempt.record_error_response(error),
        Some(AttemptError::Send(
            SendError::Connect(_) | SendError::ConnectTimeout | SendError::EgressDenied { .. },
        )) => (Culprit::Endpoint, CooldownReason::Unreachable),
        Some(
            AttemptError::Send(SendError::Closed(_) | SendError::Protocol(_))
            | AttemptError::FirstByteTimeout
            | AttemptError::TotalTimeout,
        ) => (Culprit::Model, CooldownReason::Unreachable),
        Some(AttemptError::StreamLost(_) | AttemptError::Slow) => {
            (Culprit::Model, CooldownReason::Errors)
        }
        Some(_) => return,
    };
    attempt.blame(culprit, reason, None);
}

/// Records the rate-limit headers of a response for its credential, and for the fair limits that
/// cover `shared`.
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
    // A success without headers shows that the source has room. An error without them shows nothing.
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

/// Records that a client has disconnected before the head of a response.
///
/// No timeout expires if clients give up first, so this is the only sign of a model that hangs.
/// It counts only if the model has served no other request meanwhile, so that an impatient client
/// cannot take a working model from the others.
pub(crate) fn record_disconnect(attempt: SentAttempt<'_>) {
    let began = attempt.active.began();
    if clock::monotonic() < began + LONG_WAIT || attempt.active.was_overtaken() {
        return;
    }
    if attempt.endpoint.state.health.last_success() < Some(began) {
        attempt.endpoint.drain_connections();
    }
    attempt.blame(Culprit::Model, CooldownReason::Unreachable, None);
}

impl SentAttempt<'_> {
    fn record_error_response(self, error: &ProviderError) {
        self.active.responded();
        let Some((culprit, reason)) = diagnose(error) else {
            return;
        };
        let config = &self.upstream.config;
        // Model servers return 500 for many bad requests, so their health check decides.
        let is_left_to_checks = error.status == StatusCode::INTERNAL_SERVER_ERROR
            && config.is_self_hosted
            && config.health_check.is_some();
        if is_left_to_checks || error.spares_others(self.terms) {
            return self.active.mark_target_failed();
        }
        if error.category == ErrorCategory::Credential {
            self.upstream.note_refused_credential();
        }
        self.blame(culprit, reason, error.retry_after);
    }

    fn blame(self, culprit: Culprit, reason: CooldownReason, retry_after: Option<Duration>) {
        if let Some(scope) = self.active.failed(culprit, reason, retry_after) {
            tracing::warn!(
                provider = %self.upstream.config.name,
                endpoint = %self.endpoint.config.base_url,
                credential = scope.credential.map(|_| self.credential_name),
                model = scope.model.as_deref(),
                reason = reason.as_str(),
                "requests avoid this provider or credential for a while"
            );
        }
    }
}

/// Returns the narrowest cause of an error response; `None` if that is the request itself.
fn diagnose(error: &ProviderError) -> Option<(Culprit, CooldownReason)> {
    use CooldownReason::{
        CredentialRefused, Errors, ModelNotFound, Overloaded, QuotaExhausted, RateLimited,
    };
    Some(match error.category {
        ErrorCategory::Request if error.is_model_unknown() => {
            (Culprit::ModelWithCredential, ModelNotFound)
        }
        ErrorCategory::Request => return None,
        ErrorCategory::Limit | ErrorCategory::Credential if error.is_account_empty() => {
            (Culprit::Credential, QuotaExhausted)
        }
        // Limits are per model, and a credential may lack access to one.
        ErrorCategory::Limit => (Culprit::ModelWithCredential, RateLimited),
        ErrorCategory::Credential if error.status == StatusCode::FORBIDDEN => {
            (Culprit::ModelWithCredential, CredentialRefused)
        }
        ErrorCategory::Credential => (Culprit::Credential, CredentialRefused),
        ErrorCategory::Provider if error.retry_after.is_some() => (Culprit::Model, Overloaded),
        ErrorCategory::Provider => (Culprit::ModelOrCredential, Errors),
        ErrorCategory::Address => (Culprit::Model, Errors),
    })
}
