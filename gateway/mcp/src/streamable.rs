//! Streamable HTTP: how `rmcp` sends messages with the HTTP client of the gateway.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use gateway_net::upstream::ResponseBody;
use gateway_protocol::to_unicode;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use rmcp::ErrorData;
use rmcp::model::{
    ClientJsonRpcMessage, ClientRequest, ErrorCode, RequestId, ServerJsonRpcMessage,
};
use rmcp::transport::common::client_side_sse::SseRetryPolicy;
use rmcp::transport::streamable_http_client::{
    AuthRequiredError, HttpStatusError, InsufficientScopeError, StreamableHttpClient,
    StreamableHttpError, StreamableHttpPostResponse, StreamableHttpResponseLimits,
};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::too_large;
use crate::events::{EventStream, events, is_too_large};
use crate::http::{HttpClient, HttpError};

const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
/// Shortest time between two attempts to open the stream of notifications. A server decides how
/// long a client waits, and could say not at all.
const STREAM_PAUSE: Duration = Duration::from_secs(1);

/// Most attempts in a row to resume an interrupted response, and the first pause. Its request fails
/// after the last one.
const RESUME_MAX: usize = 3;
const RESUME_PAUSE: Duration = Duration::from_millis(500);

/// When an interrupted stream is resumed.
#[derive(Debug)]
pub(crate) struct ResumePolicy;

impl SseRetryPolicy for ResumePolicy {
    fn retry(&self, failed: usize) -> Option<Duration> {
        (failed < RESUME_MAX).then(|| RESUME_PAUSE * (1 << failed))
    }
}

/// Sends the messages of one connection.
#[derive(Clone, Debug)]
pub(crate) struct StreamableClient {
    http: HttpClient,
    last_stream: Arc<Mutex<Option<Instant>>>,
}

type Failure = StreamableHttpError<HttpError>;

impl StreamableClient {
    pub(crate) fn new(http: HttpClient) -> Self {
        let last_stream = Arc::default();
        StreamableClient { http, last_stream }
    }

    async fn send(
        &self,
        method: Method,
        own: impl IntoIterator<Item = (HeaderName, Option<HeaderValue>)>,
        given: HashMap<HeaderName, HeaderValue>,
        body: Bytes,
    ) -> Result<Response<ResponseBody>, Failure> {
        let own = own
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));
        let headers: Vec<_> = given.into_iter().chain(own).collect();
        let sent = self
            .http
            .send(method, self.http.url(), &headers, body)
            .await;
        let response = sent.map_err(StreamableHttpError::Client)?;
        refusal(&response).map_or(Ok(response), Err)
    }
}

impl StreamableHttpClient for StreamableClient {
    type Error = HttpError;

    async fn post_message(
        &self,
        uri: Arc<str>,
        message: ClientJsonRpcMessage,
        session_id: Option<Arc<str>>,
        auth_header: Option<String>,
        headers: HashMap<HeaderName, HeaderValue>,
    ) -> Result<StreamableHttpPostResponse, Failure> {
        let limits = StreamableHttpResponseLimits::default();
        self.post_message_with_response_limits(
            uri,
            message,
            session_id,
            auth_header,
            headers,
            limits,
        )
        .await
    }

    async fn post_message_with_response_limits(
        &self,
        _uri: Arc<str>,
        message: ClientJsonRpcMessage,
        session_id: Option<Arc<str>>,
        _auth_header: Option<String>,
        headers: HashMap<HeaderName, HeaderValue>,
        limits: StreamableHttpResponseLimits,
    ) -> Result<StreamableHttpPostResponse, Failure> {
        let body = serde_json::to_vec(&message)?;
        let has_session = session_id.is_some();
        let own = [
            (header::CONTENT_TYPE, Some(HeaderValue::from_static(JSON))),
            (
                header::ACCEPT,
                Some(HeaderValue::from_static(
                    "application/json, text/event-stream",
                )),
            ),
            (
                SESSION_ID,
                session_id.and_then(|id| HeaderValue::from_str(&id).ok()),
            ),
        ];
        let response = self.send(Method::POST, own, headers, body.into()).await?;
        let status = response.status();
        if matches!(status, StatusCode::ACCEPTED | StatusCode::NO_CONTENT) {
            return Ok(StreamableHttpPostResponse::Accepted);
        }
        if status == StatusCode::NOT_FOUND && has_session {
            return Err(StreamableHttpError::SessionExpired);
        }
        let request = Request::of(&message);
        if !status.is_success() {
            return refused(response, request, has_session, limits).await;
        }
        let new_session = response.headers().get(SESSION_ID);
        let new_session = new_session
            .and_then(|id| id.to_str().ok())
            .map(str::to_owned);
        let is = |kind| is_content_type(&response, kind);
        match request {
            Some(request) if is(EVENTS) => {
                let max_event = limits.max_sse_event_size;
                let events = answering(events(response.into_body(), max_event), request.id);
                Ok(StreamableHttpPostResponse::Sse(events, new_session))
            }
            Some(request) if is(JSON) => {
                let message = match body_of(response, limits.max_json_response_size).await {
                    Some(body) => answer_to(request.id, &body),
                    None => Ok(ServerJsonRpcMessage::error(too_large(), Some(request.id))),
                };
                let message = message.map_err(StreamableHttpError::Client)?;
                Ok(StreamableHttpPostResponse::Json(message, new_session))
            }
            Some(_) => Err(StreamableHttpError::Client(HttpError::Invalid)),
            // Nobody waits for a response to a notification.
            None => Ok(StreamableHttpPostResponse::Accepted),
        }
    }

    async fn delete_session(
        &self,
        _uri: Arc<str>,
        session_id: Arc<str>,
        _auth_header: Option<String>,
        headers: HashMap<HeaderName, HeaderValue>,
    ) -> Result<(), Failure> {
        let own = [(SESSION_ID, HeaderValue::from_str(&session_id).ok())];
        let response = self
            .send(Method::DELETE, own, headers, Bytes::new())
            .await?;
        match response.status() {
            StatusCode::METHOD_NOT_ALLOWED => {
                Err(StreamableHttpError::ServerDoesNotSupportDeleteSession)
            }
            _ => Ok(()),
        }
    }

    async fn get_stream(
        &self,
        uri: Arc<str>,
        session_id: Option<Arc<str>>,
        last_event_id: Option<String>,
        auth_header: Option<String>,
        headers: HashMap<HeaderName, HeaderValue>,
    ) -> Result<EventStream, Failure> {
        let max = StreamableHttpResponseLimits::default().max_sse_event_size;
        self.get_stream_with_max_sse_event_size(
            uri,
            session_id,
            last_event_id,
            auth_header,
            headers,
            max,
        )
        .await
    }

    async fn get_stream_with_max_sse_event_size(
        &self,
        _uri: Arc<str>,
        session_id: Option<Arc<str>>,
        last_event_id: Option<String>,
        _auth_header: Option<String>,
        headers: HashMap<HeaderName, HeaderValue>,
        max_event: usize,
    ) -> Result<EventStream, Failure> {
        let mut last = self.last_stream.lock().await;
        if let Some(last) = *last {
            tokio::time::sleep_until(last + STREAM_PAUSE).await;
        }
        *last = Some(Instant::now());
        drop(last);
        let has_session = session_id.is_some();
        let own = [
            (header::ACCEPT, Some(HeaderValue::from_static(EVENTS))),
            (
                SESSION_ID,
                session_id.and_then(|id| HeaderValue::from_str(&id).ok()),
            ),
            (
                LAST_EVENT_ID,
                last_event_id.and_then(|id| HeaderValue::from_str(&id).ok()),
            ),
        ];
        let response = self.send(Method::GET, own, headers, Bytes::new()).await?;
        match response.status() {
            StatusCode::NOT_FOUND if has_session => Err(StreamableHttpError::SessionExpired),
            status if status.is_success() && is_content_type(&response, EVENTS) => {
                Ok(events(response.into_body(), max_event))
            }
            _ => Err(StreamableHttpError::ServerDoesNotSupportSse),
        }
    }
}

/// A message that is answered.
struct Request {
    id: RequestId,
    /// The first message to a server of unknown version.
    is_discovery: bool,
}

impl Request {
    fn of(message: &ClientJsonRpcMessage) -> Option<Self> {
        let ClientJsonRpcMessage::Request(request) = message else {
            return None;
        };
        Some(Request {
            id: request.id.clone(),
            is_discovery: matches!(request.request, ClientRequest::DiscoverRequest(_)),
        })
    }
}

/// The error for a server that wants other credentials.
fn refusal(response: &Response<ResponseBody>) -> Option<Failure> {
    let challenge = response.headers().get(header::WWW_AUTHENTICATE);
    let challenge = challenge.and_then(|it| it.to_str().ok()).map(str::to_owned);
    match (response.status(), challenge) {
        (StatusCode::UNAUTHORIZED, challenge) => {
            let error = AuthRequiredError::new(challenge.unwrap_or_default());
            Some(StreamableHttpError::AuthRequired(error))
        }
        (StatusCode::FORBIDDEN, Some(challenge)) => {
            let error = InsufficientScopeError::new(challenge, None);
            Some(StreamableHttpError::InsufficientScope(error))
        }
        _ => None,
    }
}

/// Reads the response to a request. Some servers leave the id out of their errors.
fn answer_to(id: RequestId, body: &[u8]) -> Result<ServerJsonRpcMessage, HttpError> {
    let mut message = serde_json::from_slice(body).map_err(|_| HttpError::Invalid)?;
    if let ServerJsonRpcMessage::Error(error) = &mut message {
        error.id.get_or_insert(id);
    }
    Ok(message)
}

/// Turns a response with an error status into what `rmcp` expects. Its text is not passed on,
/// because it may repeat the request.
async fn refused(
    response: Response<ResponseBody>,
    request: Option<Request>,
    has_session: bool,
    limits: StreamableHttpResponseLimits,
) -> Result<StreamableHttpPostResponse, Failure> {
    let status = response.status();
    let is_json = is_content_type(&response, JSON);
    let may_be_expired = has_session && status == StatusCode::BAD_REQUEST;
    let body = if is_json || may_be_expired {
        body_of(response, limits.max_json_response_size)
            .await
            .unwrap_or_default()
    } else {
        Vec::new()
    };
    let error = match serde_json::from_slice(&body) {
        Ok(ServerJsonRpcMessage::Error(found)) => Some(found.error),
        _ => None,
    };
    let text = String::from_utf8_lossy(&body);
    if may_be_expired && is_of_session(error.as_ref().map_or(&text, |it| &it.message)) {
        return Err(StreamableHttpError::SessionExpired);
    }
    // An older server does not know the first message. It may refuse it without its id, or fail.
    let has_failed = status == StatusCode::INTERNAL_SERVER_ERROR;
    let is_older = |request: &Request| {
        request.is_discovery && !has_session && (status.is_client_error() || has_failed)
    };
    let unknown = || ErrorData::new(ErrorCode::METHOD_NOT_FOUND, "not found", None);
    match (request, error) {
        (Some(request), error) if is_older(&request) => {
            let error = error.filter(|_| !has_failed).unwrap_or_else(unknown);
            let message = ServerJsonRpcMessage::error(error, Some(request.id));
            Ok(StreamableHttpPostResponse::Json(message, None))
        }
        (Some(request), Some(error)) => {
            let message = ServerJsonRpcMessage::error(error, Some(request.id));
            Ok(StreamableHttpPostResponse::Json(message, None))
        }
        _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => Err(
            StreamableHttpError::HttpStatus(HttpStatusError::new(status.as_u16(), None)),
        ),
        _ => Err(StreamableHttpError::Client(HttpError::Status(status))),
    }
}

/// Returns true if an error says that the server does not know the session, for example after a
/// restart. The protocol has status 404 for that, but many servers answer as to a missing session.
fn is_of_session(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    message.contains("session") || message.contains("not initialized")
}

/// The events of a response. If one is too large, the request gets an error instead.
fn answering(events: EventStream, id: RequestId) -> EventStream {
    let events = events.map(move |event| match event {
        Err(error) if is_too_large(&error) => {
            let response = ServerJsonRpcMessage::error(too_large(), Some(id.clone()));
            let data = serde_json::to_string(&response).unwrap_or_default();
            Ok(sse_stream::Sse::default().data(data))
        }
        event => event,
    });
    events.boxed()
}

/// Reads a body as Unicode; `None` if it is longer than `max` or incomplete.
async fn body_of(response: Response<ResponseBody>, max: usize) -> Option<Vec<u8>> {
    let body = Limited::new(response.into_body(), max).collect().await;
    Some(to_unicode(&body.ok()?.to_bytes()).into_owned())
}

fn is_content_type(response: &Response<ResponseBody>, wanted: &str) -> bool {
    let found = response.headers().get(header::CONTENT_TYPE);
    let found = found
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let kind = found.split(';').next().unwrap_or_default().trim();
    kind.eq_ignore_ascii_case(wanted)
}
