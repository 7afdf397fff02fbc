//! One connection to an MCP server, and the requests on it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gateway_net::upstream::SendError;
use parking_lot::Mutex;
use rmcp::model::{
    CallToolResponse, CallToolResult, ClientConfig, ClientRequest, CompleteResult, ErrorCode,
    GetPromptResponse, Implementation, PingRequest, ProtocolVersion, ReadResourceResponse,
    ServerPeerInfo, ServerResult,
};
use rmcp::service::{
    ClientInitializeError, NotificationContext, RunningService, serve_client_with_lifecycle,
};
use rmcp::transport::streamable_http_client::{
    StreamableHttpClientTransportConfig, StreamableHttpError,
};
use rmcp::transport::{DynamicTransportError, IntoTransport, StreamableHttpClientTransport};
use rmcp::{
    ClientCacheConfig, ClientHandler, ClientLifecycleMode, ErrorData, Peer, RoleClient,
    ServiceError,
};
use serde::Serialize;
use tokio::sync::Notify;

use crate::config::{McpConnection, McpServerConfig};
use crate::error::McpError;
use crate::http::{HttpClient, HttpError};
use crate::progress::{Progress, ProgressTransport};
use crate::secrets::ServerSecrets;
use crate::sse::{SseError, SseTransport};
use crate::stdio::{self, Program};
use crate::streamable::{ResumePolicy, StreamableClient};

/// The versions that Tyr speaks, the preferred one first.
const MODERN: [ProtocolVersion; 1] = [ProtocolVersion::V_2026_07_28];
const LEGACY: ProtocolVersion = ProtocolVersion::V_2025_11_25;

/// How long a program may take to start. `npx` may have to install the server first.
const START_TIME: Duration = Duration::from_secs(120);

/// Most requests of one caller at a time.
const REQUESTS_MAX: usize = 256;

/// A connection is replaced after so many failures in a row for which [`may_lack_session`] holds.
const FAILURES_MAX: usize = 3;

/// The largest message, if `max_result` is not larger. Lists arrive in messages, too.
const MESSAGE_MAX: usize = 4 * 1024 * 1024;
/// What a message has besides the result.
const ENVELOPE: usize = 64 * 1024;

/// What a connection reports to others.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerSignals {
    /// How the next connection begins.
    pub(crate) handshake: Arc<Mutex<Handshake>>,
    /// Notified when one of the lists has changed.
    pub(crate) lists_changed: Arc<Notify>,
}

/// How a connection agrees on the protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Handshake {
    /// That of the current version and, after a refusal or ten seconds of silence, the earlier one.
    #[default]
    Either,
    /// Only the earlier one. Some servers never answer the other.
    Legacy,
    /// Only the current one. A program that starts slowly receives both, and refuses the second.
    Modern,
}

impl Handshake {
    /// Returns the handshake to try after this one has failed.
    fn after(self, error: &ClientInitializeError) -> Self {
        use ClientInitializeError::{ConnectionClosed, JsonRpcError, NoCompatibleProtocolVersion};
        match (self, error) {
            // Some earlier servers answer the current handshake in a way that the SDK takes for the end.
            (Self::Either, NoCompatibleProtocolVersion { .. } | ConnectionClosed(_)) => {
                Self::Legacy
            }
            (Self::Either, JsonRpcError(_)) => Self::Modern,
            // A server may speak another version after an update.
            _ => Self::Either,
        }
    }
}

/// A connection that is ready for requests. Dropping it closes it.
pub(crate) struct Connection {
    service: RunningService<RoleClient, Listener>,
    secrets: ServerSecrets,
    pub(crate) progress: Progress,
    /// Counts towards [`FAILURES_MAX`].
    failures: AtomicUsize,
    /// Dropped after the connection, so that the process sees its input close first.
    _program: Option<Program>,
}

/// Receives what a server sends on its own.
#[derive(Debug)]
struct Listener(Arc<Notify>);

impl Connection {
    /// Connects to a server. Must be called in a runtime, on which the connection then runs.
    pub(crate) async fn open(
        config: &McpServerConfig,
        http: Option<HttpClient>,
        signals: &ServerSignals,
    ) -> Result<Self, McpError> {
        let time = match config.connection {
            McpConnection::Http { .. } => config.timeout,
            McpConnection::Stdio(_) => START_TIME,
        };
        let is_http = http.is_some();
        let issued = http.as_ref().and_then(HttpClient::credential);
        let secrets = ServerSecrets::new(&config.connection, issued);
        let connect = async {
            let first = Self::connect(config, http.clone(), signals).await;
            let next = *signals.handshake.lock();
            let tries_again = next == Handshake::Modern || is_http && next == Handshake::Legacy;
            match first {
                Err(_) if tries_again => Self::connect(config, http, signals).await,
                first => first,
            }
        };
        let opened = tokio::time::timeout(time, connect);
        let opened = opened.await.map_err(|_| McpError::TimedOut(time))?;
        let mut connection = opened.map_err(|error| secrets.mask_error(error))?;
        connection.secrets = secrets;
        // Lists are kept here, and what one caller reads is no other's.
        let cache = ClientCacheConfig::disabled();
        connection.peer().set_response_cache_config(cache).await;
        Ok(connection)
    }

    async fn connect(
        config: &McpServerConfig,
        http: Option<HttpClient>,
        signals: &ServerSignals,
    ) -> Result<Self, McpError> {
        let max_message = MESSAGE_MAX.max(config.max_result.saturating_add(ENVELOPE));
        let unavailable =
            |error: &dyn std::error::Error| McpError::Unavailable(error.to_string().into());
        match (&config.connection, http.map(HttpClient::without_cookies)) {
            (McpConnection::Stdio(command), _) => {
                let started = stdio::start(&config.name, command, max_message);
                let (transport, program) = started.map_err(|error: io::Error| {
                    let program = command.program.display();
                    McpError::Unavailable(format!("cannot start {program}: {error}").into())
                })?;
                Self::serve(transport, signals, Some(program)).await
            }
            (McpConnection::Http { is_sse: true, .. }, Some(http)) => {
                // There was no other version at that time.
                *signals.handshake.lock() = Handshake::Legacy;
                let opened = SseTransport::open(http, max_message).await;
                let transport = opened.map_err(|error| unavailable(&error))?;
                Self::serve(transport, signals, None).await
            }
            (McpConnection::Http { url, .. }, Some(http)) => {
                let mut settings = StreamableHttpClientTransportConfig::with_uri(url.to_string());
                settings.max_sse_event_size = max_message;
                settings.max_json_response_size = max_message;
                settings.max_concurrent_requests = REQUESTS_MAX;
                settings.retry_config = Arc::new(ResumePolicy);
                let client = StreamableClient::new(http);
                let transport = StreamableHttpClientTransport::with_client(client, settings);
                Self::serve(transport, signals, None).await
            }
            (McpConnection::Http { .. }, None) => {
                Err(McpError::Unavailable("its settings are not valid".into()))
            }
        }
    }

    async fn serve<T, E, A>(
        transport: T,
        signals: &ServerSignals,
        program: Option<Program>,
    ) -> Result<Self, McpError>
    where
        T: IntoTransport<RoleClient, E, A>,
        E: std::error::Error + Send + Sync + 'static,
    {
        let handshake = *signals.handshake.lock();
        let lifecycle = match handshake {
            Handshake::Legacy => ClientLifecycleMode::Initialize,
            Handshake::Modern => ClientLifecycleMode::Discover {
                preferred_versions: MODERN.to_vec(),
            },
            Handshake::Either => ClientLifecycleMode::Auto {
                preferred_versions: MODERN.to_vec(),
                legacy_version: Some(LEGACY),
            },
        };
        let listener = Listener(Arc::clone(&signals.lists_changed));
        let (transport, progress) = ProgressTransport::new(transport.into_transport());
        let service = serve_client_with_lifecycle(listener, transport, lifecycle).await;
        let service = service.map_err(|error| {
            *signals.handshake.lock() = handshake.after(&error);
            not_connected(&error)
        })?;
        let connection = Connection {
            service,
            secrets: ServerSecrets::default(),
            progress,
            failures: AtomicUsize::new(0),
            _program: program,
        };
        *signals.handshake.lock() = if connection.is_legacy() {
            Handshake::Legacy
        } else {
            handshake
        };
        Ok(connection)
    }

    pub(crate) fn peer(&self) -> &Peer<RoleClient> {
        self.service.peer()
    }

    pub(crate) fn secrets(&self) -> &ServerSecrets {
        &self.secrets
    }

    /// What the server says of itself.
    pub(crate) fn server(&self) -> Option<Arc<ServerPeerInfo>> {
        self.peer().peer_info()
    }

    /// Returns true for the versions before 2026-07-28.
    pub(crate) fn is_legacy(&self) -> bool {
        let server = self.server();
        server.is_none_or(|server| server.protocol_version.has_initialize())
    }

    /// Returns true once no request can succeed any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.service.is_closed() || self.peer().is_transport_closed()
    }

    /// Returns true if a new connection is more likely to work.
    pub(crate) fn needs_replacement(&self) -> bool {
        self.is_closed() || self.failures.load(Ordering::Relaxed) >= FAILURES_MAX
    }

    /// Waits for the response to a request.
    pub(crate) async fn request<T>(
        &self,
        time: Duration,
        response: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, McpError> {
        let response = tokio::time::timeout(time, response).await;
        let response = response.map_err(|_| McpError::TimedOut(time))?;
        if response.as_ref().is_err_and(may_lack_session) {
            self.failures.fetch_add(1, Ordering::Relaxed);
        } else if !matches!(response, Err(ServiceError::Timeout { .. })) {
            self.failures.store(0, Ordering::Relaxed);
        }
        response.map_err(|error| self.secrets.mask_error(no_response(error)))
    }

    /// Returns an error if the server does not respond.
    pub(crate) async fn ping(&self, time: Duration) -> Result<(), McpError> {
        let answered = if self.is_legacy() {
            let ping = ClientRequest::PingRequest(PingRequest::default());
            let sent = self.peer().send_request(ping);
            self.request(time, sent).await.map(drop)
        } else {
            let sent = self.peer().discover(Default::default());
            self.request(time, sent).await.map(drop)
        };
        match answered {
            // It responds, and lacks this method.
            Err(McpError::Refused(_) | McpError::Invalid(_)) => Ok(()),
            answered => answered,
        }
    }
}

impl ClientHandler for Listener {
    fn get_info(&self) -> ClientConfig {
        let client = Implementation::new("tyr", env!("CARGO_PKG_VERSION"));
        ClientConfig::new(Default::default(), client).with_protocol_version(LEGACY)
    }

    async fn on_tool_list_changed(&self, _: NotificationContext<RoleClient>) {
        self.0.notify_one();
    }

    async fn on_resource_list_changed(&self, _: NotificationContext<RoleClient>) {
        self.0.notify_one();
    }

    async fn on_prompt_list_changed(&self, _: NotificationContext<RoleClient>) {
        self.0.notify_one();
    }
}

/// Why a server was not connected.
fn not_connected(error: &ClientInitializeError) -> McpError {
    if error.is_authorization_required() || error.auth_challenge().is_some() {
        let challenge = error.auth_challenge().filter(|text| !text.is_empty());
        let challenge = challenge.map(Arc::from);
        return McpError::Unauthorized { challenge };
    }
    let text = match error {
        ClientInitializeError::LegacyFallbackFailed { fallback, .. } => {
            return not_connected(fallback);
        }
        ClientInitializeError::TransportError { error, .. } => cause(error),
        ClientInitializeError::ConnectionClosed(_) => "it closed the connection".to_owned(),
        ClientInitializeError::JsonRpcError(error) => {
            format!("it refused to connect: {}", error.message)
        }
        ClientInitializeError::NoCompatibleProtocolVersion { .. } => {
            "it supports no protocol version that Tyr supports".to_owned()
        }
        _ => "its response to the handshake is not valid MCP".to_owned(),
    };
    McpError::Unavailable(text.into())
}

/// Why a transport failed.
fn cause(error: &DynamicTransportError) -> String {
    match error.error.downcast_ref() {
        Some(StreamableHttpError::<HttpError>::Client(error)) => error.to_string(),
        _ => error.error.to_string(),
    }
}

/// Returns true if the server may have the request that failed.
fn has_received(error: &DynamicTransportError) -> bool {
    let sent = match error.error.downcast_ref() {
        Some(StreamableHttpError::<HttpError>::Client(HttpError::Send(sent))) => sent,
        _ => return false,
    };
    matches!(sent, SendError::Closed(_) | SendError::Protocol(_))
}

/// Returns true if a request may have failed because its session, or the server behind its cookie, is
/// gone. A server that only refuses this request still has the session, with the caller's state.
fn may_lack_session(error: &ServiceError) -> bool {
    let ServiceError::TransportSend(error) = error else {
        return false;
    };
    let status = match (error.error.downcast_ref(), error.error.downcast_ref()) {
        (Some(StreamableHttpError::Client(HttpError::Status(status))), _)
        | (_, Some(SseError::Http(HttpError::Status(status)))) => status.as_u16(),
        (Some(StreamableHttpError::HttpStatus(error)), _) => error.status,
        _ => return true,
    };
    !matches!(status, 403 | 413 | 429)
}

/// Why a request has no result.
pub(crate) fn no_response(error: ServiceError) -> McpError {
    if error.is_authorization_required() || error.auth_challenge().is_some() {
        let challenge = error.auth_challenge().filter(|text| !text.is_empty());
        let challenge = challenge.map(Arc::from);
        return McpError::Unauthorized { challenge };
    }
    match error {
        ServiceError::McpError(error) if error.code == crate::error::TOO_LARGE => {
            McpError::TooLarge
        }
        ServiceError::ResponseTooLarge { .. } => McpError::TooLarge,
        ServiceError::McpError(error) => McpError::Refused(error),
        ServiceError::TransportSend(error) if has_received(&error) => McpError::Closed,
        ServiceError::TransportSend(error) => McpError::Unavailable(cause(&error).into()),
        ServiceError::TransportClosed | ServiceError::Cancelled { .. } => McpError::Closed,
        ServiceError::Timeout { timeout } => McpError::TimedOut(timeout),
        ServiceError::ResponseDecode { method, path, .. } => McpError::Invalid(
            format!("the result of {method} has a wrong value at '{path}'").into(),
        ),
        _ => McpError::Invalid("it is not a result of this method".into()),
    }
}

/// Returns true if a value has at most `max` bytes as JSON.
pub(crate) fn fits(value: &impl Serialize, max: usize) -> bool {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let left = self.0.checked_sub(bytes.len());
            self.0 = left.ok_or(io::ErrorKind::FileTooLarge)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    serde_json::to_writer(Counter(max), value).is_ok()
}

/// A result that a caller gets.
pub(crate) trait CallResponse: Sized {
    /// Returns `None` for the result of another method.
    fn of(result: ServerResult) -> Option<Self>;

    /// Returns true if it has at most `max` bytes.
    fn fits(&self, max: usize) -> bool;

    /// Removes the secrets from a result that reports a failure.
    fn masked(self, _: &ServerSecrets) -> Result<Self, McpError> {
        Ok(self)
    }
}

// Questions of a server to the caller are limited like all messages.
impl CallResponse for CallToolResponse {
    fn of(result: ServerResult) -> Option<Self> {
        let has_only_meta = |result: &serde_json::Value| {
            result
                .as_object()
                .is_some_and(|fields| fields.keys().all(|name| name == "_meta"))
        };
        match result {
            ServerResult::CallToolResult(result) => Some(Self::Complete(result)),
            ServerResult::InputRequiredResult(result) => Some(Self::InputRequired(result)),
            ServerResult::CustomResult(result) if !has_only_meta(&result.0) => None,
            // A tool without output may leave out `content`.
            ServerResult::CustomResult(_)
            | ServerResult::EmptyResult(_)
            | ServerResult::TaskAckResult(_) => Some(Self::Complete(CallToolResult::default())),
            _ => None,
        }
    }

    fn fits(&self, max: usize) -> bool {
        !matches!(self, CallToolResponse::Complete(result) if !fits(result, max))
    }

    fn masked(self, secrets: &ServerSecrets) -> Result<Self, McpError> {
        match self {
            CallToolResponse::Complete(result) if result.is_error == Some(true) => secrets
                .mask_message(&result)
                .map(CallToolResponse::Complete),
            other => Ok(other),
        }
    }
}

impl CallResponse for ReadResourceResponse {
    fn of(result: ServerResult) -> Option<Self> {
        match result {
            ServerResult::ReadResourceResult(result) => Some(Self::Complete(result)),
            ServerResult::InputRequiredResult(result) => Some(Self::InputRequired(result)),
            _ => None,
        }
    }

    fn fits(&self, max: usize) -> bool {
        !matches!(self, ReadResourceResponse::Complete(result) if !fits(result, max))
    }
}

impl CallResponse for GetPromptResponse {
    fn of(result: ServerResult) -> Option<Self> {
        match result {
            ServerResult::GetPromptResult(result) => Some(Self::Complete(result)),
            ServerResult::InputRequiredResult(result) => Some(Self::InputRequired(result)),
            _ => None,
        }
    }

    fn fits(&self, max: usize) -> bool {
        !matches!(self, GetPromptResponse::Complete(result) if !fits(result, max))
    }
}

impl CallResponse for CompleteResult {
    fn of(result: ServerResult) -> Option<Self> {
        match result {
            ServerResult::CompleteResult(result) => Some(result),
            _ => None,
        }
    }

    fn fits(&self, max: usize) -> bool {
        fits(self, max)
    }
}

/// Returns true if a server refuses a call because it does not know the tool or its arguments.
pub(crate) fn is_outdated(error: &ErrorData) -> bool {
    matches!(
        error.code,
        ErrorCode::INVALID_PARAMS | ErrorCode::METHOD_NOT_FOUND
    )
}
