//! Records when a name passes from one virtual key to the next.

use policy::{KeyHash, Timestamp};

use super::RecordWrite;
use super::key_limits::{end_overrides, resets_for};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use gateway_config::index::EntityIndex;
use gateway_config::index::{EntityKind, RecordKind};
use gateway_config::index::{Fingerprint, Generations, KeyCounters, KeyEvent, has_history};
use gateway_config::live::LiveConfig;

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
        // Without a value, a key that returns cannot be told from another one with its name.
        let has_other_owner =
            (&predecessor.team, &predecessor.customer) != (&successor.team, &successor.customer);
        if has_other_owner && successor.hash == KeyHash::without_value(name) {
            next.part_from_predecessor(Fingerprint::of(&successor.hash));
        }
        writes.extend(resets_for(&predecessor, &successor, entries, now));
    }
    if next != stored {
        writes.push(RecordWrite::put(RecordKind::KeyGenerations, name, &next));
    }
    writes
}
