//! Server-sent events of an MCP server, bounded in size.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use gateway_net::upstream::{ResponseBody, ResponseError};
use http_body_util::BodyExt;
use sse_stream::Sse;
use sse_stream_parser::SseByteStream;
use thiserror::Error;

use crate::flow::{Flood, FlowLimit};
use crate::unicode::RepairedLines;

/// The events of a response.
pub(crate) type EventStream = BoxStream<'static, Result<Sse, sse_stream::Error>>;

/// Why the events of a response end early.
#[derive(Debug, Error)]
pub(crate) enum EventError {
    #[error(transparent)]
    Body(#[from] ResponseError),
    #[error("an event is larger than {0} bytes")]
    TooLarge(usize),
    #[error(transparent)]
    Flood(#[from] Flood),
}

/// Returns the events in `body`. One that is larger than `max_event` is an error.
pub(crate) fn events(body: ResponseBody, max_event: usize) -> EventStream {
    let bytes = BoundedBytes {
        inner: body.into_data_stream().boxed(),
        size: EventSize::new(max_event),
        flow: FlowLimit::new(max_event.saturating_mul(4)),
        has_failed: false,
    };
    SseByteStream::new(RepairedLines::new(bytes, max_event))
        .map_ok(|block| Sse {
            event: block.event,
            data: block.data,
            id: block.id,
            retry: block.retry,
        })
        .map_err(|error| match error {
            sse_stream_parser::Error::Body(cause) => sse_stream::Error::Body(cause),
            other => sse_stream::Error::Body(other.into()),
        })
        .boxed()
}

/// Returns true if the events ended because one was too large.
pub(crate) fn is_too_large(error: &sse_stream::Error) -> bool {
    let sse_stream::Error::Body(cause) = error else {
        return false;
    };
    matches!(cause.downcast_ref(), Some(EventError::TooLarge(_)))
}

struct BoundedBytes {
    inner: BoxStream<'static, Result<Bytes, ResponseError>>,
    size: EventSize,
    flow: FlowLimit,
    has_failed: bool,
}

impl Stream for BoundedBytes {
    type Item = Result<Bytes, EventError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        let Some(read) = ready!(self.inner.poll_next_unpin(context)) else {
            return Poll::Ready(None);
        };
        let checked = read.map_err(EventError::from).and_then(|bytes| {
            self.flow.take(bytes.len())?;
            self.size.add(&bytes)?;
            Ok(bytes)
        });
        self.has_failed = checked.is_err();
        Poll::Ready(Some(checked))
    }
}

/// The size of the event that is being received. An empty line ends it.
#[derive(Debug)]
struct EventSize {
    max: usize,
    size: usize,
    is_line_empty: bool,
}

impl EventSize {
    fn new(max: usize) -> Self {
        EventSize {
            max,
            size: 0,
            is_line_empty: true,
        }
    }

    fn add(&mut self, bytes: &[u8]) -> Result<(), EventError> {
        // A carriage return before the line feed belongs to neither of two lines.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = line
                .iter()
                .filter(|byte| !matches!(byte, b'\n' | b'\r'))
                .count();
            self.size += text;
            self.is_line_empty &= text == 0;
            if self.size > self.max {
                return Err(EventError::TooLarge(self.max));
            }
            if line.ends_with(b"\n") {
                if self.is_line_empty {
                    self.size = 0;
                }
                self.is_line_empty = true;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_is_that_of_one_event() {
        for (chunks, fits) in [
            (&["data: 1234\n\n", "data: 1234\n\n"][..], true),
            (&["data: 1234\r\n", "\r\n", "data: 1234\r\n\r\n"], true),
            (&["data", ": 1234\n", "\ndata: 1234"], true),
            (&["data: 12345"], false),
            (&["data: 1\n", "data: 2\n"], false),
            (&["data: 1234\n\n", "data: 12345\n\n"], false),
        ] {
            let mut size = EventSize::new(10);
            let mut added = chunks.iter().map(|chunk| size.add(chunk.as_bytes()));
            assert_eq!(added.all(|added| added.is_ok()), fits, "{chunks:?}");
        }
    }
}
