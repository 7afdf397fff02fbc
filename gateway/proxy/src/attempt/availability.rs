//! Which credentials and providers a request should avoid, and what an attempt
//! shows about them.

use std::time::{Duration, Instant};

use gateway_net::clock;
use gateway_net::upstream::{
    ActiveRequest, Availability, CooldownCause, CooldownReason, Endpoint, SendError, Upstream,
};
use gateway_protocol::PriceTerms;
use http::StatusCode;
use policy::FULL_LOAD;

use crate::attempt::error::AttemptError;
use crate::attempt::target_query::TargetQuery;
use crate::provider_error::{ErrorCategory, ProviderError};

/// Where an attempt went, and on which terms.
pub(crate) struct SentAttempt<'a> {
    pub upstream: &'a Upstream,
    pub endpoint: &'a Endpoint,
    pub active: &'a ActiveRequest,
    pub credential: usize,
    pub credential_name: &'a str,
    /// The provider's name of the model. Without one, a failure that is specific to a model or an
    /// API, such as a 403 or a 429, must not count against the provider's models.
    pub model: Option<&'a str>,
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
        let model = query.model.unwrap_or_default();
        let now = clock::monotonic();
        let mut usable = UsableCredentials::default();
        let credentials = upstream.credential_ids.iter().zip(&upstream.credentials);
        for (place, (id, state)) in credentials.enumerate() {
            let cooldowns = &endpoint.state.cooldowns;
            let health = match cooldowns.availability(*id, model, now) {
                Availability::Available if is_last_resort => state.part().max(1),
                Availability::Available => state.part(),
                Availability::Unlikely => u16::from(is_last_resort),
                Availability::Paused(until) => {
                    let first = usable.resumes_at.map_or(until, |first| first.min(until));
                    usable.resumes_at = Some(first);
                    0
                }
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
        self.health.is_empty() || query.credential(&[], &self.health, 0).is_some()
    }
}

/// Records what an attempt that began at `began` shows about the endpoint and the
/// credential, which must be one of the gateway.
pub(crate) fn record_attempt(
    attempt: SentAttempt<'_>,
    failure: Option<&AttemptError>,
    began: Instant,
) {
    let SentAttempt {
        upstream,
        endpoint,
        active,
        credential,
        credential_name,
        model,
        terms,
    } = attempt;
    let cooldowns = &endpoint.state.cooldowns;
    let Some(id) = upstream.credential_ids.get(credential).copied() else {
        return;
    };
    let now = clock::monotonic();
    let error = match failure {
        None => {
            active.succeeded();
            return cooldowns.succeeded(id, model.unwrap_or_default(), began);
        }
        Some(AttemptError::ErrorResponse(error)) => error,
        Some(AttemptError::Send(SendError::EgressDenied { .. } | SendError::Credential(_))) => {
            return;
        }
        Some(error @ (AttemptError::Send(_) | AttemptError::FirstByteTimeout)) => {
            match error.is_before_sending() {
                true => active.unreachable(),
                false => active.failed(),
            }
            return record_silence(upstream, endpoint, began, now);
        }
        Some(AttemptError::StreamLost(_) | AttemptError::Slow) => return active.failed(),
        Some(_) => return,
    };
    cooldowns.responded(began);
    match error.category {
        ErrorCategory::Request => active.succeeded(),
        // Model servers return 500 for many bad requests, so their health check decides.
        ErrorCategory::Provider
            if error.status == StatusCode::INTERNAL_SERVER_ERROR
                && upstream.config.is_self_hosted
                && upstream.config.health_check.is_some() => {}
        ErrorCategory::Provider => active.failed(),
        _ => {}
    }
    let Some((reason, is_of_model)) = cooldown_reason(error, terms) else {
        return;
    };
    if error.category == ErrorCategory::Credential {
        upstream.note_refused_credential();
    }
    if is_of_model && model.is_none() {
        return;
    }
    let cause = CooldownCause {
        credential: (reason != CooldownReason::Overloaded).then_some(id),
        model: model.filter(|_| is_of_model).map(Into::into),
        reason,
    };
    let credential = cause.credential.map(|_| credential_name);
    if cooldowns.begin(cause, error.retry_after, began, now) {
        warn(upstream, endpoint, credential, reason);
    }
}

/// Records that a client has disconnected before the head of a response. `responses`: those of the
/// endpoint when the attempt began.
///
/// No timeout expires if clients give up first, so this is the only sign of a provider that hangs.
/// It counts only if no other request got a response meanwhile, so that an impatient client cannot
/// take a working provider from the others.
pub(crate) fn record_disconnect(
    upstream: &Upstream,
    endpoint: &Endpoint,
    responses: u32,
    began: Instant,
) {
    let now = clock::monotonic();
    if now >= began + LONG_WAIT && endpoint.state.cooldowns.responses() == responses {
        endpoint.drain_connections();
        record_silence(upstream, endpoint, began, now);
    }
}

fn record_silence(upstream: &Upstream, endpoint: &Endpoint, began: Instant, now: Instant) {
    let longest = upstream.config.longest_pause();
    if endpoint.state.cooldowns.silent(began, now, longest) {
        warn(upstream, endpoint, None, CooldownReason::Unreachable);
    }
}

/// Returns why an error begins a cooldown, and true if that is only for the model of the request.
fn cooldown_reason(error: &ProviderError, terms: &PriceTerms) -> Option<(CooldownReason, bool)> {
    // Limits are per model, and a credential may lack access to one.
    Some(match error.category {
        _ if error.spares_others(terms) => return None,
        ErrorCategory::Limit if error.is_quota_spent() => {
            (CooldownReason::CredentialRefused, false)
        }
        ErrorCategory::Limit => (CooldownReason::RateLimited, true),
        ErrorCategory::Credential => {
            let is_of_model = error.status == StatusCode::FORBIDDEN;
            (CooldownReason::CredentialRefused, is_of_model)
        }
        ErrorCategory::Provider if error.retry_after.is_some() => {
            (CooldownReason::Overloaded, false)
        }
        _ => return None,
    })
}

fn warn(
    upstream: &Upstream,
    endpoint: &Endpoint,
    credential: Option<&str>,
    reason: CooldownReason,
) {
    tracing::warn!(
        provider = %upstream.config.name,
        endpoint = %endpoint.config.base_url,
        credential,
        reason = reason.as_str(),
        "requests avoid this provider or credential for a while"
    );
}
