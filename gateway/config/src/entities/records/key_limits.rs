//! Ends the overrides of a removed key, and keeps its spend from another team's key of that name.
//!
//! Counters are named after their key, so the new key starts at zero by ordinary resets. Nodes and
//! sites of every version apply those.

use std::collections::BTreeSet;
use std::sync::Arc;

use policy::{CounterId, Timestamp, Unit, VirtualKey};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::RecordWrite;
use crate::entities::entity_index::EntityIndex;
use crate::entities::kind::{EntityKind, RecordKind};
use crate::entities::limits::next_generation;
use crate::resolve::adjusted_limit;

/// The counters of a key, and whose spend they hold.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct KeyCounters {
    pub(super) team: Option<Arc<str>>,
    pub(super) customer: Option<Arc<str>>,
    /// The ids of its limits.
    #[serde(default)]
    limits: BTreeSet<String>,
}

impl KeyCounters {
    pub(super) fn of(key: &VirtualKey) -> Self {
        let limits = key
            .scopes()
            .flat_map(|scope| scope.limits.iter())
            .filter(|limit| limit.id.unit != Unit::Concurrent)
            .map(|limit| limit.id.without_generation().to_string());
        KeyCounters {
            team: key.team.clone(),
            customer: key.customer.clone(),
            limits: limits.collect(),
        }
    }

    /// Returns the resets for the next key of this name; none if it has the same owner.
    pub(super) fn resets_for(
        &self,
        successor: &VirtualKey,
        entries: &EntityIndex,
        now: Timestamp,
    ) -> Vec<RecordWrite> {
        if self.team == successor.team && self.customer == successor.customer {
            return Vec::new();
        }
        let reset = |limit: &String| {
            let (current, _) = adjusted_limit(entries, &limit.parse().ok()?);
            let body = json!({"generation": next_generation(current.generation, now)});
            Some(RecordWrite::put(RecordKind::LimitReset, limit, &body))
        };
        // The successor may get the limits of the removed key later.
        self.limits
            .union(&Self::of(successor).limits)
            .filter_map(reset)
            .collect()
    }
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
