//! The errors that the gateway itself returns. Each protocol maps them to its own status and type.

/// Why the gateway responds to a request with an error of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorReason {
    /// The request cannot be understood.
    InvalidRequest,
    /// The conversation is longer than the model's context window.
    ContextTooLong,
    /// The body is not of a type that the endpoint takes.
    UnsupportedMediaType,
    /// The virtual key is missing or wrong, or the request has two different keys.
    Unauthenticated,
    /// The request has no user that could be verified.
    NoUser,
    /// The virtual key is valid, but lacks the permission for this request.
    Forbidden,
    /// A person has to approve the call of a tool first.
    ApprovalRequired,
    /// A guardrail has refused the content.
    GuardrailBlocked,
    /// The external service of a guardrail returned no verdict.
    GuardrailUnavailable,
    /// The key refers to an entity that this node does not have.
    UnresolvedReference,
    /// The requested model does not exist.
    ModelNotFound,
    /// The requested path does not exist.
    NotFound,
    /// The path exists, but does not allow the request's method.
    MethodNotAllowed,
    /// No provider of the model speaks the protocol that was called.
    UnsupportedEndpoint,
    /// The body did not arrive in time.
    RequestTimeout,
    /// The body is larger than `server.max_body`.
    BodyTooLarge,
    /// The path and query are too long.
    UriTooLong,
    /// The request line and headers are too large.
    HeadTooLarge,
    /// The client requested a protocol upgrade that the endpoint does not support.
    UpgradeRefused,
    /// A rate limit is used up.
    RateLimited,
    /// This node has used its share of a cluster-wide limit. Another node may still admit the request.
    NodeQuotaUsed,
    /// A budget is spent.
    BudgetSpent,
    /// The request alone is larger than a whole limit.
    LargerThanLimit,
    /// Every upstream attempt failed.
    UpstreamFailed,
    /// The last provider that was tried is overloaded.
    UpstreamOverloaded,
    /// The last provider that was tried refused the request with a rate limit.
    UpstreamRateLimited,
    /// The provider did not respond in time.
    UpstreamTimeout,
    /// The node has not yet loaded the data that the request needs.
    NotReady,
    /// The gateway sheds load.
    Overloaded,
    Internal,
}

impl ErrorReason {
    /// Returns the value of the reason's label in the metric `tyr_refusals_total`.
    pub fn label(self) -> &'static str {
        match self {
            ErrorReason::InvalidRequest => "invalid_request",
            ErrorReason::ContextTooLong => "context_too_long",
            ErrorReason::UnsupportedMediaType => "unsupported_media_type",
            ErrorReason::Unauthenticated => "unauthenticated",
            ErrorReason::NoUser => "no_user",
            ErrorReason::UnresolvedReference => "unresolved_reference",
            ErrorReason::Forbidden => "forbidden",
            ErrorReason::ApprovalRequired => "approval_required",
            ErrorReason::GuardrailBlocked => "guardrail_blocked",
            ErrorReason::GuardrailUnavailable => "guardrail_unavailable",
            ErrorReason::ModelNotFound => "model_not_found",
            ErrorReason::NotFound => "not_found",
            ErrorReason::MethodNotAllowed => "method_not_allowed",
            ErrorReason::UnsupportedEndpoint => "unsupported_endpoint",
            ErrorReason::RequestTimeout => "request_timeout",
            ErrorReason::BodyTooLarge => "body_too_large",
            ErrorReason::UriTooLong => "uri_too_long",
            ErrorReason::HeadTooLarge => "head_too_large",
            ErrorReason::UpgradeRefused => "upgrade",
            ErrorReason::RateLimited => "rate_limit",
            ErrorReason::NodeQuotaUsed => "node_quota",
            ErrorReason::BudgetSpent => "budget",
            ErrorReason::LargerThanLimit => "larger_than_limit",
            ErrorReason::UpstreamFailed | ErrorReason::UpstreamOverloaded => "upstream_failed",
            ErrorReason::UpstreamRateLimited => "upstream_rate_limited",
            ErrorReason::UpstreamTimeout => "upstream_timeout",
            ErrorReason::NotReady => "not_ready",
            ErrorReason::Overloaded => "overloaded",
            ErrorReason::Internal => "internal",
        }
    }
}
