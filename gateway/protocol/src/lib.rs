//! The wire protocols of clients and providers, without I/O.
//!
//! Everything that is particular to one protocol is in its directory. [`request`] reads what a body
//! asks for, [`translation`] converts between protocols through the neutral model in
//! [`conversation`], [`meter`] reads the usage of responses, and [`vendor`] says what each model
//! accepts at each provider.

pub mod anthropic;
mod base_url;
mod batch_state;
pub mod bedrock;
mod call_arguments;
pub mod coding_agent;
pub mod conversation;
pub mod delta_pattern;
mod error_reason;
pub mod event_stream;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../../fuzz/private/gateway.rs"]
pub mod fuzzing;
pub mod gemini;
pub mod header_text;
mod json_scanner;
pub mod limit_headers;
mod message_parts;
pub mod meter;
pub mod openai;
mod output_bound;
pub mod parameter_rules;
mod price_terms;
mod prompt;
pub mod provider_error;
mod reported_cost;
pub mod request;
pub mod text_file;
pub mod token_count;
pub mod translation;
mod usage_accumulator;
pub mod vendor;

use std::borrow::Cow;

pub use base_url::strip_base_path;
pub use batch_state::BatchState;
pub use error_reason::ErrorReason;
pub(crate) use gateway_json::object::FIELDS_MAX;
pub use gateway_json::object::{JsonObject, json_text};
pub use gateway_json::{index as json_index, size as json_size, surrogates, view as json_view};
use http::header::{AUTHORIZATION, HeaderName, HeaderValue, InvalidHeaderValue};
pub(crate) use json_scanner::JsonScanner;
pub use openai::rerank_prefix;
pub use output_bound::OutputBound;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use policy::{BillingUnit, Dialect, Timestamp, VisibleModel};
pub use price_terms::PriceTerms;
pub use prompt::{FieldTypeError, PromptMessage, PromptParameters, PromptRole, add_prompt};
pub use reported_cost::ReportedCost;
use serde_json::{Value, json};
pub use surrogates::{lossy_text, to_unicode};
pub(crate) use usage_accumulator::UsageAccumulator;
pub use vendor::{ProviderQuota, read_rate_limits};

/// An operation of the API whose requests go to a provider. Logs and records call it `endpoint`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ApiOperation {
    /// `POST /v1/chat/completions`
    ChatCompletions,
    /// `POST /v1/completions`
    Completions,
    /// `POST /v1/embeddings`
    Embeddings,
    /// `POST /v1/responses`
    Responses,
    /// `POST /v1/messages`
    Messages,
    /// `POST /v1/messages/count_tokens`
    CountTokens,
    /// `POST /v1beta/models/{model}:generateContent`, and `:streamGenerateContent`
    GenerateContent,
    /// `POST /model/{model}/converse` and `/converse-stream`, which Tyr sends to Bedrock but does not serve
    Converse,
    /// `POST /v1/moderations`
    Moderations,
    /// `POST /v1/images/generations`
    ImageGenerations,
    /// `POST /v1/images/edits`
    ImageEdits,
    /// `POST /v1/images/variations`
    ImageVariations,
    /// `POST /v1/audio/speech`
    Speech,
    /// `POST /v1/audio/transcriptions`
    Transcriptions,
    /// `POST /v1/audio/translations`
    Translations,
    /// `POST /v1/rerank` and `/v2/rerank`
    Rerank,
    /// `POST /v1/responses/input_tokens`
    InputTokens,
    /// `POST /v1/responses/compact`
    Compact,
    /// Paths that name an object stored at the provider, such as `GET /v1/responses/{id}`
    StoredObjects,
    /// `/v1/files` and the paths below it
    Files,
    /// `/v1/batches` and the paths below it
    Batches,
    /// `/v1/messages/batches` and the paths below it
    MessageBatches,
    /// `GET /v1/realtime`, a WebSocket
    Realtime,
    /// `/mcp`, whose requests go to MCP servers
    Mcp,
    /// `POST /v1beta/models/{model}:countTokens`
    CountContentTokens,
    /// `POST /v1beta/models/{model}:embedContent`
    EmbedContent,
    /// `POST /v1beta/models/{model}:batchEmbedContents`
    BatchEmbedContents,
    /// `POST /v1/decisions`
    Decisions,
}

impl ApiOperation {
    /// All endpoints, in the order of their declaration.
    pub const ALL: [ApiOperation; 28] = [
        ApiOperation::ChatCompletions,
        ApiOperation::Completions,
        ApiOperation::Embeddings,
        ApiOperation::Responses,
        ApiOperation::Messages,
        ApiOperation::CountTokens,
        ApiOperation::GenerateContent,
        ApiOperation::Converse,
        ApiOperation::Moderations,
        ApiOperation::ImageGenerations,
        ApiOperation::ImageEdits,
        ApiOperation::ImageVariations,
        ApiOperation::Speech,
        ApiOperation::Transcriptions,
        ApiOperation::Translations,
        ApiOperation::Rerank,
        ApiOperation::InputTokens,
        ApiOperation::Compact,
        ApiOperation::StoredObjects,
        ApiOperation::Files,
        ApiOperation::Batches,
        ApiOperation::MessageBatches,
        ApiOperation::Realtime,
        ApiOperation::Mcp,
        ApiOperation::CountContentTokens,
        ApiOperation::EmbedContent,
        ApiOperation::BatchEmbedContents,
        ApiOperation::Decisions,
    ];

    /// The API dialect that a provider must speak to serve this endpoint.
    pub fn dialect(self) -> Dialect {
        match self {
            ApiOperation::Messages | ApiOperation::CountTokens | ApiOperation::MessageBatches => {
                Dialect::Anthropic
            }
            ApiOperation::GenerateContent
            | ApiOperation::CountContentTokens
            | ApiOperation::EmbedContent
            | ApiOperation::BatchEmbedContents => Dialect::Gemini,
            ApiOperation::Converse => Dialect::Bedrock,
            _ => Dialect::OpenAi,
        }
    }

    /// Returns true if the endpoint's requests are conversations, which Tyr can translate for providers with
    /// another protocol.
    pub fn is_translated(self) -> bool {
        matches!(
            self,
            ApiOperation::ChatCompletions
                | ApiOperation::Responses
                | ApiOperation::Messages
                | ApiOperation::GenerateContent
                | ApiOperation::Converse
        )
    }

    /// Returns true if a provider with another protocol can serve the endpoint.
    pub fn crosses_protocols(self) -> bool {
        self.is_translated()
            || self.counts_tokens()
            || matches!(
                self,
                ApiOperation::Embeddings
                    | ApiOperation::EmbedContent
                    | ApiOperation::BatchEmbedContents
            )
    }

    /// Maps a token-counting endpoint to the endpoint whose prompts it counts. Others map to themselves.
    pub fn counted(self) -> ApiOperation {
        match self {
            ApiOperation::CountTokens => ApiOperation::Messages,
            ApiOperation::InputTokens => ApiOperation::Responses,
            ApiOperation::CountContentTokens => ApiOperation::GenerateContent,
            other => other,
        }
    }

    /// Returns true if the endpoint only counts the tokens of a prompt, which is free.
    pub fn counts_tokens(self) -> bool {
        matches!(
            self,
            ApiOperation::CountTokens
                | ApiOperation::InputTokens
                | ApiOperation::CountContentTokens
        )
    }

    /// Returns true if the endpoint has no output tokens to bill.
    pub fn is_input_only(self) -> bool {
        self.counts_tokens()
            || matches!(
                self,
                ApiOperation::Embeddings
                    | ApiOperation::EmbedContent
                    | ApiOperation::BatchEmbedContents
                    | ApiOperation::Moderations
                    | ApiOperation::Decisions
            )
    }

    /// Returns true if all servers respond to the endpoint with the same JSON structure, which Tyr can
    /// therefore validate. Responses of other endpoints differ among servers, or are not JSON.
    pub fn has_fixed_form(self) -> bool {
        self.is_translated()
            || matches!(
                self,
                ApiOperation::Completions
                    | ApiOperation::Embeddings
                    | ApiOperation::EmbedContent
                    | ApiOperation::BatchEmbedContents
            )
    }

    /// Returns true if the endpoint's requests may refer to responses and conversations stored at OpenAI.
    pub(crate) fn refers_to_objects(self) -> bool {
        matches!(
            self,
            ApiOperation::Responses | ApiOperation::InputTokens | ApiOperation::Compact
        )
    }

    /// Returns the unit by which the endpoint is billed if the provider reports no tokens.
    pub fn unit(self) -> BillingUnit {
        match self {
            ApiOperation::ImageGenerations
            | ApiOperation::ImageEdits
            | ApiOperation::ImageVariations => BillingUnit::Image,
            ApiOperation::Speech => BillingUnit::Character,
            ApiOperation::Transcriptions | ApiOperation::Translations => BillingUnit::AudioSecond,
            ApiOperation::Rerank => BillingUnit::Rerank,
            _ => BillingUnit::Token,
        }
    }

    /// Returns true if the endpoint accepts multipart forms with files.
    pub fn takes_forms(self) -> bool {
        matches!(
            self,
            ApiOperation::ImageEdits
                | ApiOperation::ImageVariations
                | ApiOperation::Transcriptions
                | ApiOperation::Translations
                | ApiOperation::Files
        )
    }

    /// Returns true if the endpoint accepts uploads, which may be far larger than other request bodies.
    pub fn takes_uploads(self) -> bool {
        matches!(self, ApiOperation::Files | ApiOperation::MessageBatches)
    }

    /// Returns the endpoint's name in metrics, logs and usage records.
    pub fn as_str(self) -> &'static str {
        match self {
            ApiOperation::ChatCompletions => "chat_completions",
            ApiOperation::Completions => "completions",
            ApiOperation::Embeddings => "embeddings",
            ApiOperation::Responses => "responses",
            ApiOperation::Messages => "messages",
            ApiOperation::CountTokens => "count_tokens",
            ApiOperation::GenerateContent => "generate_content",
            ApiOperation::Converse => "converse",
            ApiOperation::Moderations => "moderations",
            ApiOperation::Decisions => "decisions",
            ApiOperation::ImageGenerations => "image_generations",
            ApiOperation::ImageEdits => "image_edits",
            ApiOperation::ImageVariations => "image_variations",
            ApiOperation::Speech => "speech",
            ApiOperation::Transcriptions => "transcriptions",
            ApiOperation::Translations => "translations",
            ApiOperation::Rerank => "rerank",
            ApiOperation::InputTokens => "input_tokens",
            ApiOperation::Compact => "compact",
            ApiOperation::StoredObjects => "stored_objects",
            ApiOperation::Files => "files",
            ApiOperation::Batches => "batches",
            ApiOperation::MessageBatches => "message_batches",
            ApiOperation::Realtime => "realtime",
            ApiOperation::Mcp => "mcp",
            ApiOperation::CountContentTokens => "count_content_tokens",
            ApiOperation::EmbedContent => "embed_content",
            ApiOperation::BatchEmbedContents => "batch_embed_contents",
        }
    }

    /// The path to append to the provider's `base_url`. An OpenAI base URL ends
    /// in `/v1`, the others do not.
    pub fn upstream_path(self, model: &str, stream: bool) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            ApiOperation::ChatCompletions => "/chat/completions",
            ApiOperation::Completions => "/completions",
            ApiOperation::Embeddings => "/embeddings",
            ApiOperation::Responses => "/responses",
            ApiOperation::Messages => "/v1/messages",
            ApiOperation::CountTokens => "/v1/messages/count_tokens",
            ApiOperation::Moderations => "/moderations",
            ApiOperation::Decisions => "/decisions",
            ApiOperation::ImageGenerations => "/images/generations",
            ApiOperation::ImageEdits => "/images/edits",
            ApiOperation::ImageVariations => "/images/variations",
            ApiOperation::Speech => "/audio/speech",
            ApiOperation::Transcriptions => "/audio/transcriptions",
            ApiOperation::Translations => "/audio/translations",
            ApiOperation::Rerank => openai::RERANK,
            ApiOperation::InputTokens => "/responses/input_tokens",
            ApiOperation::Compact => "/responses/compact",
            ApiOperation::Realtime => "/realtime",
            // These endpoints have no fixed path, so the caller builds it.
            ApiOperation::StoredObjects
            | ApiOperation::Files
            | ApiOperation::Batches
            | ApiOperation::MessageBatches
            | ApiOperation::Mcp => "",
            ApiOperation::GenerateContent
            | ApiOperation::CountContentTokens
            | ApiOperation::EmbedContent
            | ApiOperation::BatchEmbedContents => return gemini::path(self, model, stream).into(),
            ApiOperation::Converse => return bedrock::path(model, stream).into(),
        })
    }
}

/// The protocol in which a client reads error bodies and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientProtocol {
    /// `{"error": {"message", "type", "param", "code"}}`
    OpenAi,
    /// `{"type": "error", "error": {"type", "message"}, "request_id"}`
    Anthropic,
    /// `{"error": {"code", "message", "status"}}`
    Gemini,
}

/// Percent-encodes a name as one path segment. Only RFC 3986's unreserved characters stay.
pub fn percent_encoded(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(name, RESERVED).collect()
}

/// The parts of an error for a client, before they are written in the client's protocol.
#[derive(Debug)]
pub struct ErrorBody<'a> {
    pub status: u16,
    pub message: &'a str,
    pub kind: &'a str,
    /// The field of the request body that has caused the error.
    pub param: Option<&'a str>,
    pub code: Option<&'a str>,
    pub request_id: &'a str,
}

/// The units for which the protocols define rate limit headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitUnit {
    Requests,
    Tokens,
}

/// The state of one limit, as rate limit headers report it.
#[derive(Clone, Copy, Debug)]
pub struct LimitLevel {
    pub limit: u64,
    pub remaining: u64,
    pub resets_at: Timestamp,
    pub now: Timestamp,
}

/// The next `sequence_number` of a Responses stream, and the response's id if known.
pub(crate) type StreamPosition<'a> = (u64, Option<&'a str>);

impl ClientProtocol {
    /// Returns the status, type and code of an error.
    pub fn error(self, reason: ErrorReason) -> (u16, &'static str, Option<&'static str>) {
        match self {
            ClientProtocol::OpenAi => openai::error(reason),
            ClientProtocol::Anthropic => {
                let (status, kind) = anthropic::error(reason);
                (status, kind, None)
            }
            ClientProtocol::Gemini => {
                let (status, kind) = gemini::error(reason);
                (status, kind, None)
            }
        }
    }

    pub fn error_body(self, error: &ErrorBody<'_>) -> Value {
        match self {
            ClientProtocol::OpenAi => openai::error_body(error),
            ClientProtocol::Anthropic => anthropic::error_body(error),
            ClientProtocol::Gemini => gemini::error_body(error),
        }
    }

    pub fn limit_headers(self, unit: LimitUnit, level: LimitLevel) -> [(HeaderName, String); 3] {
        let [limit, remaining, reset] = self.limit_header_names(unit);
        // Anthropic states a time, and OpenAI a duration (`6m0s`).
        let resets = match self {
            ClientProtocol::Anthropic => level.resets_at.to_rfc3339(),
            _ => openai::duration(level.resets_at.since(level.now)),
        };
        [
            (limit, level.limit.to_string()),
            (remaining, level.remaining.to_string()),
            (reset, resets),
        ]
    }

    fn limit_header_names(self, unit: LimitUnit) -> [HeaderName; 3] {
        match (self, unit) {
            (ClientProtocol::Anthropic, LimitUnit::Requests) => anthropic::REQUEST_LIMIT_HEADERS,
            (ClientProtocol::Anthropic, LimitUnit::Tokens) => anthropic::TOKEN_LIMIT_HEADERS,
            (_, LimitUnit::Requests) => openai::REQUEST_LIMIT_HEADERS,
            (_, LimitUnit::Tokens) => openai::TOKEN_LIMIT_HEADERS,
        }
    }

    /// Returns an entry of `GET /v1/models`.
    pub fn model(self, model: &VisibleModel, now: Timestamp) -> Value {
        match self {
            ClientProtocol::OpenAi => openai::model(model),
            ClientProtocol::Anthropic => anthropic::model(model, now),
            ClientProtocol::Gemini => gemini::model(model),
        }
    }

    /// Returns false for OpenAI, whose SDKs treat the first page of models as the whole list.
    pub fn pages_models(self) -> bool {
        self != ClientProtocol::OpenAi
    }

    /// Returns a page of `GET /v1/models`.
    pub fn model_list(self, page: &[VisibleModel], has_more: bool, now: Timestamp) -> Value {
        let entries: Vec<Value> = page.iter().map(|model| self.model(model, now)).collect();
        let [first, last] = [page.first(), page.last()].map(|it| it.map(|model| &model.name));
        if self == ClientProtocol::Gemini {
            return json!({"models": entries, "nextPageToken": last.filter(|_| has_more)});
        }
        let mut list =
            json!({"data": entries, "has_more": has_more, "first_id": first, "last_id": last});
        if self == ClientProtocol::OpenAi {
            list["object"] = json!("list");
        }
        list
    }
}

/// Returns the header that carries a provider's credential.
pub fn credential(
    dialect: Dialect,
    credential: &str,
) -> Result<(HeaderName, HeaderValue), InvalidHeaderValue> {
    let name = match dialect {
        Dialect::Anthropic => "x-api-key",
        Dialect::Gemini => "x-goog-api-key",
        // Bedrock's API keys are bearer tokens.
        Dialect::OpenAi | Dialect::Bedrock => {
            let bearer = format!("Bearer {credential}");
            return Ok((AUTHORIZATION, HeaderValue::from_str(&bearer)?));
        }
    };
    Ok((
        HeaderName::from_static(name),
        HeaderValue::from_str(credential)?,
    ))
}

/// Returns the path prefix of a provider's endpoints, and a second one if it is unclear whether it has `/v1`.
pub fn base_paths(
    dialect: Dialect,
    path: &str,
    endpoint: Option<&str>,
) -> (String, Option<String>) {
    match dialect {
        Dialect::OpenAi => openai::base_paths(path, endpoint),
        Dialect::Anthropic => (anthropic::base_path(path, endpoint), None),
        Dialect::Gemini => (gemini::base_path(path), None),
        Dialect::Bedrock => (path.to_owned(), None),
    }
}

/// Returns the name under which a service tier is priced; `None` for the standard price.
pub(crate) fn service_tier(dialect: Dialect, word: &str) -> Option<&str> {
    match dialect {
        Dialect::OpenAi => Some(openai::service_tier(word)),
        Dialect::Anthropic => anthropic::service_tier(word),
        Dialect::Gemini | Dialect::Bedrock => {
            Some(word).filter(|word| !matches!(*word, "standard" | "unspecified"))
        }
    }
}

/// Returns the events that end an interrupted stream, so that the official SDKs raise an error. For a
/// Responses stream, `position` gives the events their sequence number and response id.
pub fn stream_error(
    endpoint: ApiOperation,
    request_id: &str,
    why: &str,
    position: Option<StreamPosition<'_>>,
) -> String {
    let message = format!("the response stream was interrupted: {why}");
    match endpoint {
        ApiOperation::Messages | ApiOperation::CountTokens => {
            anthropic::stream_error(request_id, &message)
        }
        ApiOperation::Responses => {
            openai::responses_stream_error(request_id, &message, position.unwrap_or_default())
        }
        ApiOperation::GenerateContent => gemini::stream_error(&message),
        _ => openai::stream_error(&message),
    }
}

/// Returns the event that ends a stream with the body of an error response. Unlike an interruption,
/// it keeps the type and code, by which clients decide whether to retry.
pub fn stream_refusal(
    endpoint: ApiOperation,
    body: &[u8],
    position: Option<StreamPosition<'_>>,
) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    match endpoint {
        ApiOperation::Messages => format!("event: error\ndata: {body}\n\n"),
        ApiOperation::Responses => {
            openai::responses_error_event(&body["error"], position.unwrap_or_default().0)
        }
        _ => format!("data: {body}\n\n"),
    }
}

/// Returns the text that must follow an error in `events` so that the official SDKs raise it. The text is
/// empty if the SDKs raise the error anyway. Returns `None` if the events have no error.
pub fn error_trailer(
    endpoint: ApiOperation,
    events: &[u8],
    position: Option<StreamPosition<'_>>,
) -> Option<String> {
    let trailer = |data: &[u8]| {
        let [error, response] = json_view::Json(data).pick(["error", "response"]);
        let is_failure = matches!(
            json_view::Json(data).at("type").word(),
            "error" | "response.failed"
        );
        match endpoint {
            // The JavaScript SDK skips an event with an error. It raises for JSON outside of an
            // event, which is how Google's own servers end a stream that fails.
            ApiOperation::GenerateContent if error.is_set() => Some(lossy_text(data).into_owned()),
            _ if error.is_set() => Some(String::new()),
            // OpenAI's SDKs raise only for an event with the member `error`.
            ApiOperation::Responses if is_failure => {
                let nested = Some(response.at("error")).filter(|it| it.is_set());
                let error: Value = serde_json::from_slice(nested.map_or(data, |it| it.0)).ok()?;
                let error = json!({"code": error["code"], "message": error["message"]});
                let number = position.unwrap_or_default().0;
                Some(openai::responses_error_event(&error, number))
            }
            _ => None,
        }
    };
    meter::Events::new(events, false)
        .filter_map(|event| trailer(&event.data))
        .last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_listed_in_the_order_of_their_declaration() {
        for (index, endpoint) in ApiOperation::ALL.into_iter().enumerate() {
            assert_eq!(endpoint as usize, index, "{endpoint:?}");
        }
    }

    #[test]
    fn an_error_that_sdks_would_skip_gets_a_trailer() {
        use ApiOperation::{GenerateContent, Responses};
        let failed = r#"{"type":"response.failed","response":{"error":{"code":"busy"}}}"#;
        for (endpoint, data, trailer) in [
            (GenerateContent, r#"{"error":{}}"#, Some(r#"{"error":{}}"#)),
            (GenerateContent, r#"{"candidates":[]}"#, None),
            (Responses, failed, Some(r#""error":{"code":"busy""#)),
            (Responses, r#"{"type":"error","code":"busy"}"#, Some("busy")),
            (Responses, r#"{"type":"error","error":{}}"#, Some("")),
        ] {
            let found = error_trailer(endpoint, format!("data: {data}\n\n").as_bytes(), None);
            let has = |(found, part): (&String, &str)| {
                found.contains(part) && found.is_empty() == part.is_empty()
            };
            assert_eq!(
                found.as_ref().zip(trailer).is_some_and(has),
                found.is_some(),
                "{data}"
            );
            assert_eq!(found.is_some(), trailer.is_some(), "{data}");
        }
    }

    #[test]
    fn each_protocol_has_its_own() {
        for (endpoint, start, word) in [
            (
                ApiOperation::ChatCompletions,
                "data: {\"error\":",
                "server_error",
            ),
            (
                ApiOperation::Completions,
                "data: {\"error\":",
                "upstream_stream_lost",
            ),
            (ApiOperation::Messages, "event: error\ndata: {", "api_error"),
            (
                ApiOperation::Responses,
                "event: response.failed\ndata: {",
                "\"failed\"",
            ),
        ] {
            let event = stream_error(endpoint, "r1", "why", None);
            let text = event.as_str();
            assert!(text.starts_with(start) && text.contains(word), "{text}");
            assert!(text.ends_with("\n\n") && !text.contains("[DONE]"));
        }
    }

    #[test]
    fn a_responses_stream_goes_on_with_its_numbers_and_id() {
        for (position, number, id) in [
            (None, 0, "resp_r1"),
            (Some((7, None)), 7, "resp_r1"),
            (Some((8, Some("resp_own"))), 8, "resp_own"),
        ] {
            let events = stream_error(ApiOperation::Responses, "r1", "why", position);
            let text = events.as_str();
            let data = text.lines().filter_map(|line| line.strip_prefix("data: "));
            let data: Vec<serde_json::Value> = data
                .map(|data| serde_json::from_str(data).unwrap())
                .collect();
            let [failed, error] = &data[..] else {
                panic!("two events: {text}");
            };
            assert_eq!(failed["sequence_number"], number);
            assert_eq!(failed["response"]["id"], id);
            assert_eq!(error["sequence_number"], number + 1);
            assert_eq!(error["error"]["code"], "upstream_stream_lost");
        }
    }
}
