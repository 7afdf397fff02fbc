//! Counts the bytes of request bodies that a node holds, for `server.max_held_bodies`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::reply::error_reply::{ErrorReason, ErrorReply, SHED_RETRY};
use crate::state::services::Services;

/// Bodies above this size leave an eighth of the limit to smaller ones.
const SMALL_MAX: u64 = 128 * 1024;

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
        let own = self.bytes;
        let bytes = bytes as u64;
        self.bytes += bytes;
        let before = self.services.held_bytes.fetch_add(bytes, Ordering::AcqRel);
        let mut limit = self.services.live.load().bounds.max_held_bodies;
        // A body of `max_body` must pass when it is alone.
        if self.bytes > SMALL_MAX && before > own {
            limit -= limit / 8;
        }
        before.saturating_add(bytes) <= limit
    }

    /// Counts `bytes` in all from now on. If there is no room for more, returns false and counts none.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let Some(less) = self.bytes.checked_sub(bytes as u64) else {
            let fits = self.add(bytes - self.bytes as usize);
            if !fits {
                self.release();
            }
            return fits;
        };
        if less > 0 {
            self.bytes -= less;
            self.services.held_bytes.fetch_sub(less, Ordering::AcqRel);
        }
        true
    }

    pub(crate) fn release(&mut self) {
        self.resize(0);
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
