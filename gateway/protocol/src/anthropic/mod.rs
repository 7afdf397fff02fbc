//! The Anthropic protocol: errors, limit headers, models, credentials, paths and service tiers.

pub mod batch;
mod events;
pub(crate) mod messages;
pub(crate) mod model;
mod refusals;
mod usage;
pub mod vertex;

use http::header::HeaderName;
pub use messages::without_system_role;
use policy::{Capabilities, Capability, Timestamp, VisibleModel};
pub(crate) use refusals::Refusals;
use serde_json::{Value, json};
pub(crate) use usage::AnthropicUsage;

use crate::{ApiOperation, ClientProtocol, DialectFacts, ErrorBody, ErrorReason, JsonObject};

pub(crate) static DIALECT: DialectFacts = DialectFacts {
    name: "anthropic",
    listed_vendor: "anthropic",
    gen_ai_name: "anthropic",
    conversation: ApiOperation::Messages,
    client_protocol: ClientProtocol::Anthropic,
    models_path: "/v1/models",
    caches_only_marked: true,
    cache_write_minutes: [5, 60],
    credential: (HeaderName::from_static("x-api-key"), ""),
    base_paths: |path, endpoint| (base_path(path, endpoint), None),
    priced_tier: service_tier,
};

/// The header that every Anthropic client sends.
pub const VERSION_HEADER: HeaderName = HeaderName::from_static("anthropic-version");

/// The `anthropic-version` that Tyr sends if the client has sent none.
pub const DEFAULT_VERSION: &str = "2023-06-01";

/// From this API version on, Anthropic refuses `temperature`, `top_p` and `top_k` for every model.
const WITHOUT_SAMPLING_FROM: &str = "2026-10-21";

/// Returns true if the API version in a request's headers has no sampling parameters.
pub fn refuses_sampling(headers: &http::HeaderMap) -> bool {
    let version = headers.get(VERSION_HEADER);
    version.is_some_and(|it| it.as_bytes() >= WITHOUT_SAMPLING_FROM.as_bytes())
}

/// The request field that makes Anthropic store the conversation.
pub const THREAD: &str = "thread";

/// The field of `thread` with the id of the message that a request continues.
const PREVIOUS_MESSAGE: &str = "previous_message_id";

/// Returns the HTTP status and Anthropic's error `type` for an error of the gateway.
#[rustfmt::skip]
pub(crate) fn error(reason: ErrorReason) -> (u16, &'static str) {
    const BAD: &str = "invalid_request_error";
    match reason {
        ErrorReason::InvalidRequest => (400, BAD),
        ErrorReason::ContextTooLong => (400, BAD),
        ErrorReason::UnsupportedMediaType => (415, BAD),
        ErrorReason::Unauthenticated => (401, "authentication_error"),
        ErrorReason::NoUser => (401, "authentication_error"),
        ErrorReason::UnresolvedReference => (403, "permission_error"),
        ErrorReason::Forbidden | ErrorReason::ApprovalRequired => (403, "permission_error"),
        ErrorReason::ModelNotFound => (404, "not_found_error"),
        ErrorReason::NotFound => (404, "not_found_error"),
        ErrorReason::MethodNotAllowed => (405, BAD),
        ErrorReason::UnsupportedEndpoint => (400, BAD),
        ErrorReason::RequestTimeout => (408, BAD),
        ErrorReason::BodyTooLarge => (413, "request_too_large"),
        ErrorReason::UriTooLong => (414, BAD),
        ErrorReason::HeadTooLarge => (431, BAD),
        ErrorReason::UpgradeRefused => (426, BAD),
        ErrorReason::RateLimited => (429, "rate_limit_error"),
        ErrorReason::NodeQuotaUsed => (503, "overloaded_error"),
        ErrorReason::BudgetSpent => (402, "billing_error"),
        ErrorReason::LargerThanLimit => (429, "rate_limit_error"),
        ErrorReason::UpstreamFailed => (500, "api_error"),
        ErrorReason::UpstreamRateLimited => (429, "rate_limit_error"),
        ErrorReason::UpstreamTimeout => (504, "timeout_error"),
        ErrorReason::GuardrailBlocked => (400, BAD),
        ErrorReason::GuardrailUnavailable => (503, "api_error"),
        ErrorReason::NotReady => (529, "overloaded_error"),
        ErrorReason::Overloaded | ErrorReason::UpstreamOverloaded => (529, "overloaded_error"),
        ErrorReason::Internal => (500, "api_error"),
    }
}

pub(crate) fn error_body(error: &ErrorBody<'_>) -> Value {
    let mut body = json!({
        "type": "error",
        "error": {"type": error.kind, "message": error.message},
        "request_id": error.request_id,
    });
    if error.param == Some(THREAD) {
        // This code makes Anthropic's SDKs resend the whole conversation without a thread.
        body["error"]["details"] = json!({"error_code": "thread_unsupported_request"});
    }
    body
}

/// Returns true if the `thread` of a request continues messages that the provider has stored. A thread that
/// Tyr cannot parse, for example with a duplicate field, counts too, because the provider may accept it.
pub fn continues_thread(thread: Option<&str>) -> bool {
    let thread = thread.filter(|thread| thread.starts_with('{'));
    thread.is_some_and(|it| {
        JsonObject::parse(it).map_or(true, |it| it.value(PREVIOUS_MESSAGE).is_some())
    })
}

/// The headers for the size, the remainder and the reset time of a limit on requests.
pub(crate) const REQUEST_LIMIT_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("anthropic-ratelimit-requests-limit"),
    HeaderName::from_static("anthropic-ratelimit-requests-remaining"),
    HeaderName::from_static("anthropic-ratelimit-requests-reset"),
];

/// The headers for the size, the remainder and the reset time of a limit on tokens.
pub(crate) const TOKEN_LIMIT_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("anthropic-ratelimit-tokens-limit"),
    HeaderName::from_static("anthropic-ratelimit-tokens-remaining"),
    HeaderName::from_static("anthropic-ratelimit-tokens-reset"),
];

pub(crate) fn model(model: &VisibleModel, now: Timestamp) -> Value {
    json!({
        "type": "model",
        "id": model.name,
        "display_name": model.name,
        "created_at": "1970-01-01T00:00:00Z",
        "lifecycle": lifecycle(model.retires.as_deref(), now),
        "retires_at": model.retires.as_ref().map(|day| format!("{day}T00:00:00Z")),
        "max_input_tokens": model.max_input_tokens,
        "max_tokens": model.max_output_tokens,
        "capabilities": capabilities(model.capabilities),
    })
}

/// Returns a system instruction to call `tool`, for models that refuse a forced `tool_choice`.
pub(crate) fn call_instruction(tool: &str) -> String {
    format!("Answer with a call of the tool `{tool}`.")
}

/// Returns the known capabilities of a model under Anthropic's names, or null if none is known.
fn capabilities(known: Capabilities) -> Value {
    let names = [
        ("image_input", Capability::Vision),
        ("pdf_input", Capability::PdfInput),
        ("structured_outputs", Capability::StructuredOutput),
        ("thinking", Capability::Reasoning),
    ];
    let known = names.into_iter().filter_map(|(name, capability)| {
        let supported = known.supports(capability)?;
        Some((name.to_owned(), json!({"supported": supported})))
    });
    let known: serde_json::Map<String, Value> = known.collect();
    if known.is_empty() {
        Value::Null
    } else {
        Value::Object(known)
    }
}

/// Anthropic's `lifecycle` value. A model whose vendor has set a retirement
/// date is deprecated until that day.
fn lifecycle(retires: Option<&str>, now: Timestamp) -> &'static str {
    match retires {
        None => "active",
        // `day` and the RFC 3339 time both start with `YYYY-MM-DD`, so they compare as text.
        Some(day) if *day > *now.to_rfc3339() => "deprecated",
        Some(_) => "retired",
    }
}

/// Returns the path prefix of a provider without `/v1`, which the path of each endpoint includes.
pub(crate) fn base_path(path: &str, endpoint: Option<&str>) -> String {
    let base = endpoint.unwrap_or(path);
    base.strip_suffix("/v1").unwrap_or(base).to_owned()
}

/// Returns the name under which a service tier is priced, or `None` for the standard price. Anthropic's
/// `priority` tier is capacity that was paid for in advance, so it has the standard price.
pub(crate) fn service_tier(word: &str) -> Option<&str> {
    (word != "priority").then_some(word)
}

/// The event that ends an interrupted stream.
pub fn stream_error(request_id: &str, message: &str) -> String {
    let data = error_body(&ErrorBody {
        status: 500,
        message,
        kind: "api_error",
        param: None,
        code: None,
        request_id,
    });
    format!("event: error\ndata: {data}\n\n")
}
