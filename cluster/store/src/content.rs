//! The table of the content log. Its rows are encrypted before they get here.

use std::collections::HashMap;
use std::time::Duration;

use policy::Timestamp;

use super::statement::{SqlStore, Statement};
use crate::{StoreError, UsageLog};

/// The maximum number of rows in one statement. With SQLite, usage records wait while a statement runs.
const ROWS: usize = 200;

/// Reads and writes the content log, which has the encrypted bodies of requests and responses. Its methods
/// block.
#[derive(Clone, Debug)]
pub struct ContentStore(pub(super) UsageLog);

#[derive(Debug)]
pub struct ContentBlob {
    /// The id of the blob. It must not contain a space, because `bodies` splits rows at the first one.
    pub id: String,
    pub key: String,
    /// The end user of the request, or an empty string if it has none.
    pub user: String,
    /// The time from which the blob's retention period is counted.
    pub kept_from: Timestamp,
    pub body: String,
}

impl ContentStore {
    pub fn new(usage: UsageLog) -> Self {
        Self(usage)
    }

    /// Returns the subset of `ids` that the content log already has.
    pub fn existing(&self, ids: &[&str]) -> Result<Vec<String>, StoreError> {
        self.select("SELECT id", ids)
    }

    /// Returns the stored bodies by their ids.
    pub fn bodies(&self, ids: &[&str]) -> Result<HashMap<String, String>, StoreError> {
        let rows = self.select("SELECT id || ' ' || body", ids)?;
        Ok(rows
            .iter()
            .filter_map(|row| row.split_once(' '))
            .map(|(id, body)| (id.to_owned(), body.to_owned()))
            .collect())
    }

    /// Adds blobs in their order, and skips those that exist.
    pub fn insert(&self, blobs: &[ContentBlob]) -> Result<(), StoreError> {
        for chunk in blobs.chunks(ROWS) {
            // Rows are sorted by id, so that two nodes that store the same messages cannot deadlock.
            let mut sorted = Vec::from_iter(chunk);
            sorted.sort_unstable_by_key(|it| &it.id);
            let mut insert = Statement::new(
                "INSERT INTO content_blob (id, virtual_key, user_name, body, kept_from_ms) VALUES ",
            );
            for (index, blob) in sorted.into_iter().enumerate() {
                insert.push(if index == 0 { "(" } else { ", (" });
                for text in [&blob.id, &blob.key, &blob.user, &blob.body] {
                    insert.push_text(text).push(", ");
                }
                insert.push_number(blob.kept_from.0).push(")");
            }
            self.0
                .sql()?
                .execute(insert.push(" ON CONFLICT DO NOTHING"))?;
        }
        Ok(())
    }

    /// Deletes the content of a virtual key.
    pub fn erase_key(&self, key: &str) -> Result<(), StoreError> {
        let erase =
            |store: &Self| store.erase(|select| select.push("virtual_key = ").push_text(key));
        self.erase_in_copies(erase)?;
        erase(self)
    }

    pub(super) fn erase(
        &self,
        condition: impl Fn(&mut Statement) -> &mut Statement,
    ) -> Result<(), StoreError> {
        let store = self.0.sql()?;
        while store.has_table("content_blob")? && delete_some(store, &condition)? > 0 {}
        Ok(())
    }

    fn select(&self, columns: &'static str, ids: &[&str]) -> Result<Vec<String>, StoreError> {
        let mut rows = Vec::new();
        for chunk in ids.chunks(ROWS) {
            let mut select = Statement::new(columns);
            rows.extend(
                self.0.sql()?.texts(
                    select
                        .push(" FROM content_blob WHERE id IN ")
                        .push_list(chunk.iter().copied()),
                )?,
            );
        }
        Ok(rows)
    }
}

/// Deletes some expired rows, by the clock of the database, and returns their number.
pub fn purge(store: &dyn SqlStore, kept: Duration) -> Result<u64, StoreError> {
    let millis = kept.as_secs().saturating_mul(1_000);
    delete_some(store, |it| {
        it.push("kept_from_ms < ")
            .push(store.dialect().now_ms)
            .push(" - ")
            .push_number(millis)
    })
}

fn delete_some(
    store: &dyn SqlStore,
    condition: impl Fn(&mut Statement) -> &mut Statement,
) -> Result<u64, StoreError> {
    let mut select = Statement::new("SELECT id FROM content_blob WHERE ");
    let ids = store.texts(condition(&mut select).push(" LIMIT 1000"))?;
    if !ids.is_empty() {
        store.execute(
            Statement::new("DELETE FROM content_blob WHERE id IN ")
                .push_list(ids.iter().map(String::as_str)),
        )?;
    }
    Ok(ids.len() as u64)
}
