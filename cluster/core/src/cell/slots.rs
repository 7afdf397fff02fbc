//! Maps counter names to small numbers (slots), with a value for each.
//!
//! [`Slots::free`] makes a slot available for another counter, so no copy of it may be in use then.

use slab::Slab;
use std::collections::BTreeSet;
use std::collections::HashMap;
use std::sync::Arc;

/// The number of a counter within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Slot(u32);

impl Slot {
    pub(crate) const FIRST: Self = Self(0);
    pub(crate) const LAST: Self = Self(u32::MAX);
}

/// Values by counter name.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    /// Never iterated, because its order is not deterministic.
    by_text: HashMap<Arc<str>, Slot>,
    entries: Slab<(Arc<str>, T)>,
    /// One more than the largest slot so far.
    end: usize,
}

impl<T> Slots<T> {
    pub(crate) fn new() -> Self {
        Self {
            by_text: HashMap::new(),
            entries: Slab::new(),
            end: 0,
        }
    }

    pub(crate) fn find(&self, text: &str) -> Option<Slot> {
        self.by_text.get(text).copied()
    }

    /// Returns the slot of a counter name. Creates it if there is none.
    pub(crate) fn find_or_insert(&mut self, text: &Arc<str>, make: impl FnOnce() -> T) -> Slot {
        if let Some(slot) = self.find(text) {
            return slot;
        }
        let key = self.entries.insert((Arc::clone(text), make()));
        // Cells are bounded far below 2^32.
        let slot = Slot(u32::try_from(key).expect("fewer slots than cells"));
        self.end = self.end.max(key + 1);
        self.by_text.insert(Arc::clone(text), slot);
        slot
    }

    pub(crate) fn at(&self, slot: Slot) -> Option<&T> {
        self.entries.get(slot.0 as usize).map(|(_, value)| value)
    }

    pub(crate) fn at_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.entries
            .get_mut(slot.0 as usize)
            .map(|(_, value)| value)
    }

    pub(crate) fn text(&self, slot: Slot) -> Option<&Arc<str>> {
        self.entries.get(slot.0 as usize).map(|(text, _)| text)
    }

    pub(crate) fn free(&mut self, slot: Slot) -> Option<T> {
        let (text, value) = self.entries.try_remove(slot.0 as usize)?;
        self.by_text.remove(&text);
        Some(value)
    }

    /// Returns the used slots among the next `most` ones from `from` on, and where to continue
    /// (`None` at the end).
    pub(crate) fn some_from(&self, from: Slot, most: usize) -> (Vec<Slot>, Option<Slot>) {
        let start = from.0 as usize;
        let end = (start + most).min(self.end);
        let taken = (start..end)
            .filter(|at| self.entries.contains(*at))
            .map(|at| Slot(at as u32))
            .collect();
        let next = (end < self.end).then_some(Slot(end as u32));
        (taken, next)
    }
}

/// Returns at most `most` of the slots, beginning at `next`, so that all have their turn.
pub(crate) fn in_turn(slots: &BTreeSet<Slot>, next: &mut Slot, most: usize) -> BTreeSet<Slot> {
    let after = slots.range(*next..);
    let before = slots.range(..*next);
    let mut turn = after.chain(before).copied();
    let some = turn.by_ref().take(most).collect();
    *next = turn.next().unwrap_or(Slot::FIRST);
    some
}
