//! Distinguishes the virtual keys that have had the same name, so that none inherits from another.
//!
//! Stored objects and MCP connections belong to a name and a generation. The first generation has no
//! record and is written as the bare name, as in earlier versions. Removing a key begins the next
//! generation; rotating it does not. A key that returns with its last value is the same key.
//!
//! For example, the key `demo` with the value A is generation 0. Once it is removed, a new `demo` with
//! the value B is generation 1, and cannot see the files that A uploaded. If B is removed too and A
//! returns, `demo` is generation 0 again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use policy::{KeyHash, Unit, VirtualKey};
use serde::{Deserialize, Serialize};

use super::{EntityIndex, RecordKind};
use crate::live::LiveConfig;

/// The additions and removals of virtual keys that the store does not have yet, by the name of the key.
pub type UnsavedKeyEvents = BTreeMap<Arc<str>, Vec<KeyEvent>>;

/// How many removed keys are remembered per name. A key that is added again regains its stored objects and
/// MCP connections only while it is remembered.
const REMOVED_MAX: usize = 8;

/// The first 8 bytes of a key's hash. The default stands for an unknown value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Fingerprint(u64);

/// The addition or removal of a key. Repeating an event has no effect, so every node may report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum KeyEvent {
    Added(Fingerprint),
    Removed(Fingerprint),
}

/// The stored history of the virtual keys that have had one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Generations {
    /// The generation of any key of this name whose value is not in `removed`. A generation is a number that
    /// tells apart the keys that have had the same name.
    current: u64,
    pub highest: u64,
    /// Removed keys with their generations, oldest first. Nodes with an older file still serve them.
    removed: VecDeque<(Fingerprint, u64)>,
    /// The counters of the last removed key, until the name is used again. Older records lack this
    /// field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<KeyCounters>,
}

/// The limits of a key, and the team or customer whose usage they have counted.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct KeyCounters {
    pub team: Option<Arc<str>>,
    pub customer: Option<Arc<str>>,
    /// The ids of the key's limits, without the number that each reset of a limit increases.
    #[serde(default)]
    pub limits: BTreeSet<String>,
}

impl KeyCounters {
    pub fn of(key: &VirtualKey) -> Self {
        let limits = key
            .scopes()
            // A person's limits are shared by all their keys, so they do not end with one key.
            .filter(|scope| scope.kind != policy::ScopeKind::Person)
            .flat_map(|scope| scope.limits.iter())
            .filter(|limit| limit.id.unit != Unit::Concurrent)
            .map(|limit| limit.id.without_generation().to_string());
        KeyCounters {
            team: key.team.clone(),
            customer: key.customer.clone(),
            limits: limits.collect(),
        }
    }
}

impl Fingerprint {
    pub fn of(hash: &KeyHash) -> Self {
        Fingerprint(
            hash.0
                .iter()
                .take(8)
                .fold(0, |id, byte| id << 8 | u64::from(*byte)),
        )
    }
}

impl Generations {
    pub fn stored(entries: &EntityIndex, name: &str) -> Self {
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

    /// Forgets that a removed key had this value, so that a key with the same value counts as a new key and
    /// does not inherit the removed key's stored objects.
    pub fn part_from_predecessor(&mut self, value: Fingerprint) {
        self.removed.retain(|(removed, _)| *removed != value);
        self.current = self.highest;
    }

    pub fn after(mut self, events: &[KeyEvent]) -> Self {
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
    /// Returns the name and generation that own a key's stored objects and MCP connections. Returns
    /// `None` for the first generation, whose owner is the bare name.
    pub fn qualified_name(&self, key: &VirtualKey) -> Option<Arc<str>> {
        if !has_history(&self.entries, &key.name) {
            return None;
        }
        let unsaved = self.entries.unsaved_key_events(&key.name);
        let generations = Generations::stored(&self.entries, &key.name).after(unsaved);
        let generation = generations.of(Fingerprint::of(&key.hash));
        // The tab cannot collide with another key's name, because names have no control characters.
        (generation > 0).then(|| format!("{}\t{generation}", key.name).into())
    }
}

pub fn has_history(entries: &EntityIndex, name: &str) -> bool {
    entries.stored(RecordKind::KeyGenerations, name).is_some()
        || !entries.unsaved_key_events(name).is_empty()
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
