//! Errors, entity tags and streamed responses of the admin port.

use std::convert::Infallible;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, StreamExt};
use gateway_entities::PointerProblem;
use http::{HeaderName, HeaderValue, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest, Sha256};

/// An error response: `{"error": {"type", "message"}}`. Its texts never contain
/// headers that the caller sent.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    kind: &'static str,
    message: String,
    header: Option<Box<(HeaderName, HeaderValue)>>,
    problems: Vec<PointerProblem>,
}

/// The body of an error response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Refusal")]
pub(crate) struct ApiErrorResponse {
    error: ApiErrorDetail,
    /// Problems of the body.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    problems: Vec<ApiFieldProblem>,
}

/// The type and the message of an error.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "RefusalReason")]
pub(crate) struct ApiErrorDetail {
    /// A stable error code, for programs.
    #[serde(rename = "type")]
    kind: &'static str,
    /// A description; contains no secret.
    message: String,
}

impl ApiErrorDetail {
    pub(crate) fn new(kind: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        ApiErrorDetail { kind, message }
    }
}

/// A problem of a field in the body.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
struct ApiFieldProblem {
    /// JSON Pointer of the field (RFC 6901); empty for the whole body.
    pointer: String,
    /// What is wrong and how to fix it; contains no secret.
    message: String,
    /// The required field that the object at `pointer` lacks, if that is the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<String>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, kind: &'static str, message: impl Into<String>) -> Self {
        ApiError {
            status,
            kind,
            message: message.into(),
            header: None,
            problems: Vec::new(),
        }
    }

    /// Creates the error for a request body with invalid fields.
    pub(crate) fn invalid_body(problems: Vec<PointerProblem>) -> Self {
        let message = match problems.as_slice() {
            [only] if only.pointer.is_empty() => only.message.clone(),
            [only] => format!("{}: {}", only.pointer, only.message),
            many => format!("the body has {} problems; see `problems`", many.len()),
        };
        Self::invalid(message).with_problems(problems)
    }

    pub(crate) fn with_problems(self, problems: Vec<PointerProblem>) -> Self {
        ApiError { problems, ..self }
    }

    pub(crate) fn into_message(self) -> String {
        self.message
    }

    /// Returns true if this error refuses a caller who has sent too many wrong tokens.
    pub(crate) fn is_throttled(&self) -> bool {
        self.status == StatusCode::TOO_MANY_REQUESTS
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Self::new(status, "store_unavailable", reason)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid_request", message)
    }

    pub(crate) fn conflict(kind: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, kind, message)
    }

    pub(crate) fn method_not_allowed() -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method_not_allowed",
            "this path does not support this method",
        )
    }

    pub(crate) fn internal() -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "internal error; see the log of this node",
        )
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.header = Some(Box::new((name, value)));
        self
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let problems = self.problems.into_iter().map(|problem| ApiFieldProblem {
            pointer: problem.pointer,
            message: problem.message,
            missing: problem.missing,
        });
        let body = ApiErrorResponse {
            error: ApiErrorDetail::new(self.kind, self.message),
            problems: problems.collect(),
        };
        let mut response = (self.status, Json(body)).into_response();
        if let Some((name, value)) = self.header.map(|header| *header) {
            response.headers_mut().insert(name, value);
        }
        response
    }
}

impl From<gateway_config::NoMemory> for ApiError {
    fn from(error: gateway_config::NoMemory) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no_memory",
            error.to_string(),
        )
    }
}

/// A strong entity tag of `value`, quotes included.
pub(crate) fn entity_tag(value: &impl Serialize) -> HeaderValue {
    let digest = Sha256::digest(serde_json::to_vec(value).unwrap_or_default());
    let tag = format!("\"{}\"", hex::encode(&digest[..16]));
    HeaderValue::from_str(&tag).unwrap_or(HeaderValue::from_static("\"\""))
}

/// Returns true if `If-None-Match` has `tag` or `*`.
pub(crate) fn is_unchanged(headers: &http::HeaderMap, tag: &HeaderValue) -> bool {
    let (Ok(tag), Some(Ok(known))) = (
        tag.to_str(),
        headers.get(header::IF_NONE_MATCH).map(HeaderValue::to_str),
    ) else {
        return false;
    };
    known
        .split(',')
        .map(|one| one.trim().trim_start_matches("W/"))
        .any(|one| one == tag || one == "*")
}

/// A response that streams lines of JSON. Each item ends with its line break.
pub(crate) fn json_lines<L: Into<Bytes> + 'static>(
    lines: impl Stream<Item = L> + Send + 'static,
) -> Response {
    let body = Body::from_stream(lines.map(Ok::<L, Infallible>));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}
