//! What went wrong in an attempt. This is only the evidence: [`AttemptOutcome`] says what follows.

use std::time::Duration;

use gateway_net::upstream::{Causes, ResponseError, SendError};
use gateway_protocol::conversation::TranslationError;
use gateway_protocol::meter::Ending;
use http::response::Parts;

use super::AttemptOutcome;
use crate::provider::provider_error::{self, ErrorSource, ProviderError};
use crate::provider::upstream_response::Body;
use crate::reply::error_reply::{ErrorReason, ErrorReply, SHED_RETRY};

pub(crate) const KEPT_BY_GUARDRAIL: &str = "a guardrail keeps the request from its provider";
pub(crate) const LIKELY_TO_FAIL: &str = "it has failed lately, so it comes last";

/// Why an attempt failed, or was not made.
#[derive(Debug)]
pub(crate) enum AttemptError {
    Send(SendError),
    /// No response arrived within the first-byte timeout. The provider may still process the request.
    FirstByteTimeout,
    /// The response has a head, and nothing or only keep-alives followed.
    IdleTimeout,
    /// The timeout of the whole request expired.
    TotalTimeout,
    /// The output of a stream came too slowly.
    Slow,
    /// An error status, or an error in a response with the status 200.
    ErrorResponse(Box<ProviderError>),
    /// The response ended before it was complete.
    Broken(Box<BrokenResponse>),
    /// The response is not valid in the provider's API. The text says why.
    Invalid(&'static str),
    /// A response has ended in the middle of a tool call.
    UnfinishedCall,
    /// The provider has stopped generating, with this finish reason.
    Stopped(String),
    /// The model's output cannot be used. The text is the finish reason, or empty.
    BadOutput(String),
    /// The client has disconnected after waiting so long that the model seems to hang.
    Hung,
    /// The client has disconnected, or has stopped reading.
    ClientLeft,
    /// This node shuts down, or has an internal error.
    Aborted,
    /// This node has no memory to hold the response.
    NoMemory,
    /// The provider has requested a pause, of which this much is left. Nothing was sent.
    Paused(Duration),
    /// The provider is likely to fail, so nothing was sent to it.
    Avoided,
    /// All endpoints of the provider are at their capacity.
    Full,
    NoCredential,
    BadHeader,
    /// The request cannot be translated into the provider's protocol.
    Untranslatable(TranslationError),
    /// A guardrail keeps the request from this provider.
    Guardrail(Box<ErrorReply>),
}

#[derive(Debug)]
pub(crate) struct BrokenResponse {
    /// Why the connection failed; `None` if the body just ended.
    cause: Option<String>,
    /// The response, if the client has seen none of it. It is relayed if no other attempt follows.
    pub(crate) unsent: Option<(Parts, Body)>,
}

impl AttemptError {
    /// Returns the error for an expired timeout. `is_total` is true if no time is left for another choice.
    pub(crate) fn timeout(is_total: bool) -> Self {
        if is_total {
            Self::TotalTimeout
        } else {
            Self::FirstByteTimeout
        }
    }

    pub(crate) fn broken(cause: Option<&ResponseError>) -> Self {
        Self::Broken(Box::new(BrokenResponse {
            cause: cause.map(|cause| Causes(cause).to_string()),
            unsent: None,
        }))
    }

    pub(crate) fn bad_output(finish_reason: Option<&str>) -> Self {
        Self::BadOutput(finish_reason.map(as_code).unwrap_or_default())
    }

    /// Returns the failure that the content of a response shows so far.
    pub(crate) fn of_ending(ending: Ending<'_>, source: ErrorSource<'_>) -> Option<Self> {
        Some(match ending {
            Ending::Open | Ending::Complete | Ending::Unexplained => return None,
            Ending::Error(data) => {
                Self::ErrorResponse(Box::new(ProviderError::in_body(data, source)))
            }
            Ending::Stopped(reason) => Self::Stopped(as_code(reason)),
            Ending::BadOutput(reason) => Self::bad_output(Some(reason)),
            Ending::UnfinishedCall => Self::UnfinishedCall,
            Ending::Invalid => Self::Invalid("it has no output; check `base_url`"),
        })
    }

    pub(crate) fn provider_error(&self) -> Option<&ProviderError> {
        match self {
            Self::ErrorResponse(error) => Some(error),
            _ => None,
        }
    }

    /// Returns the outcome of this failure, assuming that the attempt has produced no output or usage.
    pub(crate) fn outcome(&self) -> AttemptOutcome {
        AttemptOutcome::of(Some(self), super::Observed::default())
    }

    /// The status and the codes that the provider has sent, for the usage record.
    pub(crate) fn codes(&self) -> Option<String> {
        match self {
            Self::ErrorResponse(error) => Some(error.codes()),
            Self::Stopped(reason) | Self::BadOutput(reason) if !reason.is_empty() => {
                Some(format!("200 {reason}"))
            }
            _ => None,
        }
    }

    /// What happened, in words that quote no request and name no address.
    pub(crate) fn summary(&self) -> &'static str {
        match self {
            Self::Send(_) => "it cannot be reached",
            Self::FirstByteTimeout => "the first-byte timeout expired",
            Self::IdleTimeout => "no data within the idle timeout",
            Self::TotalTimeout => "the timeout of the whole request expired",
            Self::Slow => "its output came too slowly",
            Self::ErrorResponse(_) => "it has returned an error",
            Self::Broken(broken) if broken.cause.is_some() => {
                "the connection to the provider failed"
            }
            Self::Broken(_) => "the response ended before it was complete",
            Self::Invalid(_) => "the response is not valid",
            Self::UnfinishedCall => "the response ended in the middle of a tool call",
            Self::Stopped(_) => "the provider stopped the response",
            Self::BadOutput(_) => "the model's output is not valid",
            Self::Hung => "no response before the client gave up",
            Self::ClientLeft => "the client has disconnected",
            Self::Aborted => "the gateway is shutting down",
            Self::NoMemory => "this node has no memory left for so large a response; retry later",
            Self::Paused(_) => "its rate limit is reached, and it asked for a pause",
            Self::Avoided => LIKELY_TO_FAIL,
            Self::Full => "all its endpoints are at their capacity",
            Self::NoCredential => "no credential is allowed for this model",
            Self::BadHeader => "the credential is not a valid header value",
            Self::Untranslatable(_) => "the request cannot be translated for it",
            Self::Guardrail(_) => KEPT_BY_GUARDRAIL,
        }
    }

    /// What happened, for the client.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Stopped(reason) | Self::BadOutput(reason) if !reason.is_empty() => {
                format!("{}: {reason}", self.summary())
            }
            _ => self.summary().to_owned(),
        }
    }

    /// Describes the failure for operators. Unlike `message`, it includes the underlying cause.
    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Send(error) => error.to_string(),
            Self::ErrorResponse(error) => error.text(),
            Self::Invalid(why) => format!("{}: {why}", self.summary()),
            Self::Broken(broken) => match &broken.cause {
                Some(cause) => format!("{}: {cause}", self.summary()),
                None => self.message(),
            },
            _ => self.message(),
        }
    }

    /// The reply after the last attempt if there is no response of the provider
    /// to pass on. It names the provider; addresses and causes are only logged.
    pub(crate) fn reply(&self, provider: &str) -> ErrorReply {
        let message = match self {
            Self::Untranslatable(error) => {
                return ErrorReply::invalid(error.to_string()).param(Some(error.field()));
            }
            Self::Guardrail(refusal) => return ErrorReply::clone(refusal),
            Self::Send(SendError::Credential(_)) => provider_error::not_available(provider),
            Self::Send(_) => format!("cannot get a response from provider '{provider}'"),
            Self::NoMemory => self.message(),
            other => format!("provider '{provider}': {}", other.message()),
        };
        let reason = self.outcome().reason;
        let mut reply = ErrorReply::new(reason.unwrap_or(ErrorReason::UpstreamFailed), message);
        match self {
            Self::Paused(pause) => reply.retry_after = Some(*pause),
            Self::NoMemory => reply.retry_after = Some(SHED_RETRY),
            _ => {}
        }
        reply.should_retry = match self {
            Self::Send(error) => Some(error.is_retryable()),
            Self::NoCredential | Self::BadHeader => Some(false),
            _ => None,
        };
        reply
    }
}

/// Returns a finish reason in lower case, or `error` for free text, which could quote a prompt.
fn as_code(reason: &str) -> String {
    let code = Some(reason).filter(|reason| provider_error::is_plain_code(reason));
    code.unwrap_or("error").to_ascii_lowercase()
}
