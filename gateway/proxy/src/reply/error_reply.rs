//! Error replies of the gateway, in the client's protocol.
//!
//! An [`ErrorReply`] holds what happened and when to retry, and never a secret.
//! Only this module turns it into a status, headers and a body.

use std::time::Duration;

use bytes::Bytes;
pub(crate) use gateway_protocol::ErrorReason;
use gateway_protocol::coding_agent::CodingAgent;
use gateway_protocol::request::RequestBodyError;
use gateway_protocol::{ClientProtocol, ErrorBody, header_text};
use http::StatusCode;
use http::header::{self, HeaderName};
use policy::{Enforcement, NodeRefusal, Rejection, RejectionKind, Timestamp, Unit};

use gateway_protocol::limit_headers;

/// Longest wait after which SDKs may retry on their own. The official SDKs
/// sleep for as long as `retry-after` says, without informing the application.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The longest wait that all SDKs observe. Some replace a minute or more with a backoff of about a
/// second, and so use up their retries.
const WAIT_OBSERVED: Duration = Duration::from_millis(59_999);

/// The longest wait that a client is asked for. Some agents ignore `x-should-retry`, and would sleep
/// until a yearly budget resets.
const WAIT_STATED_MAX: Duration = Duration::from_secs(300);

/// The `retry-after` for a limit that only requests in flight fill. They may end at any time.
const WAIT_FOR_RESERVATIONS: Duration = Duration::from_secs(1);

const JITTER_FROM: Duration = Duration::from_secs(5);
const JITTER_MAX: Duration = Duration::from_secs(2);

/// The `retry-after` for a request that was refused because the node is overloaded.
pub(crate) const SHED_RETRY: Duration = Duration::from_secs(1);

pub(crate) const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("retry-after-ms");
pub(crate) const SHOULD_RETRY: HeaderName = HeaderName::from_static("x-should-retry");

/// Returns true if a retry may succeed, on this node or another one.
fn is_transient(reason: ErrorReason) -> bool {
    match reason {
        ErrorReason::RequestTimeout
        | ErrorReason::RateLimited
        | ErrorReason::UpstreamFailed
        | ErrorReason::UpstreamOverloaded
        | ErrorReason::UpstreamRateLimited
        | ErrorReason::GuardrailUnavailable
        | ErrorReason::NotReady
        | ErrorReason::Overloaded => true,
        // After `UpstreamTimeout` the provider may still process the request, and would bill it twice.
        _ => false,
    }
}

/// An error that the gateway itself sends.
#[derive(Debug, Clone)]
pub(crate) struct ErrorReply {
    /// The class of the error, which selects the status and the error code.
    pub reason: ErrorReason,
    /// The text for the client. It never contains a secret.
    pub message: String,
    /// The body's field at fault, if one is.
    pub param: Option<String>,
    /// How long until the same request may succeed.
    pub retry_after: Option<Duration>,
    /// The value of `x-should-retry`, which the official SDKs obey; `None` selects the default for `reason`.
    pub should_retry: Option<bool>,
    /// `scope/name/unit/every` of the limit that refused.
    pub limit: Option<Box<str>>,
    /// The id of the limit that refused, and the amount that was needed, for the log of refusals.
    pub refusing_limit: Option<Box<cluster_store::RefusingLimit>>,
    /// Further headers, such as those of rate limits.
    pub extra_headers: Vec<(HeaderName, String)>,
    /// Overrides the HTTP status that `reason` would select.
    pub status: Option<u16>,
    /// Set if this is a final refusal in the form for a coding agent.
    pub stops_agent: Option<CodingAgent>,
    /// True if the connection must be closed after the reply.
    pub close: bool,
}

impl ErrorReply {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorReason::InvalidRequest, message)
    }

    /// The reply after a bug in the gateway.
    pub(crate) fn internal() -> Self {
        Self::new(ErrorReason::Internal, "internal error of the gateway").closing()
    }

    /// A refusal with nothing but its reason and message.
    pub(crate) fn new(reason: ErrorReason, message: impl Into<String>) -> Self {
        ErrorReply {
            reason,
            message: message.into(),
            param: None,
            retry_after: None,
            should_retry: None,
            limit: None,
            refusing_limit: None,
            extra_headers: Vec::new(),
            status: None,
            stops_agent: None,
            close: false,
        }
    }

    /// Names the field of the body that is at fault.
    pub(crate) fn param(mut self, param: Option<&str>) -> Self {
        self.param = param.map(str::to_owned);
        self
    }

    /// Ends the connection after the response.
    pub(crate) fn closing(mut self) -> Self {
        self.close = true;
        self
    }

    /// The refusal of a limit; `budget_status` is `governance.budget_status`.
    pub(crate) fn from_rejection(
        rejection: &Rejection,
        budget_status: Option<u16>,
        protocol: ClientProtocol,
        now: Timestamp,
    ) -> Self {
        let budget = rejection.unit == Unit::Usd;
        let (reason, mut should_retry) = match (&rejection.kind, rejection.node_refusal) {
            (
                _,
                Some(
                    NodeRefusal::Quota { .. } | NodeRefusal::NoLease | NodeRefusal::LeasedElsewhere,
                ),
            ) => (ErrorReason::NodeQuotaUsed, Some(true)),
            (_, Some(NodeRefusal::DiskFull | NodeRefusal::Paused(_))) => {
                (ErrorReason::NotReady, Some(true))
            }
            (RejectionKind::TooLargeForLimit { .. }, _) if budget => {
                (ErrorReason::BudgetSpent, Some(false))
            }
            (RejectionKind::TooLargeForLimit { .. }, _) => {
                (ErrorReason::LargerThanLimit, Some(false))
            }
            // Clients take a billing error as final, so it is only for money that is really spent.
            (RejectionKind::Budget, _) if rejection.is_due_to_reservations() => {
                (ErrorReason::RateLimited, Some(true))
            }
            (RejectionKind::Budget, _) => (ErrorReason::BudgetSpent, Some(false)),
            (RejectionKind::RateLimit, _) => (ErrorReason::RateLimited, Some(true)),
        };
        let is_too_large = matches!(rejection.kind, RejectionKind::TooLargeForLimit { .. });
        let mut wait = rejection.retry_after;
        if rejection.period.is_some_and(|it| it.longest() <= WAIT_MAX) {
            // A sliding minute can need a wait of 62 s, which SDKs ignore. Cap it, and let the first retry
            // learn the rest.
            wait = wait.min(WAIT_OBSERVED);
            should_retry = Some(!is_too_large && rejection.limit > 0);
        }
        // State no wait for a request larger than the limit, or for a budget that never resets.
        let has_end = !is_too_large && (rejection.resets() || wait <= WAIT_MAX);
        let mut reply = ErrorReply {
            retry_after: has_end.then_some(wait),
            should_retry,
            limit: Some(rejection.limit_label().into()),
            refusing_limit: Some(Box::new(cluster_store::RefusingLimit {
                id: rejection.id_text(),
                needed: rejection.requested,
            })),
            extra_headers: limit_headers::of_rejection(rejection, protocol, now).collect(),
            status: budget_status.filter(|_| reason == ErrorReason::BudgetSpent),
            ..ErrorReply::new(reason, rejection.to_string())
        };
        // A rate limit with `eventual` enforcement keeps its window's `retry-after`. Under steady load, new
        // requests take whatever ending ones release, so SDKs would use up their retries on a shorter wait.
        let is_estimate = !budget && rejection.enforcement == Enforcement::Eventual;
        if rejection.is_due_to_reservations() && (!is_estimate || wait > WAIT_MAX) {
            reply.retry_after = Some(WAIT_FOR_RESERVATIONS);
            reply.should_retry = Some(true);
            reply.message = format!("{rejection}; retry when requests in flight have ended");
        } else if has_end && wait > WAIT_STATED_MAX {
            // `retry-after` is capped below this wait, so the message must state the time.
            let retry_at = now.plus(wait);
            let is_at_reset = retry_at.0.abs_diff(rejection.resets_at.0) < 1_000;
            if !(is_at_reset && reply.message.contains("resets at")) {
                reply.message = format!("{rejection}; retry at {retry_at}");
            }
        }
        reply
    }

    /// Returns this reply in the form on which `agent` stops and shows the message; `None` unless it is the
    /// final refusal of a limit.
    pub(crate) fn for_agent(&self, agent: CodingAgent) -> Option<Self> {
        let is_budget = self.reason == ErrorReason::BudgetSpent;
        let is_far = self.retry_after.is_some_and(|wait| wait > WAIT_MAX);
        if self.limit.is_none() || !(is_budget || is_far || self.should_retry == Some(false)) {
            return None;
        }
        let mut reply = Self {
            retry_after: None,
            should_retry: Some(false),
            status: self.status.or(agent.final_status(is_budget)),
            stops_agent: Some(agent),
            ..self.clone()
        };
        reply.extra_headers.push(agent.final_header(&self.message));
        Some(reply)
    }

    /// Adds up to 2 s at random to a long `retry-after`. Usage leaves a window in steps, so clients would
    /// otherwise retry together, and most would be refused again.
    pub(crate) fn add_jitter(&mut self) {
        if let Some(wait) = &mut self.retry_after
            && (JITTER_FROM..WAIT_OBSERVED).contains(wait)
        {
            *wait = WAIT_OBSERVED.min(*wait + JITTER_MAX.mul_f64(rand::random()));
        }
    }

    /// The status line's code in `protocol`.
    pub(crate) fn status(&self, protocol: ClientProtocol) -> StatusCode {
        let code = self.status.unwrap_or(protocol.error(self.reason).0);
        StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The error body in `protocol`.
    pub(crate) fn body(&self, protocol: ClientProtocol, request_id: &str) -> Bytes {
        let (_, kind, code) = protocol.error(self.reason);
        let is_budget = self.reason == ErrorReason::BudgetSpent;
        let for_agent = self
            .stops_agent
            .and_then(|agent| agent.final_kind_and_code(is_budget));
        let (kind, code) = for_agent.map_or((kind, code), |(kind, code)| (kind, Some(code)));
        let value = protocol.error_body(&ErrorBody {
            status: self.status(protocol).as_u16(),
            message: &self.message,
            kind,
            param: self.param.as_deref(),
            code,
            request_id,
        });
        // `to_vec` is faster than `to_string`, which matters under overload. It cannot fail.
        Bytes::from(serde_json::to_vec(&value).unwrap_or_default())
    }

    /// The headers about retries and limits.
    pub(crate) fn headers(&self) -> Vec<(HeaderName, String)> {
        let again = self
            .should_retry
            .unwrap_or_else(|| is_transient(self.reason));
        let mut headers = retry_headers(self.retry_after, again);
        if let Some(limit) = &self.limit {
            headers.push((limit_headers::LIMIT, header_text::encode(limit.to_string())));
        }
        headers.extend(self.extra_headers.iter().cloned());
        if self.reason == ErrorReason::UpgradeRefused {
            headers.push((header::UPGRADE, "h2c".to_owned()));
        }
        headers
    }
}

/// Returns the headers that say when to retry, and whether SDKs may retry automatically. A wait above
/// `WAIT_MAX` forbids that, because the application would seem to hang.
pub(crate) fn retry_headers(wait: Option<Duration>, again: bool) -> Vec<(HeaderName, String)> {
    let mut headers = Vec::with_capacity(8);
    if let Some(wait) = wait {
        let ms = stated_millis(wait);
        headers.push((header::RETRY_AFTER, ms.div_ceil(1000).max(1).to_string()));
        headers.push((RETRY_AFTER_MS, ms.max(1).to_string()));
    }
    let again = again && wait.is_none_or(|wait| wait <= WAIT_MAX);
    headers.push((SHOULD_RETRY, again.to_string()));
    headers
}

/// Returns the milliseconds for which a client is asked to wait.
pub(crate) fn stated_millis(wait: Duration) -> u64 {
    wait.min(WAIT_STATED_MAX).as_millis() as u64
}

/// Shortens a name that a client sent, for use in replies and logs.
pub(crate) fn truncated_name(name: &str) -> String {
    name.chars().take(128).collect()
}

pub(crate) fn invalid_body(problem: RequestBodyError) -> ErrorReply {
    let refusal = ErrorReply::invalid(problem.to_string());
    refusal.param(problem.param())
}

#[cfg(test)]
pub(crate) mod tests;
