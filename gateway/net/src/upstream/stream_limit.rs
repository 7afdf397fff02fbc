//! Learns how many concurrent streams a server allows on a connection.
//!
//! Hyper's client does not expose the settings of a server, so they are read from the frames that pass
//! (RFC 9113, sections 4.1 and 6.5).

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

use crate::http2_frames::FrameCursor;

const SETTINGS: u8 = 4;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
const SETTING_BYTES: usize = 6;

/// What a server has announced last, plus one; zero if it is unknown.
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
    parser: SettingsParser,
}

/// Follows the frames of a server.
#[derive(Debug, Default)]
struct SettingsParser {
    frames: FrameCursor,
    position: Position,
    /// The beginning of a setting.
    setting: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Start,
    Settings,
    OtherFrame,
    /// The server speaks HTTP/1.1.
    NoFrames,
}

impl StreamLimit {
    /// `None` before the first connection.
    pub(super) fn get(&self) -> Option<usize> {
        self.0.load(Ordering::Relaxed).checked_sub(1)
    }

    pub(super) fn set(&self, streams: usize) {
        self.0.store(streams.saturating_add(1), Ordering::Relaxed);
    }
}

impl SettingsParser {
    /// Reads the next bytes of a connection. Returns the last limit in them.
    fn push(&mut self, mut bytes: &[u8]) -> Option<usize> {
        let mut limit = None;
        while self.position != Position::NoFrames {
            if self.position == Position::Settings {
                let payload = self.frames.payload(&mut bytes);
                limit = self.read_settings(payload).or(limit);
            }
            let Some(header) = self.frames.next_header(&mut bytes) else {
                break;
            };
            if self.position == Position::Start {
                limit = Some(usize::MAX);
            }
            self.position = match (header.kind, self.position) {
                (SETTINGS, _) => Position::Settings,
                (_, Position::Start) => Position::NoFrames,
                _ => Position::OtherFrame,
            };
        }
        limit
    }

    fn read_settings(&mut self, payload: &[u8]) -> Option<usize> {
        self.setting.extend_from_slice(payload);
        let (settings, rest) = self.setting.as_chunks::<SETTING_BYTES>();
        let limit = settings.iter().rev().find_map(|setting| {
            let value = setting.strip_prefix(&MAX_CONCURRENT_STREAMS)?;
            Some(u32::from_be_bytes(*value.first_chunk()?) as usize)
        });
        self.setting = rest.to_vec();
        limit
    }
}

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
                parser: SettingsParser::default(),
            }))
        })
    }
}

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
        if let Some(streams) = self.parser.push(&buffer.filled()[before..]) {
            self.limit.set(streams);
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
    fn the_last_limit_counts_however_the_bytes_arrive() {
        let empty = &b"\0\0\0\x04\0\0\0\0\0"[..];
        let ten = &b"\0\0\x0c\x04\0\0\0\0\0\0\x04\0\x01\0\0\0\x03\0\0\0\x0a"[..];
        let eight = &b"\0\0\x06\x04\0\0\0\0\0\0\x03\0\0\0\x08"[..];
        let data_header = &b"\0\0\x0f\0\0\0\0\0\x01"[..];
        for (frames, expected) in [
            (vec![empty], usize::MAX),
            (vec![ten, empty], 10),
            (vec![ten, data_header, eight], 10),
            (vec![ten, data_header, eight, eight], 8),
            (vec![b"HTTP/1.1 200 OK\r\n\r\n", eight], usize::MAX),
        ] {
            let bytes = frames.concat();
            for size in 1..=bytes.len() {
                let mut parser = SettingsParser::default();
                let limits = bytes.chunks(size).filter_map(|part| parser.push(part));
                assert_eq!(limits.last(), Some(expected), "{frames:?} by {size}");
            }
        }
    }
}
