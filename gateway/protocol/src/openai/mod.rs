//! The OpenAI protocol: errors, limit headers, models, credentials, paths and service tiers.

mod annotations;
pub mod azure;
pub mod batch;
pub mod chat;
mod completions;
mod document;
mod events;
mod images;
mod media;
mod media_source;
pub(crate) mod model;
mod prompt;
pub mod realtime;
pub mod responses;
mod schema;
mod strict;
pub(crate) mod svg;
pub mod transcripts;
mod usage;

use std::time::Duration;

pub(crate) use completions::Completions;
use http::header::{AUTHORIZATION, HeaderName};
pub use images::tokens_per_image;
pub use media::rerank_prefix;
pub(crate) use media::{RERANK, media_usage};
pub use model::needs_responses_api;
pub(crate) use model::takes_stop_sequences;
use policy::{Capability, VisibleModel};
pub(crate) use schema::adapt_schemas;
pub use schema::remove_foreign_patterns;
use serde_json::{Value, json};
pub(crate) use strict::{prompt_for_other_schemas, relax_schemas};
pub(crate) use usage::{embeddings, image_tool, missing_counts, openai as usage};

use crate::{ApiOperation, ClientProtocol, DialectFacts, ErrorBody, ErrorReason, StreamPosition};

pub(crate) static DIALECT: DialectFacts = DialectFacts {
    name: "openai",
    listed_vendor: "openai",
    gen_ai_name: "openai",
    conversation: ApiOperation::ChatCompletions,
    client_protocol: ClientProtocol::OpenAi,
    models_path: "/models",
    caches_only_marked: false,
    cache_write_minutes: [30, 720],
    credential: (AUTHORIZATION, "Bearer "),
    base_paths,
    priced_tier: |word| Some(service_tier(word)),
};

/// The code of the error that ends an interrupted stream.
const LOST: &str = "upstream_stream_lost";

/// The usual path prefix of an OpenAI-compatible provider.
const VERSION: &str = "/v1";

/// Returns the HTTP status and OpenAI's error `type` and `code` for an error of the gateway.
#[rustfmt::skip]
pub(crate) fn error(reason: ErrorReason) -> (u16, &'static str, Option<&'static str>) {
    const BAD: &str = "invalid_request_error";
    match reason {
        ErrorReason::InvalidRequest => (400, BAD, None),
        ErrorReason::ContextTooLong => (400, BAD, Some("context_length_exceeded")),
        ErrorReason::UnsupportedMediaType => (415, BAD, Some("unsupported_media_type")),
        ErrorReason::Unauthenticated => (401, BAD, Some("invalid_api_key")),
        ErrorReason::NoUser => (401, BAD, Some("invalid_user")),
        ErrorReason::UnresolvedReference => (403, "permission_denied", Some("unresolved_reference")),
        ErrorReason::Forbidden | ErrorReason::ApprovalRequired => (403, "permission_denied", Some("permission_denied")),
        ErrorReason::ModelNotFound => (404, BAD, Some("model_not_found")),
        ErrorReason::NotFound => (404, BAD, Some("not_found")),
        ErrorReason::MethodNotAllowed => (405, BAD, Some("method_not_allowed")),
        ErrorReason::UnsupportedEndpoint => (400, BAD, Some("unsupported_endpoint")),
        ErrorReason::RequestTimeout => (408, BAD, Some("request_timeout")),
        ErrorReason::BodyTooLarge => (413, BAD, Some("request_too_large")),
        ErrorReason::UriTooLong => (414, BAD, Some("uri_too_long")),
        ErrorReason::HeadTooLarge => (431, BAD, Some("head_too_large")),
        ErrorReason::UpgradeRefused => (426, BAD, Some("upgrade_not_supported")),
        ErrorReason::RateLimited => (429, "rate_limit_exceeded", Some("rate_limit_exceeded")),
        ErrorReason::NodeQuotaUsed => (503, "server_error", Some("node_quota_used")),
        ErrorReason::BudgetSpent => (429, "insufficient_quota", Some("insufficient_quota")),
        ErrorReason::LargerThanLimit => (429, "rate_limit_exceeded", Some("request_larger_than_limit")),
        ErrorReason::UpstreamFailed => (502, "server_error", Some("upstream_failed")),
        ErrorReason::UpstreamRateLimited => (429, "rate_limit_exceeded", Some("upstream_rate_limited")),
        ErrorReason::UpstreamTimeout => (504, "server_error", Some("upstream_timeout")),
        ErrorReason::GuardrailBlocked => (400, BAD, Some("guardrail_blocked")),
        ErrorReason::GuardrailUnavailable => (503, "server_error", Some("guardrail_unavailable")),
        ErrorReason::NotReady => (503, "server_error", Some("not_ready")),
        ErrorReason::Overloaded | ErrorReason::UpstreamOverloaded => (503, "server_error", Some("overloaded")),
        ErrorReason::Internal => (500, "server_error", Some("internal_error")),
    }
}

pub(crate) fn error_body(error: &ErrorBody<'_>) -> Value {
    json!({"error": {
        "message": error.message, "type": error.kind, "param": error.param, "code": error.code,
    }})
}

/// The headers for the size, the remainder and the reset time of a limit on requests.
pub(crate) const REQUEST_LIMIT_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("x-ratelimit-limit-requests"),
    HeaderName::from_static("x-ratelimit-remaining-requests"),
    HeaderName::from_static("x-ratelimit-reset-requests"),
];

/// The headers for the size, the remainder and the reset time of a limit on tokens.
pub(crate) const TOKEN_LIMIT_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("x-ratelimit-limit-tokens"),
    HeaderName::from_static("x-ratelimit-remaining-tokens"),
    HeaderName::from_static("x-ratelimit-reset-tokens"),
];

/// A duration as OpenAI writes it: `12ms`, `1s`, `6m0s`, `1h2m3s`.
pub(crate) fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (hours, minutes, rest) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    match (hours, minutes) {
        (0, 0) if seconds == 0 => format!("{}ms", duration.subsec_millis()),
        (0, 0) => format!("{rest}s"),
        (0, _) => format!("{minutes}m{rest}s"),
        _ => format!("{hours}h{minutes}m{rest}s"),
    }
}

/// Returns an entry of `GET /v1/models`. Limits and capabilities use OpenRouter's field names, which many
/// clients read. Unknown values are left out.
pub(crate) fn model(model: &VisibleModel) -> Value {
    let mut shown = json!({
        "id": model.name,
        "object": "model",
        "created": 0,
        "owned_by": &*model.owned_by,
        "shutdown_date": model.retires,
    });
    if let Some(tokens) = model.max_input_tokens {
        shown["context_length"] = json!(tokens);
    }
    if let Some(tokens) = model.max_output_tokens {
        shown["top_provider"] = json!({"max_completion_tokens": tokens});
    }
    if !model.capabilities.is_unknown() {
        let supported = |names: &[(&'static str, Capability)]| -> Vec<&'static str> {
            let known = names
                .iter()
                .filter(|(_, it)| model.capabilities.supports(*it) == Some(true));
            known.map(|(name, _)| *name).collect()
        };
        let inputs = [&["text"][..], &supported(&INPUTS)].concat();
        shown["architecture"] = json!({"input_modalities": inputs});
        shown["supported_parameters"] = json!(supported(&PARAMETERS));
    }
    shown
}

/// Kinds of input, and the capabilities that they need.
const INPUTS: [(&str, Capability); 3] = [
    ("image", Capability::Vision),
    ("audio", Capability::AudioInput),
    ("file", Capability::PdfInput),
];

/// Parameters of requests, and the capabilities that they need.
const PARAMETERS: [(&str, Capability); 5] = [
    ("tools", Capability::Tools),
    ("tool_choice", Capability::Tools),
    ("parallel_tool_calls", Capability::ParallelTools),
    ("reasoning", Capability::Reasoning),
    ("structured_outputs", Capability::StructuredOutput),
];

/// Returns the path prefix of a provider, and an alternative if it is unclear whether `/v1` is needed. If the
/// base URL ends with an endpoint's path, `endpoint` is the prefix before that path.
fn base_paths(path: &str, endpoint: Option<&str>) -> (String, Option<String>) {
    match endpoint {
        Some(base) => (base.to_owned(), None),
        None if path.split('/').any(policy::is_api_version) => (path.to_owned(), None),
        None if path.is_empty() => (VERSION.to_owned(), Some(String::new())),
        None => (path.to_owned(), Some(format!("{path}{VERSION}"))),
    }
}

/// Returns the name under which the price list has a service tier.
pub(crate) fn service_tier(word: &str) -> &str {
    match word {
        "fast" => "priority",
        word => word,
    }
}

/// The event that ends an interrupted stream of chat or completions. No `[DONE]` follows, because
/// that means success.
///
/// SDKs look only at its data, but load-test tools count a failure only by the event's name.
pub fn stream_error(message: &str) -> String {
    let data = json!({"error": lost(message)});
    format!("event: error\ndata: {data}\n\n")
}

/// The events that end an interrupted stream of the Responses API: `response.failed` for clients
/// that track the response, and `error`, because the SDKs raise an error only for that.
pub(crate) fn responses_stream_error(
    request_id: &str,
    message: &str,
    (number, id): StreamPosition<'_>,
) -> String {
    let id = id.map_or_else(|| format!("resp_{request_id}"), str::to_owned);
    let data = json!({
        "type": "response.failed",
        "sequence_number": number,
        "response": {
            "id": id,
            "object": "response",
            "status": "failed",
            "error": {"code": "server_error", "message": message},
            "output": [],
        },
    });
    let error = responses_error_event(&lost(message), number.saturating_add(1));
    format!("event: response.failed\ndata: {data}\n\n{error}")
}

/// Returns an `error` event of the Responses API. It has both the documented top-level fields and the nested
/// `error` object that OpenAI really sends.
pub(crate) fn responses_error_event(error: &Value, number: u64) -> String {
    let data = json!({
        "type": "error",
        "sequence_number": number,
        "code": error["code"],
        "message": error["message"],
        "param": null,
        "error": error,
    });
    format!("event: error\ndata: {data}\n\n")
}

fn lost(message: &str) -> Value {
    json!({"message": message, "type": "server_error", "param": null, "code": LOST})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (ms, text) in [
            (12, "12ms"),
            (1_000, "1s"),
            (59_900, "59s"),
            (360_000, "6m0s"),
            (3_723_000, "1h2m3s"),
        ] {
            assert_eq!(duration(Duration::from_millis(ms)), text);
        }
    }
}
