//! Why the gateway itself answers a request. Each protocol has a status and a type for it.

/// Why a request is answered by the gateway itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorReason {
    /// The request cannot be understood.
    InvalidRequest,
    /// The conversation is longer than the model's context window.
    ContextTooLong,
    /// The body is not of a type that the endpoint takes.
    UnsupportedMediaType,
    /// No key, a wrong key, or two different keys.
    Unauthenticated,
    /// The request has no user that could be verified.
    NoUser,
    /// The key is known and may not do this.
    Forbidden,
    /// A person has to approve the call of a tool first.
    ApprovalRequired,
    /// A guardrail has refused the content.
    GuardrailBlocked,
    /// The service of a guardrail gave no verdict.
    GuardrailUnavailable,
    /// The key refers to an entity that this node does not have.
    UnresolvedReference,
    /// No such model.
    ModelNotFound,
    /// No such path.
    NotFound,
    /// The path exists, the method does not.
    MethodNotAllowed,
    /// No provider of the model speaks the protocol that was called.
    UnsupportedEndpoint,
    /// The body did not arrive in time.
    RequestTimeout,
    /// The body is larger than `server.max_body`.
    BodyTooLarge,
    /// The path and query are too long.
    UriTooLong,
    /// The head is too large.
    HeadTooLarge,
    /// A protocol upgrade that is not served.
    UpgradeRefused,
    /// A rate limit is used up.
    RateLimited,
    /// This node may not use more of a limit, but another one may.
    NodeQuotaUsed,
    /// A budget is spent.
    BudgetSpent,
    /// The request alone is larger than a whole limit.
    LargerThanLimit,
    /// Every upstream attempt failed.
    UpstreamFailed,
    /// The last provider is overloaded.
    UpstreamOverloaded,
    /// The last provider refused the request with a rate limit.
    UpstreamRateLimited,
    /// The upstream did not answer in time.
    UpstreamTimeout,
    /// What the request needs has not been loaded yet.
    NotReady,
    /// The gateway sheds load.
    Overloaded,
    /// An internal error of the gateway.
    Internal,
}

impl ErrorReason {
    /// The label in `tyr_refusals_total`.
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
