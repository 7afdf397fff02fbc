//! The exact response cache of a node. `hooks::cache_key` decides which requests are the same.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_net::clock;
use moka::Expiry;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;
use policy::NanoUsd;
use ring::digest::{Context, SHA256};
use tokio::sync::watch;

use crate::state::services::Services;

/// The memory of an entry besides its content.
const ENTRY_BYTES: usize = 400;
/// The names and types that calls of tools have in JSON. Within a text, the quotes would be escaped.
const TOOL_CALL_MARKS: [&str; 5] = [
    r#""arguments""#,
    r#""call_id""#,
    r#""custom""#,
    r#""functionCall""#,
    r#""tool_use""#,
];

pub(crate) type Digest = [u8; 32];

/// Hashes parts with their lengths, so that no two lists are confused.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let mut digest = Digest::default();
    digest.copy_from_slice(hash.finish().as_ref());
    digest
}

pub(crate) fn weight(content_bytes: usize) -> u32 {
    u32::try_from(ENTRY_BYTES + content_bytes).unwrap_or(u32::MAX)
}

pub struct ResponseCache {
    entries: Cache<Digest, CachedResponse>,
    /// The requests that identical ones can wait for.
    in_flight: Mutex<HashMap<Digest, watch::Sender<()>>>,
    generation: AtomicU64,
}

/// A complete success, as its client received it.
#[derive(Clone)]
pub(crate) struct CachedResponse {
    pub(crate) body: Bytes,
    pub(crate) model: Option<Arc<str>>,
    pub(crate) cost: NanoUsd,
    pub(crate) stored_at: Instant,
    ttl: Duration,
}

/// Stores the response of a request. Identical requests go on when it is dropped.
#[derive(Debug)]
pub(crate) struct CacheFill {
    services: Arc<Services>,
    key: Digest,
    ttl: Duration,
    /// Set if it is the one in `in_flight`.
    waiters: Option<watch::Sender<()>>,
}

struct OwnTtl;

impl Expiry<Digest, CachedResponse> for OwnTtl {
    fn expire_after_create(
        &self,
        _: &Digest,
        entry: &CachedResponse,
        _: Instant,
    ) -> Option<Duration> {
        Some(entry.ttl)
    }

    fn expire_after_update(
        &self,
        _: &Digest,
        entry: &CachedResponse,
        _: Instant,
        _: Option<Duration>,
    ) -> Option<Duration> {
        Some(entry.ttl)
    }
}

impl ResponseCache {
    pub fn new(bytes: u64) -> Self {
        let entries = Cache::builder()
            .max_capacity(bytes)
            .weigher(|_, entry: &CachedResponse| weight(entry.body.len()));
        Self {
            entries: entries
                .eviction_policy(EvictionPolicy::lru())
                .expire_after(OwnTtl)
                .build(),
            in_flight: Mutex::default(),
            generation: AtomicU64::new(0),
        }
    }

    pub(crate) fn find(&self, key: &Digest, max_age: Duration) -> Option<CachedResponse> {
        self.entries
            .get(key)
            .filter(|it| it.stored_at.elapsed() < max_age)
    }

    /// Frees the memory after a purge. The entries are unreachable already: keys contain the generation.
    pub(crate) fn advance_to(&self, generation: u64) {
        if self.generation.fetch_max(generation, Ordering::Relaxed) < generation {
            self.entries.invalidate_all();
        }
    }
}

impl CacheFill {
    /// If an identical request is in flight, it also returns a channel that closes at its end.
    pub(crate) fn begin(
        services: &Arc<Services>,
        key: Digest,
        ttl: Duration,
    ) -> (Self, Option<watch::Receiver<()>>) {
        let (waiters, first) = match services.cache.in_flight.lock().entry(key) {
            Entry::Occupied(first) => (None, Some(first.get().subscribe())),
            Entry::Vacant(free) => (Some(free.insert(watch::Sender::new(())).clone()), None),
        };
        (
            Self {
                services: services.clone(),
                key,
                ttl,
                waiters,
            },
            first,
        )
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters
            .as_ref()
            .is_some_and(|it| it.receiver_count() > 0)
    }

    /// Leaves out a response that calls tools, because its client would run them again.
    pub(crate) fn store(&self, body: &[u8], model: Option<Arc<str>>, cost: NanoUsd) {
        if TOOL_CALL_MARKS
            .iter()
            .all(|mark| memchr::memmem::find(body, mark.as_bytes()).is_none())
        {
            // A copy has no spare capacity, which the weight would miss.
            let entry = CachedResponse {
                body: Bytes::copy_from_slice(body),
                model,
                cost,
                stored_at: clock::monotonic(),
                ttl: self.ttl,
            };
            self.services.cache.entries.insert(self.key, entry);
        }
    }
}

impl Drop for CacheFill {
    fn drop(&mut self) {
        if self.waiters.is_some() {
            self.services.cache.in_flight.lock().remove(&self.key);
        }
    }
}

/// Without the responses.
impl std::fmt::Debug for ResponseCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResponseCache").finish_non_exhaustive()
    }
}
