//! What a model server has room for: concurrent requests, and the conversations in its cache.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use super::{Endpoint, EndpointState};

/// Far more than the cache of a server holds.
const BUCKETS: u64 = 2_048;
const PER_BUCKET: usize = 4;

/// One unit of an endpoint's capacity, until it is dropped.
pub struct EndpointSlot {
    endpoint: Arc<EndpointState>,
    on_release: Option<Box<dyn FnOnce() + Send + Sync>>,
}

/// The conversations that this node has last sent to an endpoint. A new one displaces the oldest
/// in its bucket.
#[derive(Debug, Default)]
pub struct CachedConversations(OnceLock<Box<[[AtomicU64; PER_BUCKET]]>>);

impl Endpoint {
    pub fn is_full(&self) -> bool {
        self.config
            .capacity
            .is_some_and(|most| self.state.slots.load(Ordering::Relaxed) >= most)
    }

    /// Returns `None` if the endpoint is at its capacity.
    pub fn take_slot(
        &self,
        on_release: impl FnOnce() + Send + Sync + 'static,
    ) -> Option<EndpointSlot> {
        let most = self.config.capacity.unwrap_or(u32::MAX);
        self.state
            .slots
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |taken| {
                (taken < most).then(|| taken + 1)
            })
            .ok()?;
        Some(EndpointSlot {
            endpoint: Arc::clone(&self.state),
            on_release: Some(Box::new(on_release)),
        })
    }
}

impl Drop for EndpointSlot {
    fn drop(&mut self) {
        self.endpoint.slots.fetch_sub(1, Ordering::SeqCst);
        if let Some(on_release) = self.on_release.take() {
            on_release();
        }
    }
}

impl std::fmt::Debug for EndpointSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EndpointSlot").finish_non_exhaustive()
    }
}

impl CachedConversations {
    fn bucket(&self, conversation: u64) -> &[AtomicU64] {
        &self
            .0
            .get_or_init(|| (0..BUCKETS).map(|_| Default::default()).collect())
            [(conversation % BUCKETS) as usize]
    }

    pub fn contains(&self, conversation: u64) -> bool {
        self.bucket(conversation)
            .iter()
            .any(|it| it.load(Ordering::Relaxed) == conversation)
    }

    pub fn set(&self, conversation: u64, is_cached: bool) {
        let bucket = self.bucket(conversation);
        match bucket
            .iter()
            .find(|it| it.load(Ordering::Relaxed) == conversation)
        {
            Some(entry) if !is_cached => entry.store(0, Ordering::Relaxed),
            None if is_cached => {
                bucket.iter().fold(conversation, |newer, entry| {
                    entry.swap(newer, Ordering::Relaxed)
                });
            }
            _ => {}
        }
    }
}
