//! An HTTP/2 connection, which the requests of many users share.
//!
//! It uses `h2` directly. Hyper hides the server's stream limit, and takes `RST_STREAM(NO_ERROR)` for
//! the end of a body, so that a truncated response would pass for a complete one.
//!
//! `h2` has counters that close a connection with all its streams. Review this list with each upgrade:
//!
//! | counter in `h2` 0.4.20 | precaution |
//! |---|---|
//! | empty DATA frames | [`FrameFilter`] hides them |
//! | budget of small DATA frames | [`FrameFilter`] retires the connection at half of it |
//! | streams reset for a protocol error | the limit is off |
//! | streams reset before they are accepted | none exist, because server push is off |
//! | stream identifiers | `poll_ready` fails after the last one, which retires the connection |
//!
//! Each connection is also pinged when it is silent. With a detection time of 30 s, a ping follows 10 to 20 s
//! of silence, and the connection closes if nothing arrives for 10 s more.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, SendStream};
use http::header::{CONNECTION, HeaderName, TE};
use http::{Request, Version};
use http_body_util::Full;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::connector::Io;
use super::frame_filter::{FrameFilter, ReadSignals, SMALL_FRAME_BUDGET};
use super::socket::{Cork, WeakSocket};

/// The maximum concurrent requests on a connection, unless the server allows fewer.
pub(super) const STREAMS_MAX: usize = 64;
/// Cancellations after which a connection takes no further requests. Servers defend against rapid
/// resets by closing the connection, with the streams of all other users; Netty does so at 200.
const CANCELLATIONS_MAX: usize = 100;
/// The flow control window of a stream: the maximum unread bytes of one response, per round trip.
const STREAM_WINDOW: u32 = 512 * 1024;
/// The flow control window of a connection. It exceeds the sum of all stream windows, so that clients that do
/// not read cannot block other clients' responses.
const CONNECTION_WINDOW: u32 = 512 * STREAM_WINDOW;
const HEAD_MAX: u32 = 64 * 1024;

/// Headers that HTTP/2 forbids (RFC 9113, section 8.2.2).
static HTTP1_ONLY: [HeaderName; 4] = [
    CONNECTION,
    TE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// A shared HTTP/2 connection, which closes once this handle is dropped and its streams have ended.
pub(super) struct Http2Connection {
    sender: SendRequest<Bytes>,
    activity: Arc<Activity>,
    signals: Arc<ReadSignals>,
}

struct Activity {
    streams: AtomicUsize,
    cancellations: AtomicUsize,
    responded_at: Mutex<Instant>,
    socket: WeakSocket,
}

/// One of the concurrent streams of a connection. Dropping it cancels an unfinished request.
pub(super) struct Http2Stream {
    sender: SendRequest<Bytes>,
    upload: Option<SendStream<Bytes>>,
    activity: Arc<Activity>,
    pub(super) is_complete: bool,
}

impl Http2Connection {
    /// Starts HTTP/2 on `io`. `expected_limit` is the stream limit of earlier connections. If it is zero,
    /// this waits for the server's settings, because a server refuses or queues streams above its limit.
    pub(super) async fn new(
        io: Box<dyn Io>,
        cork: Cork,
        expected_limit: usize,
        detection_time: Duration,
    ) -> io::Result<Self> {
        let signals = Arc::new(ReadSignals::default());
        let io = FrameFilter::new(io, Arc::clone(&signals));
        let handshake = Builder::new()
            .enable_push(false)
            .initial_max_send_streams(expected_limit)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .data_frame_budget(SMALL_FRAME_BUDGET)
            .max_header_list_size(HEAD_MAX)
            // Remember cancelled streams, so that frames still in flight for them are not protocol errors.
            .max_concurrent_reset_streams(CANCELLATIONS_MAX + STREAMS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(io);
        let (sender, mut connection) = handshake.await.map_err(io::Error::other)?;
        let pings = connection.ping_pong();
        let socket = cork.socket();
        let mut drive =
            move |cx: &mut Context<'_>| cork.batch(cx, |cx| Pin::new(&mut connection).poll(cx));
        let settings = poll_fn(|cx| match drive(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Poll::Ready(Err(error)) => Poll::Ready(Err(io::Error::other(error))),
            Poll::Pending if sender.current_max_send_streams() == 0 => Poll::Pending,
            Poll::Pending => Poll::Ready(Ok(())),
        });
        settings.await?;
        let reads = Arc::clone(&signals);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                // The connection's error can be dropped, because each of its streams reports it.
                _ = poll_fn(drive) => {}
                () = until_silent(pings, &reads.has_read, detection_time) => {
                    tracing::warn!("an upstream HTTP/2 connection does not respond to pings and is closed");
                }
            }
        });
        Ok(Http2Connection {
            sender,
            activity: Arc::new(Activity {
                streams: 0.into(),
                cancellations: 0.into(),
                responded_at: Instant::now().into(),
                socket,
            }),
            signals,
        })
    }

    /// Returns when the connection last received a response head, or else when it was opened.
    pub(super) fn responded_at(&self) -> Instant {
        *self.activity.responded_at.lock()
    }

    pub(super) fn has_room(&self) -> bool {
        self.activity.streams.load(Relaxed) < stream_limit(&self.sender)
    }

    /// Returns false after an error, a `GOAWAY`, too many cancellations or too many small frames.
    pub(super) fn is_reusable(&mut self) -> bool {
        let state = self
            .sender
            .poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(state, Poll::Ready(Ok(())))
            && self.activity.cancellations.load(Relaxed) < CANCELLATIONS_MAX
            && !self.signals.is_retired.load(Relaxed)
    }

    pub(super) fn open_stream(&self) -> Http2Stream {
        self.activity.streams.fetch_add(1, Relaxed);
        Http2Stream {
            sender: self.sender.clone(),
            upload: None,
            activity: Arc::clone(&self.activity),
            is_complete: false,
        }
    }
}

impl Http2Stream {
    /// Returns how many concurrent streams this stream's connection allows.
    pub(super) fn limit(&self) -> usize {
        stream_limit(&self.sender)
    }

    pub(super) fn note_response(&self) {
        *self.activity.responded_at.lock() = Instant::now();
    }

    pub(super) fn socket(&self) -> &WeakSocket {
        &self.activity.socket
    }

    pub(super) fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<ResponseFuture, h2::Error> {
        let (mut head, body) = request.into_parts();
        head.version = Version::HTTP_2;
        for name in &HTTP1_ONLY {
            head.headers.remove(name);
        }
        let body = body.into_inner();
        let head = Request::from_parts(head, ());
        let (response, upload) = self.sender.send_request(head, body.is_none())?;
        let upload = self.upload.insert(upload);
        if let Some(body) = body {
            // The body is in memory anyway, so it is queued whole without waiting for the flow control
            // window. If the stream has already ended, the response reports the error.
            let _ = upload.send_data(body, true);
        }
        Ok(response)
    }
}

impl Drop for Http2Stream {
    fn drop(&mut self) {
        self.activity.streams.fetch_sub(1, Relaxed);
        if let Some(upload) = &mut self.upload {
            // The reset also stops an upload after an early response. On a closed stream it sends nothing.
            upload.send_reset(Reason::CANCEL);
            self.activity
                .cancellations
                .fetch_add(usize::from(!self.is_complete), Relaxed);
        }
    }
}

fn stream_limit(sender: &SendRequest<Bytes>) -> usize {
    sender.current_max_send_streams().min(STREAMS_MAX)
}

/// Returns once the server has gone silent and ignores a ping. Any received byte counts as a sign of life,
/// because a ping may be queued behind an upload.
async fn until_silent(
    mut pings: Option<PingPong>,
    has_read: &AtomicBool,
    detection_time: Duration,
) {
    // Detecting silence takes up to two intervals, and the ping has one more to be answered.
    let interval = detection_time / 3;
    loop {
        sleep(interval).await;
        let Some(pings) = pings.as_mut().filter(|_| !has_read.swap(false, Relaxed)) else {
            continue;
        };
        let mut pong = pin!(pings.ping(Ping::opaque()));
        while timeout(interval, &mut pong).await.is_err() {
            if !has_read.swap(false, Relaxed) {
                return;
            }
        }
    }
}
