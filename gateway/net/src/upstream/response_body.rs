//! The body of a provider's response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use gateway_protocol::bedrock::{EventStreamDecoder, InvalidFrame, StreamOperation};
use http::Response;
use http::header::{self, HeaderValue};
use http_body::{Body, Frame};

use super::client::WireBody;
use super::error::BoxError;

/// The content type of Bedrock's streams.
const EVENT_STREAM_TYPE: &[u8] = b"application/vnd.amazon.eventstream";

/// The body of a provider's response cannot be read to its end.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] BoxError),
    /// The binary events are damaged.
    #[error("the events cannot be read: {0}")]
    Frame(String),
}

impl From<InvalidFrame> for ResponseError {
    fn from(error: InvalidFrame) -> Self {
        ResponseError::Frame(error.to_string())
    }
}

/// The streamed body of a provider's response. Dropping it before its end
/// cancels the request at the provider.
#[derive(Debug)]
pub struct ResponseBody {
    body: Box<WireBody>,
    /// Turns the binary events of Bedrock into server-sent events.
    decoder: Option<EventStreamDecoder>,
}

impl ResponseBody {
    pub(super) fn new(body: WireBody) -> Self {
        ResponseBody {
            body: Box::new(body),
            decoder: None,
        }
    }

    /// Takes the body of a response to `operation`. The headers of one with binary events are
    /// changed to those of server-sent events.
    pub(super) fn from_response(
        operation: StreamOperation,
        response: Response<WireBody>,
    ) -> Response<Self> {
        let (mut parts, body) = response.into_parts();
        let kind = parts.headers.get(header::CONTENT_TYPE);
        let is_binary = kind.is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM_TYPE));
        if is_binary {
            let events = HeaderValue::from_static("text/event-stream");
            parts.headers.insert(header::CONTENT_TYPE, events);
            parts.headers.remove(header::CONTENT_LENGTH);
        }
        let body = ResponseBody {
            body: Box::new(body),
            decoder: is_binary.then(|| EventStreamDecoder::new(operation)),
        };
        Response::from_parts(parts, body)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = ResponseError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseError>>> {
        let this = &mut *self;
        let data = match ready!(this.body.poll_data(context)) {
            None => {
                let rest = this.decoder.take().map_or(Ok(()), |decoder| decoder.end());
                return Poll::Ready(rest.err().map(|error| Err(error.into())));
            }
            Some(data) => data?,
        };
        let Some(decoder) = &mut this.decoder else {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        };
        let mut events = Vec::with_capacity(data.len());
        decoder.push(&data, &mut events)?;
        Poll::Ready(Some(Ok(Frame::data(events.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_none() && self.body.is_end_stream()
    }
}
