//! Recent deletions of entities.
//!
//! Changes arrive in order from the store, but a peer may send one again later.
//! A tombstone prevents such a late body from restoring a deleted entity. Only
//! the last [`MOST`] deletions are kept: older ones have arrived in order long
//! ago.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gateway_config::index::RecordKind;

/// Deletions that are remembered.
const MOST: usize = 4_096;

/// The revisions of the last deletions.
#[derive(Debug, Default)]
pub(crate) struct EntityTombstones {
    revisions: BTreeMap<(RecordKind, Arc<str>), u64>,
    order: VecDeque<(RecordKind, Arc<str>)>,
}

impl EntityTombstones {
    /// Notes a deletion.
    pub(super) fn note(&mut self, class: RecordKind, name: &str, revision: u64) {
        let key = (class, Arc::<str>::from(name));
        let known = self.revisions.insert(key.clone(), revision);
        if known.is_some() {
            return;
        }
        self.order.push_back(key);
        if self.order.len() > MOST
            && let Some(oldest) = self.order.pop_front()
        {
            self.revisions.remove(&oldest);
        }
    }

    /// Returns true if the entity was deleted at `revision` or later.
    pub(super) fn is_after(&self, class: RecordKind, name: &str, revision: u64) -> bool {
        let key = (class, Arc::<str>::from(name));
        let gone = self.revisions.get(&key);
        gone.is_some_and(|gone| *gone >= revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_are_remembered_and_bounded() {
        let mut gone = EntityTombstones::default();
        for revision in 1..=2 * MOST as u64 {
            gone.note(RecordKind::LimitReset, &format!("n{revision}"), revision);
        }
        assert_eq!(gone.revisions.len(), MOST);
        let newest = 2 * MOST as u64;
        let name = format!("n{newest}");
        assert!(gone.is_after(RecordKind::LimitReset, &name, newest));
        assert!(!gone.is_after(RecordKind::LimitReset, &name, newest + 1));
        assert!(!gone.is_after(RecordKind::Revocation, &name, 1));
        assert!(!gone.is_after(RecordKind::LimitReset, "n1", 1), "long ago");
    }
}
