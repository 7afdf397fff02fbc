//! Compares this node's budgets with the list in Postgres, which outlasts the nodes' data directories.
//!
//! A counter misses the spend of every process that does not have its budget. So each node keeps writing
//! its own budgets to the list, and recounts those that it finds missing there: another process has run
//! without them. For example, a release replaces budget A by B, and is rolled back. The new pods find only B
//! in the list, so they recount A. Pods that kept A throughout do the same.
//!
//! The list is stored in shards with digests, so that a change of one key among a million writes little.

use std::collections::{BTreeMap, BTreeSet};

use cluster_store::{PostgresStore, StoreError};

use super::list::{BudgetList, NewBudgets};

/// The digests of this node's list, as it was last written.
#[derive(Debug, Default)]
pub(super) struct SharedList {
    /// The revision of the configuration that `digests` belong to; `None` before the first write.
    revision: Option<u64>,
    digests: BTreeMap<u8, u64>,
}

/// How this node's list differs from the stored one.
#[derive(Debug)]
pub(super) struct ListDifference {
    /// The budgets to recount before the list is written.
    pub(super) missing: NewBudgets,
    to_write: BTreeMap<u8, BudgetList>,
    next: SharedList,
}

impl SharedList {
    /// Returns true if neither the configuration nor the stored list has changed since the last write.
    pub(super) fn is_current(&self, revision: u64, stored: &BTreeMap<u8, u64>) -> bool {
        self.revision == Some(revision) && self.digests == *stored
    }

    /// Compares `own`, the budgets at `revision`, with the stored shards that have other digests.
    pub(super) fn compare(
        &self,
        store: &PostgresStore,
        stored: &BTreeMap<u8, u64>,
        own: BudgetList,
        revision: u64,
    ) -> Result<ListDifference, StoreError> {
        let mut own = own.into_shards();
        // Shard 0 is always written, and last, so it shows that the store has a complete list.
        let shards = BTreeSet::from_iter(own.keys().chain(stored.keys()).copied().chain([0]));
        let (mut missing, mut to_write, mut digests) =
            (NewBudgets::new(), BTreeMap::new(), BTreeMap::new());
        let empty = BudgetList::default().digest();
        for shard in shards {
            let list = own.remove(&shard).unwrap_or_default();
            let digest = list.digest();
            digests.insert(shard, digest);
            if stored.get(&shard) == Some(&digest) {
                continue;
            }
            // The node that made a change has counted its budgets. Several changes since the last write
            // could look like one, and make new prepaid credit take over the count of a removed one.
            let written = self.digests.get(&shard).copied().unwrap_or(empty);
            let has_changed_here = self.revision.is_some() && written != digest;
            // The first list is written at an upgrade, which must not change any count.
            if stored.contains_key(&0) && !has_changed_here {
                let json = store.budget_shard(shard)?;
                let listed = json.and_then(|json| BudgetList::from_json(json.as_bytes()).ok());
                missing.extend(list.new_since(&listed.unwrap_or_default()));
            }
            to_write.insert(shard, list);
        }
        let revision = Some(revision);
        Ok(ListDifference {
            missing,
            to_write,
            next: Self { revision, digests },
        })
    }

    /// Replaces the stored list by this node's.
    pub(super) fn write(
        &mut self,
        store: &PostgresStore,
        difference: ListDifference,
    ) -> Result<(), StoreError> {
        for (shard, list) in difference.to_write.into_iter().rev() {
            store.write_budget_shard(shard, difference.next.digests[&shard], &list.to_json())?;
        }
        *self = difference.next;
        Ok(())
    }
}
