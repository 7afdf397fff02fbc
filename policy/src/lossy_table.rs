//! A lock-free, direct-mapped table of a fixed size, for facts that a node may forget.
//!
//! A new entry replaces the one in its slot, and a race can mix up the numbers of two entries.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Keeps `N` numbers under a tag, which is the hash of their owner. An entry is lost when another tag takes
/// its slot.
#[derive(Debug)]
pub(crate) struct LossyTable<const N: usize, const SLOTS: u64 = 8_192>(
    Box<[(AtomicU64, [AtomicU64; N])]>,
);

/// Returns the tag under which a table keeps the numbers of `owner`.
pub(crate) fn tag(owner: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    owner.hash(&mut hasher);
    hasher.finish()
}

impl<const N: usize, const SLOTS: u64> Default for LossyTable<N, SLOTS> {
    fn default() -> Self {
        let empty = |_| (AtomicU64::new(0), [const { AtomicU64::new(0) }; N]);
        Self((0..SLOTS).map(empty).collect())
    }
}

impl<const N: usize, const SLOTS: u64> LossyTable<N, SLOTS> {
    pub(crate) fn load(&self, tag: u64) -> Option<[u64; N]> {
        let (owner, values) = &self.0[(tag % SLOTS) as usize];
        (owner.load(Relaxed) == tag).then(|| values.each_ref().map(|it| it.load(Relaxed)))
    }

    pub(crate) fn store(&self, tag: u64, values: [u64; N]) {
        let (owner, places) = &self.0[(tag % SLOTS) as usize];
        for (place, value) in places.iter().zip(values) {
            place.store(value, Relaxed);
        }
        owner.store(tag, Relaxed);
    }
}
