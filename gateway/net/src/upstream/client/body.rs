//! The body of a response, as it comes from either version of HTTP.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http_body::Body;
use hyper::body::Incoming;

use super::connection_pool::{Pooled, SharedPool};
use super::http1::Http1Connection;
use super::http2::Http2Stream;
use crate::upstream::error::BoxError;

/// Chunks that have arrived together are joined up to about this size.
const JOINED_MAX: usize = 64 * 1024;

/// It ends without an error only if the server has completed the response. Trailers are dropped.
pub(in crate::upstream) struct WireBody {
    /// `None` after the end, when the connection is free for the next request.
    source: Option<Source>,
    /// It is reported after the data that came before it.
    error: Option<BoxError>,
}

pub(super) enum Source {
    Http1(Incoming, Pooled<Http1Connection>, SharedPool),
    Http2(RecvStream, Http2Stream),
}

impl WireBody {
    pub(super) fn new(source: Source) -> Self {
        let is_empty = source.is_end_stream();
        let mut body = WireBody {
            source: Some(source),
            error: None,
        };
        if is_empty {
            body.complete();
        }
        body
    }

    pub(in crate::upstream) fn is_end_stream(&self) -> bool {
        self.source.is_none() && self.error.is_none()
    }

    /// Returns all that has arrived, so that it reaches the client in one write. Never waits for more.
    pub(in crate::upstream) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BoxError>>> {
        let Some(first) = ready!(self.poll_chunk(cx)) else {
            return Poll::Ready(self.error.take().map(Err));
        };
        let (mut rest, mut length) = (Vec::new(), first.len());
        while length < JOINED_MAX
            && let Poll::Ready(Some(chunk)) = self.poll_chunk(cx)
        {
            length += chunk.len();
            rest.push(chunk);
        }
        if rest.is_empty() {
            return Poll::Ready(Some(Ok(first)));
        }
        let mut joined = BytesMut::with_capacity(length);
        joined.extend(std::iter::once(first).chain(rest));
        Poll::Ready(Some(Ok(joined.freeze())))
    }

    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while let Some(source) = &mut self.source {
            match ready!(source.poll_chunk(cx)) {
                None => self.complete(),
                Some(Err(error)) => (self.source, self.error) = (None, Some(error)),
                Some(Ok(chunk)) if chunk.is_empty() => {}
                Some(Ok(chunk)) => return Poll::Ready(Some(chunk)),
            }
        }
        Poll::Ready(None)
    }

    fn complete(&mut self) {
        match self.source.take() {
            Some(Source::Http1(_, connection, pool)) => pool.lock().release_http1(connection),
            Some(Source::Http2(_, ref mut stream)) => stream.is_complete = true,
            None => {}
        }
    }
}

impl Source {
    fn is_end_stream(&self) -> bool {
        match self {
            Source::Http1(body, ..) => body.is_end_stream(),
            Source::Http2(body, _) => body.is_end_stream(),
        }
    }

    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BoxError>>> {
        match self {
            Source::Http1(body, pooled, _) => {
                let frame = pooled
                    .connection
                    .poll_with(cx, |cx| Pin::new(&mut *body).poll_frame(cx));
                frame
                    .map_ok(|it| it.into_data().unwrap_or_default())
                    .map_err(Into::into)
            }
            Source::Http2(body, _) => {
                let chunk = ready!(body.poll_data(cx)?);
                body.flow_control()
                    .release_capacity(chunk.as_ref().map_or(0, Bytes::len))?;
                Poll::Ready(chunk.map(Ok))
            }
        }
    }
}

impl std::fmt::Debug for WireBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WireBody").finish_non_exhaustive()
    }
}
