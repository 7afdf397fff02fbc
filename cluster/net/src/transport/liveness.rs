//! Fails a connection whose peer has gone silent.
//!
//! HTTP/2 pings keep a healthy peer talking, but their timeout cannot tell a slow link from a dead one:
//! a ping waits behind all data that was written before it. Here, any received byte counts as a sign
//! of life, and a peer gets time to read what was written to it.
//!
//! Silence is counted in timer ticks, so a pause of this process counts only once.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::network::Connection;

/// For hyper, which sends no pings without a timeout. [`MonitoredStream`] decides earlier.
pub const PING_TIMEOUT: Duration = Duration::from_secs(7_200);
const TICK: Duration = Duration::from_secs(1);
/// What a link of 16 kbit/s carries in one tick.
const DRAINED_BYTES_PER_TICK: usize = 2_000;

#[derive(Clone, Copy, Debug)]
pub struct SilenceLimit {
    pub timeout: Duration,
    /// The most that buffers on the way can hold. The timeout begins once these may have drained.
    pub buffered_bytes: usize,
}

/// Sees all bytes that a connection receives.
pub trait ReadObserver: Debug + Unpin {
    fn on_read(&mut self, bytes: &[u8]);
}

impl ReadObserver for () {
    fn on_read(&mut self, _bytes: &[u8]) {}
}

#[derive(Debug)]
pub struct MonitoredStream<O> {
    stream: Box<dyn Connection>,
    limit: SilenceLimit,
    observer: O,
    ticks: Interval,
    silence: Duration,
    /// What a slow peer may not have read yet.
    unread_bytes: usize,
}

impl<O> MonitoredStream<O> {
    pub fn new(stream: Box<dyn Connection>, limit: SilenceLimit, observer: O) -> Self {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            stream,
            limit,
            observer,
            ticks,
            silence: Duration::ZERO,
            unread_bytes: 0,
        }
    }

    /// Fails a pending operation after the timeout. That includes writes, because HTTP/2 stops
    /// reading while it cannot write.
    fn with_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if operation.is_ready() {
            return operation;
        }
        while self.ticks.poll_tick(context).is_ready() {
            self.unread_bytes = self.unread_bytes.saturating_sub(DRAINED_BYTES_PER_TICK);
            if self.unread_bytes == 0 {
                self.silence += TICK;
            }
        }
        if self.silence < self.limit.timeout {
            return Poll::Pending;
        }
        let message = format!("no data has arrived for {:?}", self.limit.timeout);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl<O: ReadObserver> AsyncRead for MonitoredStream<O> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let received = &buffer.filled()[start..];
        if !received.is_empty() {
            self.silence = Duration::ZERO;
            self.observer.on_read(received);
        }
        self.with_timeout(context, read)
    }
}

impl<O: ReadObserver> AsyncWrite for MonitoredStream<O> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let write = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(length)) = write {
            self.unread_bytes = (self.unread_bytes + length).min(self.limit.buffered_bytes);
        }
        self.with_timeout(context, write)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flush = Pin::new(&mut self.stream).poll_flush(context);
        self.with_timeout(context, flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shutdown = Pin::new(&mut self.stream).poll_shutdown(context);
        self.with_timeout(context, shutdown)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::{Instant, sleep};

    use super::*;

    const LIMIT: SilenceLimit = SilenceLimit {
        timeout: Duration::from_secs(15),
        buffered_bytes: 200_000,
    };

    fn connection() -> (MonitoredStream<()>, DuplexStream) {
        let (near, far) = duplex(1 << 20);
        (MonitoredStream::new(Box::new(near), LIMIT, ()), far)
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickle_keeps_the_connection_alive() {
        let (mut near, mut far) = connection();
        tokio::spawn(async move {
            for byte in 0..10 {
                sleep(Duration::from_secs(12)).await;
                far.write_u8(byte).await.unwrap();
            }
        });
        assert_eq!(near.read_to_end(&mut Vec::new()).await.unwrap(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_gets_time_to_read_what_was_written() {
        for (written, seconds) in [(0, 15), (100_000, 65), (1_000_000, 115)] {
            let (mut near, _far) = connection();
            let start = Instant::now();
            near.write_all(&vec![0; written]).await.unwrap();
            let error = near.read_u8().await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!((seconds - 2..=seconds).contains(&start.elapsed().as_secs()));
        }
    }
}
