//! Counts the bytes of a connection: those of a message that has not arrived completely, and what
//! the client takes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use pingora_core::protocols::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::state::held_bytes;
use crate::state::services::Services;

/// Most pings of a connection: almost three a second for its whole life. Their answers wait in memory
/// if the peer does not read.
const PINGS_MAX: u64 = 10_000;

/// The part of a connection's buffer for reads that is not counted between messages.
const FREE_BUFFER: u64 = 1024 * 1024;

/// Beyond this part of `server.max_held_bodies`, idle connections may not keep larger buffers.
const IDLE_PERCENT_MAX: u64 = 75;

/// The bytes of one connection.
#[derive(Debug)]
pub(super) struct Traffic {
    services: Arc<Services>,
    /// Read since the last whole message. They count towards `server.max_held_bodies`.
    unfinished: AtomicU64,
    /// The buffer for reads keeps the size of the largest message. This much of it counts, too.
    buffer: AtomicU64,
    /// All that were written.
    written: AtomicU64,
    pings: AtomicU64,
}

impl Traffic {
    pub(super) fn new(services: Arc<Services>) -> Arc<Self> {
        Arc::new(Traffic {
            services,
            unfinished: AtomicU64::new(0),
            buffer: AtomicU64::new(0),
            written: AtomicU64::new(0),
            pings: AtomicU64::new(0),
        })
    }

    /// Returns false if there is no room.
    fn add_unfinished(&self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        self.unfinished.fetch_add(bytes, Ordering::AcqRel);
        let before = self.services.held_bytes.fetch_add(bytes, Ordering::AcqRel);
        before.saturating_add(bytes) <= self.services.live.load().bounds.max_held_bodies
    }

    pub(super) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Returns false if the peer has sent too many.
    pub(super) fn count_ping(&self) -> bool {
        self.pings.fetch_add(1, Ordering::Relaxed) < PINGS_MAX
    }

    /// Returns true if requests need the memory of the buffer for reads. Only closing frees it.
    pub(super) fn must_free_buffer(&self) -> bool {
        self.buffer.load(Ordering::Acquire) > 0
            && !held_bytes::is_within(&self.services, IDLE_PERCENT_MAX)
    }

    /// A message is complete.
    pub(super) fn clear_unfinished(&self) {
        let bytes = self.unfinished.swap(0, Ordering::AcqRel);
        let mut still_held = 0;
        if bytes > FREE_BUFFER {
            // The next message must fit on an idle node.
            let most = self.services.live.load().bounds.max_held_bodies / 4;
            let buffer = most.min(bytes - FREE_BUFFER);
            still_held = buffer.saturating_sub(self.buffer.fetch_max(buffer, Ordering::AcqRel));
        }
        self.services
            .held_bytes
            .fetch_sub(bytes - still_held, Ordering::AcqRel);
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        let bytes = *self.unfinished.get_mut() + *self.buffer.get_mut();
        self.services.held_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}

/// A connection that ends when there is no room for what arrives.
#[derive(Debug)]
pub(super) struct CountedStream<S = Stream> {
    pub(super) inner: S,
    pub(super) traffic: Arc<Traffic>,
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buf))?;
        if self.traffic.add_unfinished(buf.filled().len() - before) {
            Poll::Ready(Ok(()))
        } else {
            Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()))
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, buf))?;
        let all = &self.traffic.written;
        all.fetch_add(written as u64, Ordering::Relaxed);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
