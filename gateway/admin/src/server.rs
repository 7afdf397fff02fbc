//! The listener of the admin port, with its own thread and runtime.
//!
//! It runs on the thread `tyr-admin`, and on `tyr-health` for `server.health_listen`. Two processes can
//! bind the address, so that a new process can start before the old one ends.
//!
//! Slow or idle clients must not block health checks. So the number of connections, the size of a request
//! head, and the time for a head, a call and a connection are bounded. For example, if 256 connections are
//! open, the next one replaces the connection that has been idle longest. It is refused only if all 256 are
//! running a call.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse, Response};
use gateway_net::clock;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ServerConfig;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tower_service::Service;

use crate::response::ApiError;

const BACKLOG: i32 = 256;
const MAX_CONNECTIONS: usize = 256;
const MAX_HEAD_BYTES: usize = 64 * 1024;
const MAX_HEADERS: usize = 100;
/// The timeout for a request head, and thus for an idle connection. It exceeds the usual scrape interval.
const HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of a call. It must allow for the reload of a large configuration.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection closes after this time, once its current call has ended.
const CONNECTION_LIFE: Duration = Duration::from_secs(300);
/// Maximum time for the current call when a connection closes.
const LAST_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The admin port did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot start the admin port")]
    Start(#[from] io::Error),
}

/// The running admin port.
#[derive(Debug)]
pub struct AdminServer {
    thread: JoinHandle<()>,
}

impl AdminServer {
    /// Waits until the port has closed. The caller must first send `true` on the shutdown channel.
    pub fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the thread of the admin port panicked");
        }
    }
}

/// Serves on a thread named `thread` until `shutdown` is `true` or its sender is
/// dropped. Running calls then have up to five seconds to end. With `tls`,
/// clients must use HTTPS.
pub fn serve(
    thread: &str,
    listener: TcpListener,
    router: Router,
    tls: Option<Arc<ServerConfig>>,
    shutdown: watch::Receiver<bool>,
) -> Result<AdminServer, ServeError> {
    let runtime = cluster::control_plane_runtime()
        // Enough for one change, one reload, five store reads, three waits for other nodes, one diagnosis
        // and one plan, with threads to spare for short calls.
        .max_blocking_threads(16)
        .thread_name(format!("{thread}-io"))
        .build()?;
    SockRef::from(&listener).listen(BACKLOG)?;
    let listener = {
        let _inside = runtime.enter();
        tokio::net::TcpListener::from_std(listener)?
    };
    let thread = std::thread::Builder::new()
        .name(thread.to_owned())
        .spawn(move || {
            let tls = tls.map(TlsAcceptor::from);
            runtime.block_on(accept(listener, router, tls, shutdown));
            // A reload that is still running must not delay the exit.
            runtime.shutdown_background();
        })?;
    Ok(AdminServer { thread })
}

async fn accept(
    listener: tokio::net::TcpListener,
    router: Router,
    tls: Option<TlsAcceptor>,
    shutdown: watch::Receiver<bool>,
) {
    let mut stop = shutdown.clone();
    let mut connections = JoinSet::new();
    let mut slots = ConnectionSlots::default();
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            Some(ended) = connections.join_next() => note_panic(ended),
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    if !slots.make_room() {
                        tracing::warn!(%peer, "admin connection refused: all connections are busy");
                        continue;
                    }
                    let activity = Arc::new(Activity::new());
                    let (router, shutdown) = (router.clone(), shutdown.clone());
                    let (tls, active) = (tls.clone(), activity.clone());
                    let served = async move {
                        match tls {
                            None => connection(stream, peer, router, shutdown, active).await,
                            Some(tls) => {
                                if let Some(stream) = handshake(tls, stream).await {
                                    connection(stream, peer, router, shutdown, active).await;
                                }
                            }
                        }
                    };
                    slots.take(connections.spawn(served), activity);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an admin connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop(listener);
    while let Some(ended) = connections.join_next().await {
        note_panic(ended);
    }
}

/// The open connections. At the limit, a new connection replaces the one that has been idle longest, so
/// that idle clients cannot block a health check.
#[derive(Default)]
struct ConnectionSlots(Vec<(AbortHandle, Arc<Activity>)>);

/// The number of running calls on a connection, and the time at which the last call ended.
struct Activity {
    calls: AtomicUsize,
    idle_since: Mutex<Instant>,
}

/// Counts a call as running until this guard is dropped.
struct ActiveCall(Arc<Activity>);

impl ConnectionSlots {
    /// Closes the longest-idle connection if all slots are taken. Returns false if every connection has a
    /// running call.
    fn make_room(&mut self) -> bool {
        if self.0.len() < MAX_CONNECTIONS {
            return true;
        }
        self.0.retain(|(connection, _)| !connection.is_finished());
        if self.0.len() < MAX_CONNECTIONS {
            return true;
        }
        let all = self.0.iter().enumerate();
        let idle = all.filter_map(|(at, (_, activity))| Some((activity.idle_since()?, at)));
        let Some((_, longest)) = idle.min() else {
            return false;
        };
        self.0.swap_remove(longest).0.abort();
        true
    }

    fn take(&mut self, connection: AbortHandle, activity: Arc<Activity>) {
        self.0.push((connection, activity));
    }
}

impl Activity {
    fn new() -> Self {
        Self {
            calls: AtomicUsize::new(0),
            idle_since: Mutex::new(clock::monotonic()),
        }
    }

    fn idle_since(&self) -> Option<Instant> {
        let idle = self.calls.load(Ordering::Acquire) == 0;
        idle.then(|| *self.idle_since.lock())
    }
}

impl ActiveCall {
    fn new(activity: &Arc<Activity>) -> Self {
        activity.calls.fetch_add(1, Ordering::AcqRel);
        Self(activity.clone())
    }
}

impl Drop for ActiveCall {
    fn drop(&mut self) {
        let mut since = self.0.idle_since.lock();
        *since = clock::monotonic();
        self.0.calls.fetch_sub(1, Ordering::AcqRel);
    }
}

fn note_panic(ended: Result<(), tokio::task::JoinError>) {
    // A cancelled task is not an error: its connection was closed to make room for a new one.
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "an admin connection panicked");
    }
}

/// Returns `None` if the TLS handshake fails or times out.
async fn handshake(tls: TlsAcceptor, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
    match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            tracing::debug!(%error, "admin port: TLS handshake failed");
            None
        }
        Err(_) => None,
    }
}

async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: SocketAddr,
    router: Router,
    mut shutdown: watch::Receiver<bool>,
    activity: Arc<Activity>,
) {
    let service = service_fn(move |request| {
        let running = ActiveCall::new(&activity);
        let responding = call(router.clone(), peer, request);
        async move {
            let response = responding.await;
            drop(running);
            response
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut served = std::pin::pin!(served);
    // Connection errors are ignored, because they affect only that client.
    tokio::select! {
        _ = served.as_mut() => return,
        _ = shutdown.wait_for(|stop| *stop) => {}
        () = tokio::time::sleep(CONNECTION_LIFE) => {}
    }
    served.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(LAST_CALL_TIMEOUT, served).await;
}

async fn call(
    mut router: Router,
    peer: SocketAddr,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let mut request = request.map(Body::new);
    request.extensions_mut().insert(ConnectInfo(peer.ip()));
    match tokio::time::timeout(CALL_TIMEOUT, router.call(request)).await {
        Ok(response) => response,
        Err(_) => {
            let message = "the call timed out but continues; check its effect before you retry";
            Ok(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timeout", message).into_response())
        }
    }
}
