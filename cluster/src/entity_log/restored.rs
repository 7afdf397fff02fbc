//! Repairs a store that was restored to an earlier state while nodes run, by a failover that lost
//! writes or from a backup.
//!
//! Each node compares the revision of the store with what it has seen, before each write and with
//! each poll. The first node that has seen more raises the revision of the store by a large step,
//! which the others notice. Each node then compares all entities once: it writes lost changes back
//! from its last-good file and reads the others. An interrupted comparison is repeated with the
//! next poll.
//!
//! That first node may have missed changes, and what it writes back gets a new revision but keeps its
//! time. So between revisions on both sides of a step, the time of the change decides.
//!
//! A node that starts takes the store as it is, so that a backup can undo changes while no node runs.
//! The exceptions are revocations, and a peer that still serves with lost changes, as nodes of
//! version 0.1 do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cluster_core::entity::{Change, Entity, EntityWrite, Expect};
use cluster_store::{REVISION_GAP, StoreError, WriteError};
use policy::Timestamp;

use crate::entity_log::{EntityLog, EntityReadProgress, read_entities};

/// Number of entities per transaction.
const WRITE_AT_ONCE: usize = 500;

type Entities = BTreeMap<(String, String), Entity>;

impl EntityLog {
    /// Compares all entities if the store has lost a change that this node has seen.
    pub(super) fn resync_if_rolled_back(
        &self,
        seen: &mut EntityReadProgress,
    ) -> Result<(), StoreError> {
        let most = seen.own.last().copied().unwrap_or(0).max(seen.revision);
        let in_use = self.lost_revision_in_use(seen);
        let (revision, raised) = self.shared.store.ensure_revision(most.max(in_use))?;
        if raised && in_use > most {
            let lost = std::mem::take(&mut seen.lost_before_start);
            self.note(seen, &lost, None);
        } else if in_use > 0 {
            // The peer has its revision from this store, so the restore was meant to undo them.
            seen.lost_before_start = Vec::new();
        }
        if raised {
            tracing::error!(
                seen = most,
                "the store was restored to an earlier state; writing lost changes back"
            );
            seen.needs_resync = true;
        }
        if !seen.needs_resync && !is_across_restore(most, revision) {
            return Ok(());
        }
        seen.needs_resync = true;
        let known = self.known()?;
        let stored = self.stored()?;
        let lost = lost(&known, &stored);
        let places: BTreeSet<_> = lost
            .iter()
            .map(|write| (&write.kind, &write.name))
            .collect();
        let mut news: Vec<Entity> = stored
            .into_iter()
            .filter(|(place, entity)| {
                known.get(place) != Some(entity) && !places.contains(&(&place.0, &place.1))
            })
            .map(|(_, entity)| entity)
            .collect();
        news.sort_by_key(|entity| entity.revision);
        // The time of the audit rows. Lost entities may be older than the log's retention.
        let newest = known.values().map(|entity| entity.changed_at).max();
        for some in lost.chunks(WRITE_AT_ONCE) {
            self.write_again(some, newest.unwrap_or_default())?;
        }
        if !lost.is_empty() {
            tracing::warn!(
                entities = lost.len(),
                "lost changes were written back to the store"
            );
        }
        // The entities written back are read like those of other nodes.
        seen.revision = revision;
        seen.own.clear();
        seen.needs_resync = false;
        self.publish(seen);
        self.note(seen, &news, Some(revision));
        seen.news.extend(news);
        Ok(())
    }

    /// Returns the last revision that the store lacked at the start and a peer has applied; 0 if
    /// there is none.
    fn lost_revision_in_use(&self, seen: &EntityReadProgress) -> u64 {
        let lost = seen.lost_before_start.iter().map(|entity| entity.revision);
        let of_peer = self.shared.peer_revision.load(Ordering::Acquire);
        lost.max().unwrap_or(0).min(of_peer)
    }

    /// Prepares changes from a peer. If they show that the store was restored, removes those that
    /// would undo a later change, and schedules the comparison.
    pub(super) fn check_offer(
        &self,
        seen: &mut EntityReadProgress,
        page: &mut Vec<Entity>,
    ) -> Result<(), StoreError> {
        let last = page.last().map_or(0, |entity| entity.revision);
        seen.needs_resync |= is_across_restore(seen.revision, last);
        if seen.needs_resync {
            let known = self.known()?;
            page.retain(|offered| {
                let known = known.get(&(offered.kind.clone(), offered.name.clone()));
                known.is_none_or(|known| !is_later(known, offered))
            });
        }
        Ok(())
    }

    fn known(&self) -> Result<Entities, StoreError> {
        let contents = self.shared.last_good.read();
        let contents = contents.map_err(|error| StoreError::failed("read the local copy", error));
        Ok(contents?.entities)
    }

    fn stored(&self) -> Result<Entities, StoreError> {
        let stored = read_entities(&*self.shared.store)?.into_iter();
        let with_place = |entity: Entity| ((entity.kind.clone(), entity.name.clone()), entity);
        Ok(stored.map(with_place).collect())
    }

    fn write_again(&self, lost: &[EntityWrite], at: Timestamp) -> Result<(), StoreError> {
        let change = Change {
            at,
            actor: "tyr".to_owned(),
            peer: String::new(),
            action: "restore".to_owned(),
            kind: "entities".to_owned(),
            name: lost.len().to_string(),
            before: None,
            after: None,
        };
        match self.commit(lost, &change) {
            Ok(_) => Ok(()),
            // Another node was faster, or an entity was changed. The comparison is repeated.
            Err(WriteError::Stale { .. }) => Err(StoreError::failed(
                "write lost entities back",
                "they have changed meanwhile",
            )),
            Err(WriteError::Store(error)) => Err(error),
        }
    }
}

/// Returns true if the revision was raised between two revisions. The node that raised it may have
/// seen less than this one, so the distance can be less than the whole step.
fn is_across_restore(before: u64, after: u64) -> bool {
    after.saturating_sub(before) >= REVISION_GAP / 2
}

/// Returns true if `known` is a later state of the entity than `other`.
fn is_later(known: &Entity, other: &Entity) -> bool {
    match is_across_restore(known.revision, other.revision) {
        true => known.changed_at > other.changed_at && known.body != other.body,
        false => known.revision > other.revision,
    }
}

/// Returns a write for each entity whose local state is newer than the stored one. A deletion is
/// written even if the store lacks the entity, because a node that was cut off may still have it.
fn lost(known: &Entities, stored: &Entities) -> Vec<EntityWrite> {
    let write = |(place, entity): (&(String, String), &Entity)| {
        let found = stored.get(place);
        if found.is_some_and(|found| !is_later(entity, found)) {
            return None;
        }
        let live = found.filter(|found| found.body.is_some());
        Some(EntityWrite {
            kind: entity.kind.clone(),
            name: entity.name.clone(),
            expect: live.map_or(Expect::Absent, |found| Expect::Revision(found.revision)),
            body: entity.body.as_deref().map(str::to_owned),
            changed_at: Some(entity.changed_at),
        })
    };
    known.iter().filter_map(write).collect()
}
