//! A provider's response on its way from the attempts to the relay.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use gateway_embeddings::Encoding;
use gateway_net::upstream::{ResponseBody, ResponseError, Upstream};
use gateway_protocol::ApiOperation;
use gateway_protocol::translation::ResponseTranslation;
use http::response::Parts;
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;

/// A provider's response whose head has arrived. The client has received nothing yet.
pub(crate) struct UpstreamResponse {
    pub parts: Parts,
    pub body: Body,
    pub upstream: Arc<Upstream>,
    /// For a response that is not streamed: the deadline for its first content other than keep-alives.
    pub content_by: Option<Instant>,
    pub hide_usage: bool,
    /// The API in which the provider responds, which may differ from the client's.
    pub endpoint: ApiOperation,
    /// How to translate the response; `None` if it passes unmodified.
    pub translation: Option<Arc<ResponseTranslation>>,
    /// For embeddings that the provider has written: the encoding that the client expects.
    pub vector_encoding: Option<Encoding>,
    /// When the timeout of the whole request expires.
    pub deadline: Instant,
    /// When the head was received.
    pub head_at: Instant,
}

/// The body of a response to relay.
#[derive(Debug)]
pub(crate) enum Body {
    Flowing(ResponseBody),
    /// A stream whose first events were read already.
    Opened {
        ahead: VecDeque<Result<Bytes, ResponseError>>,
        rest: ResponseBody,
    },
    /// A short body that was already read to its end; `None` after `frame` has returned it.
    Whole(Option<Bytes>),
}

impl Body {
    /// Returns true if `frame` is known to have no more data. Never waits.
    pub(crate) fn is_over(&self) -> bool {
        match self {
            Body::Flowing(body) => body.is_end_stream(),
            Body::Opened { ahead, rest } => ahead.is_empty() && rest.is_end_stream(),
            Body::Whole(bytes) => bytes.is_none(),
        }
    }

    /// The next part, like `BodyExt::frame`. Cancel-safe.
    pub(crate) async fn frame(&mut self) -> Option<Result<Frame<Bytes>, ResponseError>> {
        match self {
            Body::Flowing(body) => body.frame().await,
            Body::Opened { ahead, rest } => match ahead.pop_front() {
                Some(read) => Some(read.map(Frame::data)),
                None => rest.frame().await,
            },
            Body::Whole(bytes) => bytes.take().map(|bytes| Ok(Frame::data(bytes))),
        }
    }
}
