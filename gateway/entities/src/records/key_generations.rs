//! Records when a name passes from one virtual key to the next.

use policy::{KeyHash, Timestamp};

use super::RecordWrite;
use super::key_limits::{end_overrides, resets_for};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use gateway_config::index::{
    EntityIndex, EntityKind, Fingerprint, Generations, KeyCounters, KeyEvent, RecordKind,
    has_history,
};
use gateway_config::live::LiveConfig;

impl ActiveConfig {
    /// Returns whether the stored key `name` was added or removed between `live` and `next`.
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

    /// Returns the event to record for a new key, or `None` if no key has had this name before.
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
        // A key that an older version of Tyr deleted has no history record. Only its deletion marker shows
        // that the name was in use.
        let kind = EntityKind::VirtualKey;
        let was_deleted = state.tombstones.is_after(kind.into(), name, 0)
            || self
                .entity_store
                .get()?
                .was_deleted_at_start(kind.store_word(), name);
        was_deleted.then(|| KeyEvent::Removed(Fingerprint::default()))
    }
}

/// Returns the record writes that follow from `events` for the key `name`, which have led to `config`.
/// `removed` describes the key that had the name before. A removed key's MCP approvals and overrides
/// are deleted.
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
        // A removal that version 0.3 recorded has left its overrides in the store, so end them now.
        writes.extend(end_overrides(entries, name, record.revision));
    }
    if let Some(successor) = config.policy.seen_key(name)
        && let Some(predecessor) = next.predecessor.take()
    {
        // Keys without a value get a hash derived from their name, so an equal hash does not prove that the
        // same key has returned. If the team or customer differs, treat the key as new.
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
