//! The outermost layer of the data port: connection limits, TLS, and validation
//! of request heads before the proxy parses them.
//!
//! - A connection beyond the limits is closed at once.
//! - A request head must arrive within one deadline and be valid. Otherwise the
//!   client receives an error in the format of its API, and the connection is
//!   closed.
//! - Idle connections are closed. A panic ends only its own connection.
//! - During shutdown, requests that have begun are finished.

mod connections;
mod head;
mod http2;
mod ports;
mod proxy_protocol;
mod refusal;
mod service;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod trusted;

use std::fmt;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
pub use connections::{ConnectionLimiter, ConnectionPermit, Exchange, TooManyConnections};
pub(crate) use head::PREFACE;
pub use head::{HeadError, HeadLimits, HeadStatus, HeadValidator, client_protocol};
use http2::FloodDetector;
use pingora_core::apps::{HttpPersistentSettings, HttpServerApp, ServerApp};
use pingora_core::listeners::tls::Acceptor;
use pingora_core::protocols::http::ServerSession;
use pingora_core::protocols::{ALPN, GetSocketDigest, Ssl, Stream};
use pingora_core::server::ShutdownWatch;
pub use ports::{DataPorts, PortError, TakeOverError, bind_shareable};
pub use service::{DataService, HandOverError, ListeningSockets};
use stream::GuardedStream;
pub use tls::{TlsError, TlsIdentity};
use tokio::time::{Instant, timeout};
pub use trusted::TrustedProxies;

use crate::clock::lazy_timeout;

/// Maximum size of a request head in bytes.
pub const HEAD_MAX: usize = 64 * 1024;
/// Maximum number of headers in a request.
pub const HEADERS_MAX: usize = 100;
/// Maximum length of path and query in bytes.
pub const URI_MAX: usize = 8 * 1024;

/// How long an idle connection stays open during shutdown. Its client may
/// already have sent a request.
pub(crate) const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Limits of client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeBounds {
    /// Maximum time to receive a request head, from its first byte. For the
    /// first head, the time starts when the connection opens, after the TLS
    /// handshake. The handshake has a timeout of the same length.
    pub header_timeout: Duration,
    /// Maximum time between two requests.
    pub idle_timeout: Duration,
    /// Maximum number of open connections.
    pub max_connections: usize,
    /// The same for one client: an IPv4 address or an IPv6 /64.
    pub max_connections_per_address: usize,
    /// Limits of a request head.
    pub head: HeadLimits,
    /// Maximum number of concurrent HTTP/2 streams on one connection.
    pub max_streams: u32,
}

impl Default for EdgeBounds {
    fn default() -> Self {
        EdgeBounds {
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            max_connections: 20_000,
            max_connections_per_address: 20_000,
            head: HeadLimits {
                max_head: HEAD_MAX,
                max_headers: HEADERS_MAX,
                max_uri: URI_MAX,
            },
            max_streams: 100,
        }
    }
}

/// Refusal reason: a connection from a trusted proxy has no PROXY header.
pub const NO_PROXY_HEADER: &str = "no_proxy_header";

/// Receives every refusal of the edge. Must not block.
pub trait EdgeObserver: Send + Sync {
    /// A connection or a request was refused; `reason` is a constant of
    /// `TooManyConnections::label`, `HeadError::label`, [`NO_PROXY_HEADER`], `"tls_handshake"` or
    /// `"http2_flood"`.
    fn refused(&self, reason: &'static str);
}

/// Ignores refusals.
impl EdgeObserver for () {
    fn refused(&self, _: &'static str) {}
}

/// An HTTP application behind the edge.
pub struct EdgeApp<A> {
    inner: Arc<A>,
    bounds: EdgeBounds,
    connections: Arc<ConnectionLimiter>,
    observer: Arc<dyn EdgeObserver>,
    tls: Option<Acceptor>,
    /// Proxies whose connections begin with a PROXY header.
    proxy_protocol_peers: TrustedProxies,
    alive: Arc<()>,
}

/// Shows when an [`EdgeApp`] is dropped.
///
/// Each accept loop owns the application, and so does each connection from the moment it is
/// accepted. The [`ConnectionLimiter`] counts a connection only later, on its own thread.
#[derive(Clone, Debug)]
pub struct Liveness(Weak<()>);

impl Liveness {
    /// Returns true if nothing is accepted any more and every connection has ended.
    pub fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl<A> fmt::Debug for EdgeApp<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EdgeApp")
            .field("bounds", &self.bounds)
            .field("tls", &self.tls.is_some())
            .finish_non_exhaustive()
    }
}

impl<A> EdgeApp<A> {
    /// Wraps an HTTP application, which has the options of these bounds.
    pub fn new(inner: A, bounds: EdgeBounds, observer: Arc<dyn EdgeObserver>) -> Self {
        let connections =
            ConnectionLimiter::new(bounds.max_connections, bounds.max_connections_per_address);
        EdgeApp {
            inner: Arc::new(inner),
            bounds,
            connections,
            observer,
            tls: None,
            proxy_protocol_peers: TrustedProxies::default(),
            alive: Arc::default(),
        }
    }

    /// Serves TLS. The listener itself must be plain TCP, so that handshakes
    /// are counted and timed here.
    #[must_use]
    pub fn with_tls(mut self, config: Arc<rustls::ServerConfig>) -> Self {
        self.tls = Some(Acceptor::from_server_config(config));
        self
    }

    /// Requires a PROXY header on connections from these proxies only.
    #[must_use]
    pub fn with_proxy_protocol(mut self, proxies: TrustedProxies) -> Self {
        self.proxy_protocol_peers = proxies;
        self
    }

    /// Returns the limiter, which counts open connections for metrics.
    pub fn connections(&self) -> Arc<ConnectionLimiter> {
        Arc::clone(&self.connections)
    }

    /// Returns what a shutdown waits for.
    pub fn liveness(&self) -> Liveness {
        Liveness(Arc::downgrade(&self.alive))
    }
}

/// Result of reading a request head.
enum HeadOutcome {
    Http1,
    Http2,
    Fault(HeadError),
    Gone,
}

#[async_trait]
impl<A> ServerApp for EdgeApp<A>
where
    A: HttpServerApp + Send + Sync + 'static,
{
    /// Serves the connection in a task of its own. That of Pingora keeps 9 KB for a TLS handshake
    /// until it ends.
    async fn process_new(
        self: &Arc<Self>,
        stream: Stream,
        shutdown: &ShutdownWatch,
    ) -> Option<Stream> {
        crate::clock::keep_early_timer();
        let (app, shutdown) = (Arc::clone(self), shutdown.clone());
        tokio::spawn(async move { app.connection(stream, &shutdown).await });
        None
    }

    // `cleanup` stays empty. The proxy's own would drop requests that it has
    // not read yet. Here each connection ends after its current request.
}

fn address(stream: &(impl GetSocketDigest + ?Sized)) -> Option<IpAddr> {
    let digest = stream.get_socket_digest()?;
    Some(digest.peer_addr()?.as_inet()?.ip())
}

impl<A> EdgeApp<A>
where
    A: HttpServerApp + Send + Sync + 'static,
{
    /// Serves one connection to its end, unless it is refused.
    async fn connection(&self, stream: Stream, shutdown: &ShutdownWatch) {
        match self.admit_connection(stream, shutdown).await {
            Ok((stream, _place)) => {
                if let Some(stream) = self.secure(stream).await {
                    self.serve(stream, shutdown).await;
                }
            }
            Err(None) => {}
            Err(Some(reason)) => self.observer.refused(reason),
        }
    }

    /// Applies the connection limits. Behind a proxy with the PROXY protocol,
    /// the connection counts for the client that the header names. The error is
    /// the reason of the refusal, or `None` if the client closed the connection.
    async fn admit_connection(
        &self,
        stream: Stream,
        shutdown: &ShutdownWatch,
    ) -> Result<(Stream, ConnectionPermit), Option<&'static str>> {
        let sender = address(&*stream);
        if !sender.is_some_and(|sender| self.proxy_protocol_peers.contains(sender)) {
            let permit = self.connections.acquire(sender);
            return Ok((stream, permit.map_err(|full| Some(full.label()))?));
        }
        let permit = self.connections.acquire(None);
        let mut permit = permit.map_err(|full| Some(full.label()))?;
        // Boxed, so that its memory is freed before the connection is served.
        let header = proxy_protocol::take_header(stream, self.bounds.header_timeout, shutdown);
        let (stream, client) = Box::pin(header).await.map_err(|fault| match fault {
            proxy_protocol::Fault::Gone => None,
            proxy_protocol::Fault::NoHeader => Some(NO_PROXY_HEADER),
        })?;
        if let Some(client) = client.or(sender) {
            let counted = permit.count_for(client);
            counted.map_err(|full| Some(full.label()))?;
        }
        Ok((stream, permit))
    }

    /// Performs the TLS handshake, if TLS is on, within the header timeout.
    async fn secure(&self, stream: Stream) -> Option<Stream> {
        let Some(acceptor) = &self.tls else {
            return Some(stream);
        };
        let handshake = acceptor.tls_handshake(GuardedStream::new(stream));
        match timeout(self.bounds.header_timeout, Box::pin(handshake)).await {
            Ok(Ok(stream)) => Some(Box::new(stream)),
            Ok(Err(error)) => {
                tracing::debug!(%error, "TLS handshake failed");
                self.observer.refused("tls_handshake");
                None
            }
            Err(_) => {
                tracing::debug!("TLS handshake timed out");
                self.observer.refused("tls_handshake");
                None
            }
        }
    }

    /// Serves the requests of a connection.
    async fn serve(&self, stream: Stream, shutdown: &ShutdownWatch) {
        let mut watch = shutdown.clone();
        let mut stream = Box::new(GuardedStream::new(stream));
        let mut settings: Option<HttpPersistentSettings> = None;
        let opened = Instant::now();
        let mut first = true;
        // Tokio reads a new socket before it has polled it, and so would not know that a client left
        // while it waited in the backlog.
        tokio::task::yield_now().await;
        loop {
            let wait = if first {
                self.bounds.header_timeout
            } else {
                self.bounds.idle_timeout
            };
            if stream.ahead().is_empty() && !first_byte(&mut stream, wait, &mut watch).await {
                return;
            }
            let exchange = self.connections.exchange();
            let began = if first { opened } else { Instant::now() };
            match self.next_head(&mut stream, first, began).await {
                HeadOutcome::Http1 => {}
                HeadOutcome::Http2 => {
                    drop(exchange);
                    stream.detect_floods(FloodDetector::new(Arc::clone(&self.observer)));
                    // The proxy's accept loop serves the connection to its end
                    // and sends GOAWAY on shutdown.
                    ServerApp::process_new(&self.inner, stream, shutdown).await;
                    return;
                }
                HeadOutcome::Fault(fault) => {
                    self.observer.refused(fault.label());
                    // Boxed: rare, and large beside what an idle connection needs.
                    Box::pin(refusal::refuse(&mut stream, fault)).await;
                    return;
                }
                HeadOutcome::Gone => return,
            }
            first = false;
            let session = self.session(stream, settings.take(), shutdown);
            let Some(reused) = self.inner.process_new_http(session, shutdown).await else {
                return;
            };
            let (returned, kept) = reused.consume();
            settings = kept;
            match returned.into_any().downcast::<GuardedStream>() {
                Ok(guarded) => stream = guarded,
                Err(_) => return,
            }
        }
    }

    fn session(
        &self,
        stream: Box<GuardedStream>,
        settings: Option<HttpPersistentSettings>,
        shutdown: &ShutdownWatch,
    ) -> ServerSession {
        let mut session = ServerSession::new_http1(stream);
        match settings {
            Some(settings) => settings.apply_to_session(&mut session),
            None => {
                let limit = self
                    .inner
                    .server_options()
                    .and_then(|it| it.keepalive_request_limit);
                session.set_keepalive_reuses_remaining(limit);
                // The edge enforces the idle timeout, not the proxy: any value
                // means "keep the connection".
                session.set_keepalive(Some(self.bounds.idle_timeout.as_secs().max(1)));
            }
        }
        if *shutdown.borrow() {
            session.set_keepalive(None);
        }
        session
    }

    /// Reads and validates one request head.
    async fn next_head(
        &self,
        stream: &mut GuardedStream,
        first: bool,
        began: Instant,
    ) -> HeadOutcome {
        let http2 = matches!(stream.selected_alpn_proto(), Some(ALPN::H2));
        let work = async {
            if http2 {
                read_preface(stream).await
            } else {
                self.read_head(stream, first).await
            }
        };
        let left = || self.bounds.header_timeout.saturating_sub(began.elapsed());
        match lazy_timeout(left, pin!(work)).await {
            Ok(ahead) => ahead,
            Err(_) if http2 => HeadOutcome::Gone,
            Err(_) => HeadOutcome::Fault(HeadError::TooSlow),
        }
    }

    async fn read_head(&self, stream: &mut GuardedStream, first: bool) -> HeadOutcome {
        let mut validator = HeadValidator::new(self.bounds.head, first && self.tls.is_none());
        loop {
            match validator.validate(stream.ahead()) {
                HeadStatus::Incomplete => {}
                HeadStatus::Http1 { .. } => return HeadOutcome::Http1,
                HeadStatus::Preface => return HeadOutcome::Http2,
                HeadStatus::Refuse(fault) => return HeadOutcome::Fault(fault),
            }
            if let Ok(0) | Err(_) = stream.read_ahead().await {
                return HeadOutcome::Gone;
            }
        }
    }
}

/// Waits for the first byte of a head. Returns false if the connection ends.
async fn first_byte(
    stream: &mut GuardedStream,
    limit: Duration,
    shutdown: &mut ShutdownWatch,
) -> bool {
    let before = tokio::select! {
        // A request that has already arrived is served even during shutdown.
        biased;
        read = timeout(limit, stream.read_ahead()) => Some(read),
        _ = shutdown.wait_for(|stop| *stop) => None,
    };
    let read = match before {
        Some(read) => read,
        None => timeout(limit.min(SHUTDOWN_IDLE_TIMEOUT), stream.read_ahead()).await,
    };
    matches!(read, Ok(Ok(n)) if n > 0)
}

/// Reads the HTTP/2 preface, which is required after ALPN selected HTTP/2.
async fn read_preface(stream: &mut GuardedStream) -> HeadOutcome {
    while stream.ahead().len() < PREFACE.len() {
        if let Ok(0) | Err(_) = stream.read_ahead().await {
            return HeadOutcome::Gone;
        }
    }
    HeadOutcome::Http2
}
