//! Limits on what an MCP server may send.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use gateway_net::clock;
use tokio::io::{AsyncRead, ReadBuf};

/// Bytes per second that a server may send for long.
const RATE: usize = 1024 * 1024;

/// Limits the bytes of one stream: `burst` at once, and [`RATE`] after that.
#[derive(Clone, Debug)]
pub(crate) struct FlowLimit {
    burst: usize,
    left: usize,
    filled: Instant,
}

/// A server sends more than it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sends data faster than Tyr accepts")]
pub(crate) struct Flood;

/// A stream of bytes that fails if more arrives than is allowed.
#[derive(Debug)]
pub(crate) struct LimitedReader<R> {
    inner: R,
    limit: FlowLimit,
}

impl FlowLimit {
    pub(crate) fn new(burst: usize) -> Self {
        FlowLimit {
            burst,
            left: burst,
            filled: clock::monotonic(),
        }
    }

    /// Counts bytes that have arrived.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Flood> {
        self.take_at(bytes, clock::monotonic())
    }

    fn take_at(&mut self, bytes: usize, now: Instant) -> Result<(), Flood> {
        let passed = now.saturating_duration_since(self.filled);
        if passed >= Duration::from_millis(10) {
            let millis = usize::try_from(passed.as_millis()).unwrap_or(usize::MAX);
            let more = millis.saturating_mul(RATE / 1_000);
            self.left = self.left.saturating_add(more).min(self.burst);
            self.filled = now;
        }
        self.left = self.left.checked_sub(bytes).ok_or(Flood)?;
        Ok(())
    }
}

impl<R> LimitedReader<R> {
    pub(crate) fn new(inner: R, burst: usize) -> Self {
        let limit = FlowLimit::new(burst);
        LimitedReader { inner, limit }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for LimitedReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        Poll::Ready(self.limit.take(read).map_err(io::Error::other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_a_flood_does_not() {
        let mut limit = FlowLimit::new(10 * RATE);
        let start = limit.filled;
        assert_eq!(limit.take_at(10 * RATE, start), Ok(()));
        assert_eq!(limit.take_at(1, start), Err(Flood));
        let later = start + Duration::from_secs(2);
        assert_eq!(limit.take_at(RATE, later), Ok(()));
        assert_eq!(limit.take_at(RATE, later), Err(Flood));
        let much_later = start + Duration::from_secs(3_600);
        assert_eq!(
            limit.take_at(10 * RATE + 1, much_later),
            Err(Flood),
            "the burst is the most"
        );
    }
}
