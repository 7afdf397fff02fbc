//! `POST /api/virtual-keys/{name}/chat`: a request through the whole data plane, without the key's value.
//!
//! The body is built here from plain text, so the caller cannot reach the key's stored objects.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use http::{HeaderMap, Request, header};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::AdminContext;
use crate::input::{PathName, parse, unknown};
use crate::response::ApiError;
use crate::scope::AccessScope;

/// The only headers of the caller that the request gets.
const CORRELATION_HEADERS: [&str; 3] = ["x-request-id", "traceparent", "tracestate"];

/// A message for a model.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChatRequest {
    model: String,
    message: String,
    /// Instructions before the message.
    #[serde(default)]
    system: String,
    max_tokens: u32,
}

pub(crate) async fn chat(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    PathName(name): PathName,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let key = shared.state.live.load().policy.seen_key(&name);
    let key = key.filter(|key| scope.has_key(key)).ok_or_else(unknown)?;
    let ChatRequest {
        model,
        message,
        system,
        max_tokens,
    } = parse(&body)?;
    let messages = [("system", system), ("user", message)]
        .into_iter()
        .filter(|(_, text)| !text.is_empty());
    let messages: Vec<_> = messages
        .map(|(role, text)| json!({"role": role, "content": text}))
        .collect();
    let body = json!({"model": model, "messages": messages, "max_completion_tokens": max_tokens, "stream": true});
    let mut request = Request::post("/v1/chat/completions")
        .header(header::CONTENT_TYPE, "application/json")
        .header(gateway_telemetry::tags::HEADER, "source=playground")
        .body(body.to_string())
        .map_err(|_| ApiError::internal())?;
    for name in CORRELATION_HEADERS {
        if let Some(value) = headers.get(name) {
            request.headers_mut().insert(name, value.clone());
        }
    }

    let services = shared
        .state
        .services
        .clone()
        .ok_or_else(|| ApiError::unavailable("this node has no data plane"))?;
    let response = gateway_proxy::send_on_behalf_of(&services, key.hash, request)
        .await
        .map_err(|_| ApiError::internal())?;
    Ok(response.map(Body::new))
}
