//! The slots of a sliding window, allocated in groups when they are first written.
//!
//! A node may count 100,000 end users, and most of them send a few requests in a row. Their windows
//! then need one group of slots, while a busy window has all of them.

#[cfg(all(test, loom))]
use loom::sync::atomic::AtomicU64;
#[cfg(not(all(test, loom)))]
use std::sync::atomic::AtomicU64;

use once_cell::race::OnceBox;

/// The number of slots in a group, which fills one cache line.
const GROUP: usize = 8;

/// One slot for each sub-window, by its index modulo [`Slots::COUNT`]. A slot that was never written is 0.
#[derive(Debug)]
pub(super) struct Slots<const GROUPS: usize>([OnceBox<[AtomicU64; GROUP]>; GROUPS]);

impl<const GROUPS: usize> Slots<GROUPS> {
    pub(super) const COUNT: i64 = (GROUPS * GROUP) as i64;

    pub(super) fn new() -> Self {
        let slots = Self(std::array::from_fn(|_| OnceBox::new()));
        // Allocate all slots now: loom does not model `OnceBox`, and would report lazy allocation as a race.
        #[cfg(all(test, loom))]
        (0..Self::COUNT).for_each(|index| _ = slots.allocate(index));
        slots
    }

    /// Returns the slot of a sub-window, or `None` if nothing was ever written to its group.
    pub(super) fn get(&self, index: i64) -> Option<&AtomicU64> {
        let position = Self::position(index);
        Some(&self.0[position / GROUP].get()?[position % GROUP])
    }

    pub(super) fn allocate(&self, index: i64) -> &AtomicU64 {
        let position = Self::position(index);
        &self.0[position / GROUP].get_or_init(Box::default)[position % GROUP]
    }

    fn position(index: i64) -> usize {
        usize::try_from(index.rem_euclid(Self::COUNT)).unwrap_or(0)
    }
}
