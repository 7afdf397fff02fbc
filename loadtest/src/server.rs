//! The server: one task per connection, with HTTP/1.1 and HTTP/2 (prior knowledge) on the same
//! port.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::batches::Batches;
use crate::faults::Chance;
use crate::openai::objects::Objects;
use crate::routes;
use crate::slots::Slots;
use crate::sse::MockBody;
use crate::stats::Stats;

/// Defaults for all requests of a mock. Directives override them.
#[derive(Debug, Clone)]
pub struct Options {
    /// Delay before the response headers.
    pub ttft: Duration,
    /// Delay between two output tokens of a stream.
    pub token_interval: Duration,
    /// Output tokens per response.
    pub tokens: u64,
    /// Most responses that are generated at once; `None` is unlimited.
    pub capacity: Option<NonZeroU16>,
    /// Fraction of requests that fail with `error_status`, from 0 to 1.
    pub error_rate: f64,
    pub error_status: u16,
    /// Seed of the random numbers for `error_rate`.
    pub seed: u64,
    /// Directives that apply to every request.
    pub directives: String,
    /// Additional names in the model list.
    pub models: Vec<String>,
    /// Keeps headers, hashes and bodies of the last 256 requests.
    pub record: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            ttft: Duration::ZERO,
            token_interval: Duration::ZERO,
            tokens: 20,
            capacity: None,
            error_rate: 0.0,
            error_status: 500,
            seed: 1,
            directives: String::new(),
            models: Vec::new(),
            record: true,
        }
    }
}

/// State that all connections share.
#[derive(Debug)]
pub(crate) struct MockState {
    pub options: Options,
    pub stats: Arc<Stats>,
    pub batches: Batches,
    pub chance: Chance,
    pub objects: Objects,
    pub slots: Option<Slots>,
}

impl MockState {
    fn new(options: Options) -> Self {
        Self {
            stats: Stats::new(options.record),
            batches: Batches::default(),
            chance: Chance::new(options.error_rate, options.error_status, options.seed),
            objects: Objects::default(),
            slots: options.capacity.map(|count| Slots::new(count.get().into())),
            options,
        }
    }
}

/// Serves `listener` until the future is dropped.
pub async fn serve(listener: TcpListener, mock: Mock) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(connection(stream, Arc::clone(&mock.shared)));
            }
            // The process is out of file descriptors, or the client closed the connection: retry.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// A mock provider with its options and statistics. Clones share them.
#[derive(Debug, Clone)]
pub struct Mock {
    shared: Arc<MockState>,
}

impl Mock {
    /// Creates a mock with empty statistics.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            shared: Arc::new(MockState::new(options)),
        }
    }

    /// Listens on a free loopback port and serves it in a background task of the current runtime.
    pub async fn start(options: Options) -> std::io::Result<SocketAddr> {
        let listener = TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn(serve(listener, Self::new(options)));
        Ok(address)
    }
}

/// Lets a request reset the TCP connection that it uses.
#[derive(Debug, Default)]
pub(crate) struct ResetSwitch {
    reset: AtomicBool,
    wake: Notify,
}

impl ResetSwitch {
    /// Resets the TCP connection. No effect for HTTP/2, where streams share a connection.
    pub(crate) fn reset(&self) {
        self.reset.store(true, Relaxed);
        self.wake.notify_one();
    }
}

/// A socket that sends RST instead of FIN on close if a reset was requested.
struct Socket {
    stream: TcpStream,
    wire: Arc<ResetSwitch>,
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.wire.reset.load(Relaxed) {
            // If this fails, the connection closes normally, and a test that expects a reset fails.
            let _ = socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

async fn connection(stream: TcpStream, shared: Arc<MockState>) {
    let _ = stream.set_nodelay(true);
    let counted = shared.stats.connection();
    let wire = Arc::new(ResetSwitch::default());
    let socket = Socket {
        stream,
        wire: Arc::clone(&wire),
    };
    let for_requests = Arc::clone(&wire);
    let service = service_fn(move |request: Request<Incoming>| {
        let shared = Arc::clone(&shared);
        let wire = if request.version() == Version::HTTP_2 {
            Arc::new(ResetSwitch::default())
        } else {
            Arc::clone(&for_requests)
        };
        async move { routes::answer(request, shared, wire).await }
    });
    let builder = auto::Builder::new(TokioExecutor::new());
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(socket), service);
    tokio::select! {
        // Errors are disconnected clients or simulated faults. Both are in the statistics.
        _ = serving => {}
        () = wire.wake.notified() => {}
    }
    drop(counted);
}

/// A response, or the intended abort of a stream.
pub(crate) type HandlerResult = Result<Response<MockBody>, crate::sse::Broken>;
