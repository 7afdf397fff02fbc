//! Keeps valid DATA frames from exhausting the counters with which `h2` defends against floods.
//!
//! `h2` closes a connection at its 101st empty DATA frame, and has no setting for that. Retiring the
//! connection would not be enough, because the streams that are already open can send that many. So
//! this reader gives such frames an unknown type, which `h2` ignores (RFC 9113, section 5.5).
//!
//! `h2` also charges each small frame to a budget until it is read, and never refunds those of
//! cancelled streams. This reader adds up all charges, and retires the connection at half the budget.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The memory that `h2` may spend on the bookkeeping of unread small frames.
pub(super) const SMALL_FRAME_BUDGET: usize = 128 * 1024 * 1024;
/// `h2` charges a frame the bytes by which its data is shorter than this.
const SMALL_FRAME_BYTES: usize = 256;

const HEADER_BYTES: usize = 9;
const TYPE_DATA: u8 = 0;
const TYPE_UNKNOWN: u8 = 0xff;
const FLAG_END_STREAM: u8 = 0x1;
const FLAG_PADDED: u8 = 0x8;

/// What the filter reports to the owner of the connection.
#[derive(Default)]
pub(super) struct ReadSignals {
    /// Bytes have arrived since this was last cleared.
    pub(super) has_read: AtomicBool,
    /// The connection must take no further requests.
    pub(super) is_retired: AtomicBool,
}

/// Filters what an HTTP/2 server sends. Writes pass unchanged.
pub(super) struct FrameFilter<T> {
    io: T,
    signals: Arc<ReadSignals>,
    /// The start of a frame that a read has split. It is held back until it can be inspected.
    split_header: Vec<u8>,
    /// The bytes of the last inspected frame that have not been passed on.
    frame_remainder: usize,
    budget_charged: usize,
}

impl<T> FrameFilter<T> {
    pub(super) fn new(io: T, signals: Arc<ReadSignals>) -> Self {
        FrameFilter {
            io,
            signals,
            split_header: Vec::new(),
            frame_remainder: 0,
            budget_charged: 0,
        }
    }

    /// Inspects the frames that begin in `bytes`. Returns how many bytes can be passed on.
    fn inspect_all(&mut self, bytes: &mut [u8]) -> usize {
        let mut offset = std::mem::take(&mut self.frame_remainder);
        while offset < bytes.len() {
            let Some(length) = self.inspect(&mut bytes[offset..]) else {
                self.split_header.extend_from_slice(&bytes[offset..]);
                return offset;
            };
            offset += length;
        }
        self.frame_remainder = offset - bytes.len();
        bytes.len()
    }

    /// Returns the whole length of the frame at the start of `bytes`, or `None` if it needs more bytes.
    fn inspect(&mut self, bytes: &mut [u8]) -> Option<usize> {
        let (header, payload) = bytes.split_first_chunk_mut::<HEADER_BYTES>()?;
        let [high, middle, low, frame_type, flags, ..] = header;
        let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
        if *frame_type == TYPE_DATA && *flags & FLAG_END_STREAM == 0 {
            let padding = if *flags & FLAG_PADDED != 0 && length > 0 {
                1 + usize::from(*payload.first()?)
            } else {
                0
            };
            let must_retire = if length == padding {
                *frame_type = TYPE_UNKNOWN;
                // Hidden padding is never returned to the server's flow-control window.
                padding > 0
            } else {
                self.budget_charged += (SMALL_FRAME_BYTES + padding).saturating_sub(length);
                self.budget_charged > SMALL_FRAME_BUDGET / 2
            };
            if must_retire {
                self.signals.is_retired.store(true, Relaxed);
            }
        }
        Some(HEADER_BYTES + length)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FrameFilter<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.split_header.is_empty() {
            let start = out.filled().len();
            ready!(Pin::new(&mut this.io).poll_read(cx, out))?;
            this.signals.has_read.store(true, Relaxed);
            let passed = this.inspect_all(&mut out.filled_mut()[start..]);
            out.set_filled(start + passed);
            // Returning no bytes would signal the end of the connection.
            if passed > 0 || this.split_header.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
        // Byte by byte, so that nothing of the next frame is read.
        while this.frame_remainder == 0 {
            let mut byte = [0];
            let mut byte = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut this.io).poll_read(cx, &mut byte))?;
            if byte.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let mut header = std::mem::take(&mut this.split_header);
            header.extend_from_slice(byte.filled());
            this.frame_remainder = this.inspect(&mut header).unwrap_or(0);
            this.split_header = header;
        }
        let passed = this.split_header.len().min(out.remaining());
        out.put_slice(this.split_header.drain(..passed).as_slice());
        this.frame_remainder -= passed;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for FrameFilter<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    fn frame(frame_type: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[frame_type, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Returns what passes the filter, and whether the connection is retired.
    async fn filtered(wire: &[u8], read_size: usize) -> (Vec<u8>, bool) {
        let mut filter = FrameFilter::new(wire, Arc::default());
        let mut buffer = vec![0; read_size];
        let mut passed = Vec::new();
        while let length @ 1.. = filter.read(&mut buffer).await.unwrap() {
            passed.extend_from_slice(&buffer[..length]);
        }
        (passed, filter.signals.is_retired.load(Relaxed))
    }

    #[tokio::test]
    async fn only_empty_frames_change_however_reads_split_them() {
        let wire = |empty_type| {
            let frames = [
                frame(4, 0, b""),
                frame(empty_type, 0, b""),
                frame(TYPE_DATA, 0, &[0; 300]),
                frame(empty_type, FLAG_PADDED, &[2, 0, 0]),
                frame(TYPE_DATA, FLAG_PADDED, &[1, b'x', 0]),
                frame(empty_type, FLAG_PADDED, &[0]),
                frame(TYPE_DATA, FLAG_END_STREAM, b""),
            ];
            frames.concat()
        };
        for read_size in 1..400 {
            let (passed, _) = filtered(&wire(TYPE_DATA), read_size).await;
            assert_eq!(passed, wire(TYPE_UNKNOWN), "{read_size}");
        }
    }

    #[tokio::test]
    async fn frames_that_use_something_up_retire_the_connection() {
        for (wire, is_retired) in [
            (frame(TYPE_DATA, 0, b"").repeat(1_000), false),
            (frame(TYPE_DATA, FLAG_PADDED, &[0]), true),
            (frame(TYPE_DATA, 0, b"x").repeat(260_000), false),
            (frame(TYPE_DATA, 0, b"x").repeat(270_000), true),
        ] {
            assert_eq!(filtered(&wire, 4_096).await.1, is_retired);
        }
    }
}
