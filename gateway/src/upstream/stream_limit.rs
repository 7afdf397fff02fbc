//! Learns how many concurrent streams an origin allows on one connection.
//!
//! Hyper's client does not expose the settings of a server, so they are read from the first frame of
//! each connection (RFC 9113, sections 3.4 and 6.5).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tower_service::Service;

const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
/// Most bytes of the first frame that are read: its header and 32 settings.
const FRAME_MAX: usize = 9 + 32 * 6;

/// What the newest connection to an origin allows; one stream until that is known.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamLimit(Arc<AtomicUsize>);

/// A connector whose connections report their limit.
#[derive(Clone, Debug)]
pub(super) struct StreamLimitConnector<C> {
    pub(super) inner: C,
    pub(super) limit: StreamLimit,
}

/// A connection that passes all bytes through.
#[derive(Debug)]
pub(super) struct SettingsReader<T> {
    io: TokioIo<T>,
    limit: StreamLimit,
    /// `None` once the limit is known.
    first_bytes: Option<Vec<u8>>,
}

// === impl StreamLimit ===

impl StreamLimit {
    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed).max(1)
    }

    pub(super) fn set(&self, streams: usize) {
        self.0.store(streams, Ordering::Relaxed);
    }
}

/// Returns the limit of a server that begins with `bytes`, or `None` if more bytes are needed.
fn announced_limit(bytes: &[u8]) -> Option<usize> {
    let (&[high, middle, low, kind, ..], payload) = bytes.split_first_chunk::<9>()?;
    // A response in HTTP/1.1.
    if kind != SETTINGS {
        return Some(usize::MAX);
    }
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    let (settings, _) = payload.get(..length.min(FRAME_MAX - 9))?.as_chunks::<6>();
    let limit = (settings.iter()).rfind(|setting| setting.starts_with(&MAX_CONCURRENT_STREAMS));
    let limit = limit.and_then(|setting| setting.last_chunk());
    Some(limit.map_or(usize::MAX, |value| u32::from_be_bytes(*value) as usize))
}

// === impl StreamLimitConnector ===

impl<C> Service<Uri> for StreamLimitConnector<C>
where
    C: Service<Uri>,
    C::Future: Send + 'static,
{
    type Response = TokioIo<SettingsReader<C::Response>>;
    type Error = C::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let (connecting, limit) = (self.inner.call(target), self.limit.clone());
        Box::pin(async move {
            Ok(TokioIo::new(SettingsReader {
                io: TokioIo::new(connecting.await?),
                limit,
                first_bytes: Some(Vec::new()),
            }))
        })
    }
}

// === impl SettingsReader ===

impl<T: Connection> Connection for SettingsReader<T> {
    fn connected(&self) -> Connected {
        self.io.inner().connected()
    }
}

impl<T: hyper::rt::Read + Unpin> AsyncRead for SettingsReader<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        if let Some(first_bytes) = &mut self.first_bytes {
            first_bytes.extend(buffer.filled()[before..].iter().take(FRAME_MAX));
            if let Some(streams) = announced_limit(first_bytes) {
                self.limit.set(streams);
                self.first_bytes = None;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: hyper::rt::Write + Unpin> AsyncWrite for SettingsReader<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_known_when_the_first_frame_is_complete() {
        let frame = b"\0\0\x0c\x04\0\0\0\0\0\0\x04\0\x01\0\0\0\x03\0\0\0\x0a";
        for end in 0..frame.len() {
            assert_eq!(announced_limit(&frame[..end]), None, "{end}");
        }
        assert_eq!(announced_limit(frame), Some(10));
        let oversized = [&b"\xff\xff\xff\x04"[..], &[0; FRAME_MAX]].concat();
        for unlimited in [&b"\0\0\0\x04\0\0\0\0\0"[..], b"HTTP/1.1 200", &oversized] {
            assert_eq!(announced_limit(unlimited), Some(usize::MAX));
        }
    }
}
