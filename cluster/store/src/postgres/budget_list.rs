//! The list of budgets that all nodes of a database share, in shards.

use std::collections::BTreeMap;

use super::PostgresStore;
use super::query::{signed, unsigned};
use crate::StoreError;

const SELECT_DIGESTS: &str = "
    SELECT array_agg(shard), array_agg(digest), (SELECT coalesce(max(revision), 0) FROM entity)
    FROM budget_list";
const SELECT_SHARD: &str = "SELECT budgets FROM budget_list WHERE shard = $1";
const WRITE_SHARD: &str = "
    INSERT INTO budget_list VALUES ($1, $2, $3)
    ON CONFLICT (shard) DO UPDATE SET digest = excluded.digest, budgets = excluded.budgets";

/// What a node needs to tell whether the stored list equals its own.
#[derive(Debug)]
pub struct BudgetDigests {
    /// Empty if no node has stored a list yet.
    pub by_shard: BTreeMap<u8, u64>,
    /// The revision of the latest change of a stored entity.
    pub entity_revision: u64,
}

impl PostgresStore {
    pub fn budget_digests(&self) -> Result<BudgetDigests, StoreError> {
        self.call("read the list of budgets", async |client| {
            let select = client.prepare_cached(SELECT_DIGESTS).await?;
            let row = client.query_one(&select, &[]).await?;
            let shards: Option<Vec<i64>> = row.try_get(0)?;
            let digests: Option<Vec<i64>> = row.try_get(1)?;
            let pairs = shards
                .into_iter()
                .flatten()
                .zip(digests.into_iter().flatten());
            let by_shard = pairs
                .filter_map(|(shard, digest)| Some((u8::try_from(shard).ok()?, unsigned(digest))));
            Ok(BudgetDigests {
                by_shard: by_shard.collect(),
                entity_revision: unsigned(row.try_get(2)?),
            })
        })
    }

    /// Returns the JSON of one shard, if it was ever written.
    pub fn budget_shard(&self, shard: u8) -> Result<Option<String>, StoreError> {
        self.call("read the list of budgets", async |client| {
            let select = client.prepare_cached(SELECT_SHARD).await?;
            let rows = client.query(&select, &[&i64::from(shard)]).await?;
            Ok(rows.first().map(|row| row.try_get(0)).transpose()?)
        })
    }

    /// Replaces one shard. `digest` must be below 2^63.
    pub fn write_budget_shard(&self, shard: u8, digest: u64, json: &str) -> Result<(), StoreError> {
        self.call("write the list of budgets", async |client| {
            let write = client.prepare_cached(WRITE_SHARD).await?;
            client
                .execute(&write, &[&i64::from(shard), &signed(digest), &json])
                .await?;
            Ok(())
        })
    }
}
