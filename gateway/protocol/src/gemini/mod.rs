//! Google's Gemini protocol: errors, models and credentials, and the translation of
//! `generateContent`.

mod adapt;
mod binary;
mod capabilities;
mod content;
mod events;
mod grounding;
pub mod interactions;
mod media;
mod method;
mod object;
mod parameter_rules;
mod prompt;
mod protocol;
mod read_contents;
mod read_request;
mod read_response;
mod schema;
mod searches;
mod signed_reasoning;
mod tier;
mod usage;
mod write_contents;
mod write_request;
mod write_response;

#[cfg(test)]
mod tests;

pub use adapt::name_at;
pub(crate) use adapt::{
    checks_signatures, fold_instructions, lowest_effort, needs_user_last, placeholder_signature,
    sign_foreign_calls,
};
pub(crate) use binary::is_marked;
pub(crate) use capabilities::Capabilities;
use http::HeaderName;
pub(crate) use method::COUNTED;
pub(crate) use method::{counted_request, path};
pub use method::{endpoint_of_method, model_path, resource_name, with_model};
use policy::VisibleModel;
pub(crate) use protocol::GenerateContent;
pub use read_request::read_request;
pub(crate) use read_response::Reader;
pub use read_response::read_response;
pub(crate) use searches::{SearchCounter, has_billed_results};
use serde_json::{Value, json};
pub use tier::{VERTEX_TIER, take_tier};
pub(crate) use tier::{asks_for_priority, served_tier};
pub(crate) use usage::usage;
pub use write_request::write_request;
pub(crate) use write_response::{Writer, write_response};

use crate::{ApiOperation, ClientProtocol, DialectFacts, ErrorBody, ErrorReason};

pub(crate) static DIALECT: DialectFacts = DialectFacts {
    name: "gemini",
    listed_vendor: "gemini",
    gen_ai_name: "gcp.gemini",
    conversation: ApiOperation::GenerateContent,
    client_protocol: ClientProtocol::Gemini,
    models_path: "/models",
    caches_only_marked: false,
    cache_write_minutes: [5, 60],
    credential: (HeaderName::from_static("x-goog-api-key"), ""),
    base_paths: |path, _| (base_path(path), None),
    priced_tier: |word| Some(word).filter(|word| !matches!(*word, "standard" | "unspecified")),
};

/// The API version that is used if a provider's base URL has no path.
const VERSION: &str = "/v1beta";

/// Returns the path prefix of a provider. A trailing `/openai`, Google's compatible API, is removed.
pub(crate) fn base_path(path: &str) -> String {
    let base = path.trim_end_matches('/');
    match base.strip_suffix("/openai").unwrap_or(base) {
        "" => VERSION.to_owned(),
        base => base.to_owned(),
    }
}

/// Returns the HTTP status and Google's RPC status for an error of the gateway.
#[rustfmt::skip]
pub(crate) fn error(reason: ErrorReason) -> (u16, &'static str) {
    const BAD: &str = "INVALID_ARGUMENT";
    match reason {
        ErrorReason::InvalidRequest => (400, BAD),
        ErrorReason::ContextTooLong => (400, BAD),
        ErrorReason::UnsupportedMediaType => (415, BAD),
        ErrorReason::Unauthenticated => (401, "UNAUTHENTICATED"),
        ErrorReason::NoUser => (401, "UNAUTHENTICATED"),
        ErrorReason::UnresolvedReference => (403, "PERMISSION_DENIED"),
        ErrorReason::Forbidden | ErrorReason::ApprovalRequired => (403, "PERMISSION_DENIED"),
        ErrorReason::ModelNotFound => (404, "NOT_FOUND"),
        ErrorReason::NotFound => (404, "NOT_FOUND"),
        ErrorReason::MethodNotAllowed => (405, BAD),
        ErrorReason::UnsupportedEndpoint => (400, "FAILED_PRECONDITION"),
        ErrorReason::RequestTimeout => (408, "DEADLINE_EXCEEDED"),
        ErrorReason::BodyTooLarge => (413, BAD),
        ErrorReason::UriTooLong => (414, BAD),
        ErrorReason::HeadTooLarge => (431, BAD),
        ErrorReason::UpgradeRefused => (426, BAD),
        ErrorReason::RateLimited => (429, "RESOURCE_EXHAUSTED"),
        ErrorReason::NodeQuotaUsed => (503, "UNAVAILABLE"),
        ErrorReason::BudgetSpent => (429, "RESOURCE_EXHAUSTED"),
        ErrorReason::LargerThanLimit => (429, "RESOURCE_EXHAUSTED"),
        ErrorReason::UpstreamFailed => (502, "UNAVAILABLE"),
        ErrorReason::UpstreamRateLimited => (429, "RESOURCE_EXHAUSTED"),
        ErrorReason::UpstreamTimeout => (504, "DEADLINE_EXCEEDED"),
        ErrorReason::GuardrailBlocked => (400, BAD),
        ErrorReason::GuardrailUnavailable => (503, "UNAVAILABLE"),
        ErrorReason::NotReady => (503, "UNAVAILABLE"),
        ErrorReason::Overloaded | ErrorReason::UpstreamOverloaded => (503, "UNAVAILABLE"),
        ErrorReason::Internal => (500, "INTERNAL"),
    }
}

/// Returns an error body in Google's format. Google's SDKs read the HTTP status from its `code`.
pub(crate) fn error_body(error: &ErrorBody<'_>) -> Value {
    json!({"error": {"code": error.status, "message": error.message, "status": error.kind}})
}

/// Returns a model's entry in the response to `GET /v1beta/models`.
pub(crate) fn model(model: &VisibleModel) -> Value {
    json!({
        "name": format!("models/{}", model.name),
        "displayName": model.name,
        "inputTokenLimit": model.max_input_tokens,
        "outputTokenLimit": model.max_output_tokens,
        "supportedGenerationMethods": ["generateContent"],
    })
}

/// The event that ends an interrupted stream.
pub fn stream_error(message: &str) -> String {
    format!("data: {}\n\n", failure("UNAVAILABLE", message))
}

/// Returns the JSON of an error event. Google's SDKs raise the error only if it has a numeric code.
fn failure(kind: &str, message: &str) -> Value {
    let kind = kind.to_ascii_lowercase();
    let (code, status) = match &*kind {
        "resource_exhausted" => (429, "RESOURCE_EXHAUSTED"),
        "unavailable" => (503, "UNAVAILABLE"),
        kind if kind.contains("rate_limit") => (429, "RESOURCE_EXHAUSTED"),
        kind if kind.contains("overloaded") => (503, "UNAVAILABLE"),
        _ => (500, "INTERNAL"),
    };
    json!({"error": {"code": code, "message": message, "status": status}})
}

/// Removes a version such as `-001` from the end of a model's name.
pub fn without_version(model: &str) -> &str {
    let is_version = |text: &str| text.len() == 3 && text.bytes().all(|it| it.is_ascii_digit());
    let parts = model.rsplit_once('-').filter(|(_, last)| is_version(last));
    parts.map_or(model, |(name, _)| name)
}

/// Returns how many of a response's searches are billed. Gemini 2 bills at most one per response.
pub fn billed_searches(model: &str, searches: u64) -> u64 {
    if searches > 1 && model.contains("gemini-2.") {
        1
    } else {
        searches
    }
}
