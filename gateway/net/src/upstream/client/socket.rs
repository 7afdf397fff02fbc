//! A TCP socket that buffers reads and writes, to save system calls.
//!
//! rustls reads 4 KiB at a time, and `h2` flushes after each frame of 16 KiB. For a large prompt, these calls
//! cost more than the encryption. So writes are collected while the connection is polled, and sent
//! afterwards. The buffers exist only while they hold data.
//!
//! For example, four frames of 16 KiB leave in one write instead of four.

use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use pingora_core::protocols::l4::ext::get_tcp_info;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use crate::{clock, socket_wait};

/// The size of a read-ahead, and the amount of buffered output at which it is sent.
const BUFFER: usize = 64 * 1024;

/// After writing this many bytes in one batch, an upload yields to the other requests of its thread.
const BATCH_MAX: usize = 2 * BUFFER;

pub(super) struct BufferedSocket {
    reader: OwnedReadHalf,
    unread: BytesMut,
    /// True if the last read filled its buffer, so that more data is probably waiting.
    reads_ahead: bool,
    writer: Arc<Mutex<Writer>>,
}

/// Batches the writes to a socket, like `TCP_CORK`.
pub(super) struct Cork(Arc<Mutex<Writer>>);

/// Refers to a socket without keeping it open.
pub(super) struct WeakSocket(Weak<Mutex<Writer>>);

struct Writer {
    half: OwnedWriteHalf,
    unsent: BytesMut,
    /// The bytes written in the current batch, or `None` while writes are not batched.
    batch: Option<usize>,
}

impl BufferedSocket {
    pub(super) fn new(tcp: TcpStream) -> (Self, Cork) {
        let (reader, half) = tcp.into_split();
        let writer = Arc::new(Mutex::new(Writer {
            half,
            unsent: BytesMut::new(),
            batch: None,
        }));
        let cork = Cork(Arc::clone(&writer));
        (
            BufferedSocket {
                reader,
                unread: BytesMut::new(),
                reads_ahead: false,
                writer,
            },
            cork,
        )
    }

    pub(super) fn downgrade(&self) -> WeakSocket {
        WeakSocket(Arc::downgrade(&self.writer))
    }
}

impl WeakSocket {
    /// Calls `work` with the TCP stream. Returns `None` if the socket has been dropped.
    pub(super) fn with<T>(&self, work: impl FnOnce(&TcpStream) -> T) -> Option<T> {
        let writer = self.0.upgrade()?;
        Some(work(writer.lock().half.as_ref()))
    }

    /// Returns how long the data that was just read has waited for this node.
    pub(super) fn read_delay(&self) -> Option<Duration> {
        let read_info = || self.with(|tcp| get_tcp_info(tcp.as_raw_fd()).ok())?;
        socket_wait::measure(clock::monotonic(), read_info)
    }
}

impl Cork {
    pub(super) fn socket(&self) -> WeakSocket {
        WeakSocket(Arc::downgrade(&self.0))
    }

    /// Buffers everything that `work` writes, and then sends it. If the socket cannot take all of it, the
    /// task is woken when the socket is writable.
    pub(super) fn batch<T>(
        &self,
        cx: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> T,
    ) -> T {
        self.0.lock().batch = Some(0);
        let result = work(cx);
        let mut writer = self.0.lock();
        if writer.batch.take() >= Some(BATCH_MAX) {
            // Wakes the task after the runtime has polled its sockets.
            let _ = pin!(tokio::task::yield_now()).poll(cx);
        }
        // A write error is ignored here: the next read fails too, after delivering the responses received.
        let _ = writer.poll_send(cx);
        result
    }
}

impl Writer {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            if ready!(poll_write_buf(
                Pin::new(&mut self.half),
                cx,
                &mut self.unsent
            ))? == 0
            {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        self.unsent = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let reader = Pin::new(&mut this.reader);
            if !std::mem::take(&mut this.reads_ahead) {
                ready!(reader.poll_read(cx, out))?;
                this.reads_ahead = out.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut ahead = BytesMut::with_capacity(BUFFER);
            this.reads_ahead = ready!(poll_read_buf(reader, cx, &mut ahead))? == BUFFER;
            this.unread = ahead;
        }
        let length = this.unread.len().min(out.remaining());
        out.put_slice(&this.unread[..length]);
        this.unread.advance(length);
        if this.unread.is_empty() {
            this.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut writer = self.writer.lock();
        let length: usize = parts.iter().map(|part| part.len()).sum();
        // A large write goes straight to the socket, because copying it would cost more than the system call.
        let is_large = (BUFFER / 2..=BATCH_MAX).contains(&length);
        if writer.batch.is_none() || is_large || writer.unsent.len() >= BUFFER {
            ready!(writer.poll_send(cx))?;
        }
        let Writer {
            half,
            unsent,
            batch,
        } = &mut *writer;
        match batch {
            None => Pin::new(half).poll_write_vectored(cx, parts),
            Some(BATCH_MAX..) => Poll::Pending,
            Some(written) if is_large => {
                let sent = ready!(Pin::new(half).poll_write_vectored(cx, parts))?;
                *written += sent;
                Poll::Ready(Ok(sent))
            }
            Some(written) => {
                let before = unsent.len();
                for part in parts {
                    let room = BATCH_MAX - unsent.len();
                    // Reserve the whole buffer at once for a large part. Small requests keep a small buffer.
                    if part.len() > BUFFER / 8 {
                        unsent.reserve(room);
                    } else if unsent.is_empty() {
                        unsent.reserve(BUFFER / 4);
                    }
                    unsent.extend_from_slice(&part[..part.len().min(room)]);
                }
                *written += unsent.len() - before;
                Poll::Ready(Ok(unsent.len() - before))
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut writer = self.writer.lock();
        if writer.batch.is_some() {
            Poll::Ready(Ok(()))
        } else {
            writer.poll_send(cx)
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut writer = self.writer.lock();
        ready!(writer.poll_send(cx))?;
        Pin::new(&mut writer.half).poll_shutdown(cx)
    }
}
