//! Records if a request has begun to leave, which decides how a timeout is
//! handled.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;

/// Shows if a provider may have received a request. This is set once a connection
/// has accepted the head; it may stay unset for a request without a body.
#[derive(Clone, Debug, Default)]
pub struct SendProgress(Arc<AtomicBool>);

impl SendProgress {
    /// Returns true if the request has begun to leave.
    pub fn started(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn note_started(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A request body that records its first read, which happens only after a
/// connection has accepted the head.
#[derive(Debug)]
pub(super) struct TrackedBody {
    pub(super) body: Full<Bytes>,
    pub(super) progress: SendProgress,
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.progress.note_started();
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
