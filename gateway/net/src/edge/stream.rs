//! A connection whose first bytes are validated before the proxy reads them.
//!
//! The proxy reads exactly the validated bytes, in order, then the rest of the
//! connection. All other operations pass through. A client that does not read
//! cannot delay the end of the connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, BytesMut};
use pingora_core::protocols::raw_connect::ProxyDigest;
use pingora_core::protocols::tls::{SslDigest, TlsRef};
use pingora_core::protocols::{
    ALPN, GetProxyDigest, GetSocketDigest, GetTimingDigest, Peek, Shutdown, SocketDigest, Ssl,
    Stream, TimingDigest, UniqueID, UniqueIDType,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::http2::FloodDetector;

/// Fits a typical head. The proxy reads the body itself.
const ROOM: usize = 4096;

/// Maximum time to close TLS with a client that does not read.
const GOODBYE: Duration = Duration::from_secs(2);

/// A connection with the bytes that were read ahead of the proxy.
#[derive(Debug)]
pub(super) struct GuardedStream {
    inner: Stream,
    ahead: BytesMut,
    /// The deadline of the shutdown, once it has begun.
    goodbye: Option<Pin<Box<Sleep>>>,
    /// Only for HTTP/2.
    floods: Option<Box<FloodDetector>>,
}

impl GuardedStream {
    pub(super) fn new(inner: Stream) -> Self {
        GuardedStream {
            inner,
            ahead: BytesMut::new(),
            goodbye: None,
            floods: None,
        }
    }

    /// Shows all further bytes to the detector, whose errors become those of reading.
    pub(super) fn detect_floods(&mut self, detector: FloodDetector) {
        self.floods = Some(Box::new(detector));
    }

    /// Shows the detector the first `length` bytes of `parts`, which were written.
    fn count_written(&mut self, parts: &[io::IoSlice<'_>], mut length: usize) {
        let Some(floods) = &mut self.floods else {
            return;
        };
        for part in parts {
            let written = &part[..length.min(part.len())];
            floods.sent(written);
            length -= written.len();
        }
    }

    /// Shows the detector bytes that were read. Sends `GOAWAY` after a flood, unless that would have to wait.
    fn count_read(&mut self, bytes: &[u8], context: &mut Context<'_>) -> io::Result<()> {
        let Some(floods) = &mut self.floods else {
            return Ok(());
        };
        let result = floods.received(bytes);
        if let (Err(_), Some(goaway)) = (&result, floods.goaway()) {
            let _ = Pin::new(&mut self.inner).poll_write(context, goaway);
            let _ = Pin::new(&mut self.inner).poll_flush(context);
        }
        result
    }

    /// The bytes read ahead and not yet read by the proxy.
    pub(super) fn ahead(&self) -> &[u8] {
        &self.ahead
    }

    /// Discards the first `length` of these bytes. The buffer is freed with the last one, because a
    /// response may take minutes.
    pub(super) fn skip(&mut self, length: usize) {
        self.ahead.advance(length);
        if self.ahead.is_empty() {
            self.ahead = BytesMut::new();
        }
    }

    /// Reads more bytes ahead. Returns 0 at the end of the stream. Cancel-safe.
    pub(super) async fn read_ahead(&mut self) -> io::Result<usize> {
        if self.ahead.capacity() - self.ahead.len() < ROOM / 4 {
            self.ahead.reserve(ROOM);
        }
        self.inner.read_buf(&mut self.ahead).await
    }
}

impl AsyncRead for GuardedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.ahead.is_empty() {
            ready!(Pin::new(&mut self.inner).poll_read(context, buf))?;
        } else {
            let n = self.ahead.len().min(buf.remaining());
            buf.put_slice(&self.ahead[..n]);
            self.skip(n);
        }
        Poll::Ready(self.count_read(&buf.filled()[before..], context))
    }
}

impl AsyncWrite for GuardedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, buf))?;
        self.count_written(&[io::IoSlice::new(buf)], written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, bufs))?;
        self.count_written(bufs, written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Poll::Ready(done) = Pin::new(&mut self.inner).poll_shutdown(context) {
            return Poll::Ready(done);
        }
        let goodbye = self
            .goodbye
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(GOODBYE)));
        let late = || Err(io::ErrorKind::TimedOut.into());
        goodbye.as_mut().poll(context).map(|()| late())
    }
}

#[async_trait]
impl Shutdown for GuardedStream {
    async fn shutdown(&mut self) {
        Shutdown::shutdown(&mut *self.inner).await;
    }
}

impl UniqueID for GuardedStream {
    fn id(&self) -> UniqueIDType {
        self.inner.id()
    }
}

impl Ssl for GuardedStream {
    fn get_ssl(&self) -> Option<&TlsRef> {
        self.inner.get_ssl()
    }

    fn get_ssl_digest(&self) -> Option<Arc<SslDigest>> {
        self.inner.get_ssl_digest()
    }

    fn selected_alpn_proto(&self) -> Option<ALPN> {
        self.inner.selected_alpn_proto()
    }
}

impl GetTimingDigest for GuardedStream {
    fn get_timing_digest(&self) -> Vec<Option<TimingDigest>> {
        self.inner.get_timing_digest()
    }

    fn get_read_pending_time(&self) -> Duration {
        self.inner.get_read_pending_time()
    }

    fn get_write_pending_time(&self) -> Duration {
        self.inner.get_write_pending_time()
    }
}

impl GetProxyDigest for GuardedStream {
    fn get_proxy_digest(&self) -> Option<Arc<ProxyDigest>> {
        self.inner.get_proxy_digest()
    }

    fn set_proxy_digest(&mut self, digest: ProxyDigest) {
        self.inner.set_proxy_digest(digest);
    }
}

impl GetSocketDigest for GuardedStream {
    fn get_socket_digest(&self) -> Option<Arc<SocketDigest>> {
        self.inner.get_socket_digest()
    }

    fn set_socket_digest(&mut self, digest: SocketDigest) {
        self.inner.set_socket_digest(digest);
    }
}

#[async_trait]
impl Peek for GuardedStream {
    async fn try_peek(&mut self, buf: &mut [u8]) -> io::Result<bool> {
        while self.ahead.len() < buf.len() {
            if self.read_ahead().await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        buf.copy_from_slice(&self.ahead[..buf.len()]);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn bytes_read_ahead_come_first_and_none_is_lost() {
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        let mut stream = GuardedStream::new(Box::new(server));
        client.write_all(b"first ").await.unwrap();
        assert_eq!(stream.read_ahead().await.unwrap(), 6);
        client.write_all(b"second").await.unwrap();
        assert_eq!(stream.read_ahead().await.unwrap(), 6);
        assert_eq!(stream.ahead(), b"first second");

        let mut peeked = [0; 14];
        client.write_all(b", third").await.unwrap();
        assert!(stream.try_peek(&mut peeked).await.unwrap());
        assert_eq!(&peeked, b"first second, ");

        drop(client);
        let mut all = Vec::new();
        let mut piece = [0; 5];
        loop {
            match stream.read(&mut piece).await.unwrap() {
                0 => break,
                n => all.extend_from_slice(&piece[..n]),
            }
        }
        assert_eq!(all, b"first second, third");
    }

    #[tokio::test]
    async fn peeking_past_the_end_is_an_error() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut stream = GuardedStream::new(Box::new(server));
        client.write_all(b"short").await.unwrap();
        drop(client);
        let error = stream.try_peek(&mut [0; 24]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(stream.ahead(), b"short");
    }

    #[tokio::test]
    async fn the_buffer_is_freed_once_it_is_read() {
        let (mut client, server) = tokio::io::duplex(128 * 1024);
        let mut stream = GuardedStream::new(Box::new(server));
        client.write_all(&[b'x'; 60_000]).await.unwrap();
        while stream.ahead().len() < 60_000 {
            stream.read_ahead().await.unwrap();
        }
        stream.read_exact(&mut [0; 60_000]).await.unwrap();
        assert_eq!(stream.ahead.capacity(), 0);
        client.write_all(b"next").await.unwrap();
        stream.read_ahead().await.unwrap();
        assert_eq!(stream.ahead(), b"next");
    }
}
