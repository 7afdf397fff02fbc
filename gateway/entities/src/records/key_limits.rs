//! Ends the overrides of a removed key, and keeps its spend from another team's key of that name.
//!
//! Counters are named after their key, so the new key starts at zero by ordinary resets. Nodes and
//! sites of every version apply those.

use policy::{CounterId, Timestamp, VirtualKey};
use serde_json::json;

use super::RecordWrite;
use crate::limits::next_generation;
use gateway_config::index::{EntityIndex, EntityKind, KeyCounters, RecordKind};
use gateway_config::resolve::adjusted_limit;

/// Returns the resets for the next key of this name; none if it has the same owner.
pub(super) fn resets_for(
    predecessor: &KeyCounters,
    successor: &VirtualKey,
    entries: &EntityIndex,
    now: Timestamp,
) -> Vec<RecordWrite> {
    if predecessor.team == successor.team && predecessor.customer == successor.customer {
        return Vec::new();
    }
    let reset = |limit: &String| {
        let (current, _) = adjusted_limit(entries, &limit.parse().ok()?);
        let body = json!({"generation": next_generation(current.generation, now)});
        Some(RecordWrite::put(RecordKind::LimitReset, limit, &body))
    };
    // The successor may get the limits of the removed key later.
    predecessor
        .limits
        .union(&KeyCounters::of(successor).limits)
        .filter_map(reset)
        .collect()
}

/// Returns the deletions of a key's overrides that were written up to `revision`.
pub(super) fn end_overrides(entries: &EntityIndex, key: &str, revision: u64) -> Vec<RecordWrite> {
    let kind = EntityKind::LimitOverride;
    let is_of_key = |id: CounterId| id.virtual_key() == Some(key);
    entries
        .all_stored(kind)
        .filter(|(limit, stored)| stored.revision <= revision && limit.parse().is_ok_and(is_of_key))
        .map(|(limit, _)| RecordWrite::delete(kind.into(), limit))
        .collect()
}
