//! Why an attempt failed, and what follows: a retry, another provider or an
//! error reply.

use std::time::Duration;

use gateway_net::upstream::{Retries, SendError, Upstream};
use gateway_protocol::conversation::TranslationError;
use gateway_telemetry::metrics::Metrics;
use http::StatusCode;
use http::response::Parts;
use policy::{FailedAttempt, Fault, RetryAction, RetryPolicy};
use rand::RngExt;

use crate::provider::attempt::target::NextAttempt;
use crate::provider::provider_error::{self, ErrorCategory, ProviderError};
use crate::provider::upstream_response::Body;
use crate::reply::error_reply::{ErrorReason, ErrorReply};

/// Why an attempt failed.
#[derive(Debug)]
pub(crate) enum AttemptError {
    Send(SendError),
    /// The request was sent; the provider may still process it.
    FirstByteTimeout,
    /// The timeout of the whole request expired.
    TotalTimeout,
    /// The output of a stream came too slowly.
    Slow,
    ErrorResponse(Box<ProviderError>),
    /// A response broke off before the client has seen any of it.
    StreamLost(Box<(Parts, Body)>),
    /// The provider wants no request yet.
    Paused(Duration),
    /// The provider is likely to fail, and was not asked.
    Avoided,
    /// All its endpoints are at their capacity.
    Full,
    NoCredential,
    BadHeader,
    /// The request cannot be translated into the provider's protocol.
    Untranslatable(TranslationError),
    /// A guardrail keeps the request from this provider.
    Guardrail(Box<ErrorReply>),
}

impl AttemptError {
    /// `is_total` is true if no time is left for another choice.
    pub(super) fn timeout(is_total: bool) -> Self {
        if is_total {
            Self::TotalTimeout
        } else {
            Self::FirstByteTimeout
        }
    }

    pub(crate) fn provider_error(&self) -> Option<&ProviderError> {
        match self {
            Self::ErrorResponse(error) => Some(error),
            _ => None,
        }
    }

    pub(crate) fn label(&self) -> &'static str {
        match self {
            AttemptError::Send(error) => error.label(),
            AttemptError::FirstByteTimeout => "first_byte_timeout",
            AttemptError::TotalTimeout => "total_timeout",
            AttemptError::Slow => "slow",
            AttemptError::ErrorResponse(error) => match error.category {
                ErrorCategory::Request => "answered",
                ErrorCategory::Limit => "rate_limited",
                ErrorCategory::Credential => "credential_refused",
                ErrorCategory::Provider | ErrorCategory::Address => "server_error",
            },
            AttemptError::StreamLost(_) => "closed",
            AttemptError::Paused(_) => "paused",
            AttemptError::Avoided => "avoided",
            AttemptError::Full => "full",
            AttemptError::NoCredential => "no_credential",
            AttemptError::BadHeader => "bad_header",
            AttemptError::Untranslatable(_) => "untranslatable",
            AttemptError::Guardrail(_) => "guardrail",
        }
    }

    /// Returns true if the provider cannot have received the request.
    pub(crate) fn is_before_sending(&self) -> bool {
        use SendError::{Connect, ConnectTimeout, Credential, EgressDenied};
        matches!(
            self,
            AttemptError::Send(Connect(_) | ConnectTimeout | EgressDenied { .. } | Credential(_))
        )
    }

    /// Returns true if the provider cannot have acted on the request. A server error does not show
    /// that, because it may come from a proxy that has lost the response.
    pub(crate) fn is_unaccepted(&self) -> bool {
        match self {
            AttemptError::ErrorResponse(error) => {
                error.is_credential_error() || error.needs_other_account()
            }
            _ => self.is_before_sending(),
        }
    }

    /// Returns true if the request itself is at fault. No other provider is
    /// tried.
    pub(crate) fn is_request_error(&self) -> bool {
        matches!(self, AttemptError::ErrorResponse(error) if error.category == ErrorCategory::Request)
    }

    /// Returns true if another credential might not get this server error or rate limit.
    pub(crate) fn may_be_of_credential(&self) -> bool {
        use ErrorCategory::{Limit, Provider};
        matches!(self, AttemptError::ErrorResponse(error) if matches!(error.category, Provider | Limit))
    }

    /// Returns true if no other model of the provider may be tried: it asked
    /// for no retry, or it may still process the request.
    pub(crate) fn closes_provider(&self) -> bool {
        match self {
            AttemptError::FirstByteTimeout | AttemptError::TotalTimeout | AttemptError::Slow => {
                true
            }
            AttemptError::ErrorResponse(error) if error.is_credential_error() => false,
            AttemptError::ErrorResponse(error) => error.should_retry == Some(false),
            _ => false,
        }
    }

    /// What the retry policy says about the failure.
    pub(crate) fn action(&self, policy: &RetryPolicy) -> RetryAction {
        let fault = match self {
            AttemptError::ErrorResponse(error) if error.exceeds_model => {
                return policy
                    .action_of_rule(&error.as_failed_attempt())
                    .unwrap_or(RetryAction::NextChoice);
            }
            AttemptError::ErrorResponse(error) => return policy.action(&error.as_failed_attempt()),
            // No time is left.
            AttemptError::TotalTimeout => return RetryAction::Stop,
            AttemptError::Paused(_)
            | AttemptError::Avoided
            | AttemptError::Full
            | AttemptError::NoCredential
            | AttemptError::BadHeader
            | AttemptError::Untranslatable(_)
            | AttemptError::Guardrail(_)
            | AttemptError::Send(SendError::EgressDenied { .. }) => return RetryAction::NextChoice,
            AttemptError::FirstByteTimeout | AttemptError::Slow => Fault::Timeout,
            AttemptError::Send(SendError::Credential(_)) => Fault::Credential,
            AttemptError::Send(SendError::Connect(_) | SendError::ConnectTimeout) => Fault::Connect,
            AttemptError::StreamLost(_) | AttemptError::Send(SendError::Closed(_)) => Fault::Closed,
            AttemptError::Send(SendError::Protocol(_)) => Fault::InvalidResponse,
        };
        policy.action(&FailedAttempt {
            fault,
            status: None,
            codes: &[],
        })
    }

    /// Returns true if another endpoint of the provider might not fail.
    pub(crate) fn is_of_endpoint(&self) -> bool {
        match self {
            AttemptError::Send(SendError::Credential(_)) => false,
            AttemptError::Send(_)
            | AttemptError::FirstByteTimeout
            | AttemptError::Slow
            | AttemptError::StreamLost(_) => true,
            AttemptError::ErrorResponse(error) => error.category != ErrorCategory::Request,
            _ => false,
        }
    }

    /// Returns true if the provider refuses the credential, or there is none.
    pub(crate) fn is_credential_refused(&self) -> bool {
        match self {
            AttemptError::ErrorResponse(error) => error.category == ErrorCategory::Credential,
            AttemptError::Send(error) => matches!(error, SendError::Credential(_)),
            _ => false,
        }
    }

    /// How long to wait before attempt `number` at the same provider; `None` if
    /// there must be none.
    pub(crate) fn retry_delay(
        &self,
        retries: &Retries,
        number: u32,
        next: &NextAttempt,
    ) -> Option<Duration> {
        let fresh = next.is_new;
        match self.action(&retries.policy) {
            RetryAction::Stop | RetryAction::NextChoice => return None,
            _ if next.is_new_endpoint => {
                let may_repeat = match self {
                    AttemptError::ErrorResponse(error) => {
                        error.should_retry != Some(false) || self.is_credential_refused()
                    }
                    _ => true,
                };
                return may_repeat.then_some(Duration::ZERO);
            }
            RetryAction::NextKey if fresh => return Some(Duration::ZERO),
            RetryAction::NextKey | RetryAction::Retry => {}
        }
        let backoff = match fresh {
            true => Duration::ZERO,
            false => backoff(retries, number),
        };
        let AttemptError::ErrorResponse(error) = self else {
            return Some(backoff);
        };
        match error.retry_after {
            _ if !error.may_repeat() => None,
            Some(asked) => (asked <= retries.backoff_max).then(|| asked.max(backoff)),
            None => Some(backoff),
        }
    }

    /// Logs the failure and counts that of a credential, unless the request itself is at fault.
    pub(crate) fn report(
        &self,
        metrics: &Metrics,
        request_id: &str,
        upstream: &Upstream,
        credential: Option<&str>,
    ) {
        if self.is_request_error() {
            return;
        }
        let provider = &upstream.config.name;
        let outcome = self.label();
        if let (AttemptError::ErrorResponse(error), Some(credential)) = (self, credential)
            && error.is_credential_error()
        {
            metrics.credentials().failed(provider, credential, outcome);
        }
        tracing::warn!(%request_id, %provider, credential, outcome, detail = %self.text(),
            "an upstream attempt failed");
    }

    /// The cause, for the log.
    pub(crate) fn text(&self) -> String {
        match self {
            AttemptError::Send(error) => error.to_string(),
            AttemptError::FirstByteTimeout => "the first-byte timeout expired".to_owned(),
            AttemptError::TotalTimeout => "the timeout of the whole request expired".to_owned(),
            AttemptError::Slow => "its output came too slowly".to_owned(),
            AttemptError::ErrorResponse(error) => error.text(),
            AttemptError::StreamLost(_) => {
                "the response broke off before any of it was passed on".to_owned()
            }
            AttemptError::Paused(_) => {
                "its rate limit is reached, and it asked for a pause".to_owned()
            }
            AttemptError::Avoided => "it is likely to fail, and was not asked".to_owned(),
            AttemptError::Full => "all its endpoints are at their capacity".to_owned(),
            AttemptError::NoCredential => "no credential is allowed for this model".to_owned(),
            AttemptError::BadHeader => "the credential is not a valid header value".to_owned(),
            AttemptError::Untranslatable(error) => error.to_string(),
            AttemptError::Guardrail(refusal) => refusal.message.clone(),
        }
    }

    /// The reason to record after the last attempt; `None` if the request
    /// itself is at fault.
    pub(crate) fn reason(&self) -> Option<ErrorReason> {
        match self {
            AttemptError::FirstByteTimeout
            | AttemptError::TotalTimeout
            | AttemptError::Slow
            | AttemptError::Send(SendError::ConnectTimeout) => Some(ErrorReason::UpstreamTimeout),
            AttemptError::Paused(_) | AttemptError::Full => Some(ErrorReason::UpstreamRateLimited),
            AttemptError::ErrorResponse(error) if error.status == StatusCode::TOO_MANY_REQUESTS => {
                Some(ErrorReason::UpstreamRateLimited)
            }
            AttemptError::ErrorResponse(error) if error.category == ErrorCategory::Request => None,
            AttemptError::Untranslatable(_) => Some(ErrorReason::InvalidRequest),
            AttemptError::Guardrail(refusal) => Some(refusal.reason),
            _ => Some(ErrorReason::UpstreamFailed),
        }
    }

    /// The reply after the last attempt if there is no response of the provider
    /// to pass on. It names the provider; addresses and causes are only logged.
    pub(crate) fn reply(&self, provider: &str) -> ErrorReply {
        if let AttemptError::Untranslatable(error) = self {
            let reply = ErrorReply::invalid(error.to_string());
            return reply.param(Some(error.field()));
        }
        let message = match self {
            AttemptError::Guardrail(refusal) => return ErrorReply::clone(refusal),
            AttemptError::Send(SendError::Credential(_)) => provider_error::not_available(provider),
            AttemptError::Send(_) => format!("cannot get a response from provider '{provider}'"),
            other => format!("provider '{provider}': {}", other.text()),
        };
        let reason = self.reason().unwrap_or(ErrorReason::UpstreamFailed);
        let mut reply = ErrorReply::new(reason, message);
        if let AttemptError::Paused(pause) = self {
            reply.retry_after = Some(*pause);
        }
        reply.should_retry = match self {
            AttemptError::Send(error) => Some(error.is_retryable()),
            AttemptError::NoCredential | AttemptError::BadHeader => Some(false),
            _ => None,
        };
        reply
    }
}

/// A delay that doubles with each attempt, with jitter.
fn backoff(retries: &Retries, number: u32) -> Duration {
    let doubled = retries
        .backoff_min
        .saturating_mul(1 << number.saturating_sub(1).min(16));
    let ceiling = doubled.min(retries.backoff_max);
    ceiling.mul_f64(rand::rng().random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests;
