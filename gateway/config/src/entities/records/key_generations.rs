//! Distinguishes the virtual keys that have had the same name, so that none inherits from another.
//!
//! Stored objects and MCP connections belong to a name and a generation. The first generation has no
//! record and is written as the bare name, as in earlier versions. Removing a key begins the next
//! generation; rotating it does not. A key that returns with its last value is the same key.

use std::collections::VecDeque;
use std::sync::Arc;

use policy::{KeyHash, Timestamp, VirtualKey};
use serde::{Deserialize, Serialize};

use super::RecordWrite;
use super::key_limits::{KeyCounters, end_overrides};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::entities::entity_index::EntityIndex;
use crate::entities::kind::{EntityKind, RecordKind};
use crate::live::LiveConfig;

/// Number of removed keys of one name that can return.
const REMOVED_MAX: usize = 8;

/// Identifies the value of a key. The default stands for a value that is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Fingerprint(u64);

/// What happens to a name. Repeating an event has no effect, so every node may report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum KeyEvent {
    Added(Fingerprint),
    Removed(Fingerprint),
}

/// The record of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
struct Generations {
    /// The generation of every value that is not in `removed`.
    current: u64,
    highest: u64,
    /// Removed keys with their generations, oldest first. Nodes with an older file still serve them.
    removed: VecDeque<(Fingerprint, u64)>,
    /// The last removed key, until the name is used again. Version 0.3 does not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    predecessor: Option<KeyCounters>,
}

impl Fingerprint {
    pub(super) fn of(hash: &KeyHash) -> Self {
        Fingerprint(
            hash.0
                .iter()
                .take(8)
                .fold(0, |id, byte| id << 8 | u64::from(*byte)),
        )
    }
}

impl Generations {
    fn stored(entries: &EntityIndex, name: &str) -> Self {
        entries
            .record(RecordKind::KeyGenerations, name)
            .unwrap_or_default()
    }

    fn of_removed(&self, value: Fingerprint) -> Option<u64> {
        let found = self.removed.iter().find(|(removed, _)| *removed == value);
        found.map(|(_, generation)| *generation)
    }

    fn of(&self, value: Fingerprint) -> u64 {
        self.of_removed(value).unwrap_or(self.current)
    }

    fn after(mut self, events: &[KeyEvent]) -> Self {
        for event in events {
            match *event {
                KeyEvent::Added(value) => {
                    self.current = self.of(value);
                    self.removed.retain(|(removed, _)| *removed != value);
                }
                KeyEvent::Removed(value) if self.of_removed(value).is_some() => {}
                KeyEvent::Removed(value) => {
                    if self.removed.len() >= REMOVED_MAX {
                        self.removed.pop_front();
                    }
                    self.removed.push_back((value, self.current));
                    self.highest += 1;
                    self.current = self.highest;
                }
            }
        }
        self
    }
}

impl LiveConfig {
    /// Returns the owner of a key's objects and connections; `None` if that is the key's name.
    pub fn qualified_name(&self, key: &VirtualKey) -> Option<Arc<str>> {
        if !has_history(&self.entries, &key.name) {
            return None;
        }
        let unsaved = self.entries.unsaved_key_events(&key.name);
        let generations = Generations::stored(&self.entries, &key.name).after(unsaved);
        let generation = generations.of(Fingerprint::of(&key.hash));
        // No name contains a control character.
        (generation > 0).then(|| format!("{}\t{generation}", key.name).into())
    }
}

impl ActiveConfig {
    /// Returns the event of a key of the API between two configurations.
    pub(super) fn key_event(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        next: &LiveConfig,
        name: &str,
    ) -> Option<KeyEvent> {
        // A key that moves from the file to the store stays the same key.
        if next.entries.replaces_file(EntityKind::VirtualKey, name) {
            return None;
        }
        let value = |config: &LiveConfig| {
            config.entries.stored(EntityKind::VirtualKey, name)?;
            let key = config.policy.seen_key(name);
            Some(
                key.map(|key| Fingerprint::of(&key.hash))
                    .unwrap_or_default(),
            )
        };
        match (value(live), value(next)) {
            (Some(old), None) => Some(KeyEvent::Removed(old)),
            (None, Some(new)) => self.event_of_new_key(state, &live.entries, name, new),
            _ => None,
        }
    }

    /// Returns `None` for the first key of a name.
    pub(super) fn event_of_new_key(
        &self,
        state: &ActiveConfigState,
        entries: &EntityIndex,
        name: &str,
        value: Fingerprint,
    ) -> Option<KeyEvent> {
        if has_history(entries, name) {
            return Some(KeyEvent::Added(value));
        }
        // Earlier versions leave only a tombstone when they delete a key.
        let kind = EntityKind::VirtualKey;
        let was_deleted = state.tombstones.is_after(kind.into(), name, 0)
            || self
                .entity_store
                .get()?
                .was_deleted_at_start(kind.store_word(), name);
        was_deleted.then(|| KeyEvent::Removed(Fingerprint::default()))
    }
}

fn has_history(entries: &EntityIndex, name: &str) -> bool {
    entries.stored(RecordKind::KeyGenerations, name).is_some()
        || !entries.unsaved_key_events(name).is_empty()
}

/// Returns the writes for the events of a name that have led to `config`. `removed` is the key that
/// had the name before them. The MCP approvals and overrides of a key are removed with it.
pub(super) fn after(
    config: &LiveConfig,
    name: &str,
    events: &[KeyEvent],
    removed: Option<KeyCounters>,
    now: Timestamp,
) -> Vec<RecordWrite> {
    let entries = &config.entries;
    let stored = Generations::stored(entries, name);
    let mut next = stored.clone().after(events);
    let mut writes = Vec::new();
    if next.highest > stored.highest {
        let kind = EntityKind::McpApproval;
        let of_key = entries
            .all_stored(kind)
            .filter(|(_, approval)| approval.value()["virtual_key"] == name);
        writes.extend(of_key.map(|(approval, _)| RecordWrite::delete(kind.into(), approval)));
        writes.extend(end_overrides(entries, name, u64::MAX));
        next.predecessor = removed;
    } else if let Some(record) = entries.stored(RecordKind::KeyGenerations, name) {
        // Version 0.3 leaves the overrides when it records a removal.
        writes.extend(end_overrides(entries, name, record.revision));
    }
    if let Some(successor) = config.policy.seen_key(name)
        && let Some(predecessor) = next.predecessor.take()
    {
        writes.extend(predecessor.resets_for(&successor, entries, now));
    }
    if next != stored {
        writes.push(RecordWrite::put(RecordKind::KeyGenerations, name, &next));
    }
    writes
}

#[cfg(test)]
mod tests {
    use super::KeyEvent::{Added, Removed};
    use super::*;

    #[test]
    fn only_a_removal_begins_a_generation() {
        let [a, b, c] = [1, 2, 3].map(Fingerprint);
        let cases: [(&[KeyEvent], [u64; 3]); 6] = [
            (&[Added(a)], [0, 0, 0]),
            (&[Removed(a), Added(b)], [0, 1, 1]),
            // A second node reports the removal later.
            (&[Removed(a), Added(b), Removed(a)], [0, 1, 1]),
            (&[Removed(a), Added(a)], [0, 0, 0]),
            (&[Removed(a), Removed(b), Added(a)], [0, 1, 0]),
            (&[Removed(a), Removed(b), Added(a), Removed(a)], [0, 1, 3]),
        ];
        for (events, expected) in cases {
            let generations = Generations::default().after(events);
            assert_eq!(
                [a, b, c].map(|it| generations.of(it)),
                expected,
                "{events:?}"
            );
        }
    }

    #[test]
    fn a_record_is_bounded() {
        let events: Vec<_> = (0..100).map(Fingerprint).map(Removed).collect();
        let generations = Generations::default().after(&events);
        assert_eq!(
            (generations.removed.len(), generations.current),
            (REMOVED_MAX, 100)
        );
    }
}
