//! The latest erasures of end users. Edge sites repeat them, even if they connect days later.

use cluster::site::UserErasure;
use cluster_store::ErasedUser;

use super::RecordWrite;
use crate::{Actor, EntityService, EntityWriteError};
use gateway_config::index::EntityIndex;
use gateway_config::index::RecordKind;

/// How many are kept. The bundle of each site has all of them.
const SLOTS: usize = 1_000;

impl EntityService {
    /// Stores nothing if there are no sites.
    pub fn erase_at_sites(
        &self,
        user: ErasedUser<'_>,
        actor: &Actor,
    ) -> Result<(), EntityWriteError> {
        let change = self.audit_row(actor, "create", RecordKind::UserErasure, "sites");
        let erasure = UserErasure::new(user, change.at);
        self.update_records(&change, |_, live| {
            let write =
                || RecordWrite::put(RecordKind::UserErasure, &next_slot(&live.entries), &erasure);
            Ok(Vec::from_iter((!live.sites.0.is_empty()).then(write)))
        })
        .map(drop)
    }
}

/// Returns a free slot, or else the oldest one.
fn next_slot(entries: &EntityIndex) -> String {
    (0..SLOTS)
        .map(|slot| slot.to_string())
        .min_by_key(|slot| {
            entries
                .stored(RecordKind::UserErasure, slot)
                .map(|it| it.revision)
        })
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_erasures_are_kept() {
        let mut entries = EntityIndex::default();
        for revision in 1..=SLOTS as u64 + 2 {
            RecordWrite::put(RecordKind::UserErasure, &next_slot(&entries), &())
                .apply(&mut entries, revision);
        }
        let kept = || {
            entries
                .all_stored(RecordKind::UserErasure)
                .map(|(_, it)| it.revision)
        };
        assert_eq!((kept().count(), kept().min()), (SLOTS, Some(3)));
    }
}
