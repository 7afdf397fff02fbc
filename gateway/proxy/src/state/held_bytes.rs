//! Counts the bytes of request bodies that a node holds, for `server.max_held_bodies`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::reply::error_reply::{ErrorReason, ErrorReply, SHED_RETRY};
use crate::state::services::Services;

/// A part of the bytes of all bodies. It counts until it is released or dropped.
#[derive(Debug)]
pub(crate) struct HeldBytes {
    services: Arc<Services>,
    bytes: u64,
}

impl HeldBytes {
    /// Holds nothing yet.
    pub(crate) fn new(services: &Arc<Services>) -> Self {
        let services = services.clone();
        HeldBytes { services, bytes: 0 }
    }

    /// Returns `None` if there is no room.
    pub(crate) fn acquire(services: &Arc<Services>, bytes: usize) -> Option<Self> {
        let mut held = Self::new(services);
        held.add(bytes).then_some(held)
    }

    /// Counts more bytes. Returns false if all bodies together exceed the limit.
    pub(crate) fn add(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        self.bytes += bytes;
        let before = self.services.held_bytes.fetch_add(bytes, Ordering::AcqRel);
        before.saturating_add(bytes) <= self.services.live.load().bounds.max_held_bodies
    }

    pub(crate) fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.services.held_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.release();
    }
}

/// Returns true if at most `percent` of the limit is in use.
pub(crate) fn is_within(services: &Services, percent: u64) -> bool {
    let limit = services.live.load().bounds.max_held_bodies;
    services.held_bytes.load(Ordering::Acquire) <= limit.saturating_mul(percent) / 100
}

/// The reply if a body does not fit.
pub(crate) fn refusal() -> ErrorReply {
    let message = "the gateway's buffer for request bodies is full; retry later";
    let mut reply = ErrorReply::new(ErrorReason::Overloaded, message);
    reply.retry_after = Some(SHED_RETRY);
    reply.closing()
}
