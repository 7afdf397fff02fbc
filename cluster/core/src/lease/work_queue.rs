//! A first-in, first-out queue of counters, each at most once.

use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    positions: BTreeMap<Arc<str>, u64>,
    counters: BTreeMap<u64, Arc<str>>,
    next: u64,
}

impl WorkQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.counters.is_empty()
    }

    pub(super) fn insert(&mut self, counter: Arc<str>) {
        if !self.positions.contains_key(&counter) {
            self.next += 1;
            self.positions.insert(Arc::clone(&counter), self.next);
            self.counters.insert(self.next, counter);
        }
    }

    pub(super) fn extend(&mut self, counters: impl IntoIterator<Item = Arc<str>>) {
        counters
            .into_iter()
            .for_each(|counter| self.insert(counter));
    }

    pub(super) fn remove(&mut self, counter: &str) {
        if let Some(position) = self.positions.remove(counter) {
            self.counters.remove(&position);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Arc<str>> {
        let (_, counter) = self.counters.pop_first()?;
        self.positions.remove(&counter);
        Some(counter)
    }
}
