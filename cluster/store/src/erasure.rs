//! Erases an end user. A pseudonym takes over the usage, so that all totals stay.

use std::collections::BTreeSet;

use policy::{CounterId, ScopeKind, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::content::ContentStore;
use super::statement::Statement;
use super::summary::SUMMARY_TABLES;
use crate::{StoreError, UsageRecord, sessions};

/// Limits an erasure to one team or customer, because applications may use one user name for
/// different people.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureScope {
    Team(String),
    Customer(String),
}

/// The end user to erase.
#[derive(Clone, Copy, Debug)]
pub struct ErasedUser<'a> {
    pub name: &'a str,
    /// The team or customer within which the user is erased. `None` covers all requests with that name.
    pub scope: Option<&'a ErasureScope>,
}

impl ErasedUser<'_> {
    /// Appends a `WHERE` clause that selects the rows of this user.
    fn filter(self, statement: &mut Statement) -> &mut Statement {
        // `user_name <> ''` lets the database use the partial index of the rollups, which has that condition.
        statement
            .push(" WHERE user_name <> '' AND user_name = ")
            .push_text(self.name);
        match self.scope {
            Some(ErasureScope::Team(team)) => statement.push(" AND team = ").push_text(team),
            Some(ErasureScope::Customer(customer)) => {
                statement.push(" AND customer = ").push_text(customer)
            }
            None => statement,
        }
    }
}

/// Returns a random name that takes the place of an erased one.
#[must_use]
pub fn new_pseudonym() -> String {
    format!("erased-{:016x}", rand::random::<u64>())
}

impl UsageRecord {
    /// Replaces the end user's name with `pseudonym`, wherever [`ContentStore::erase_user`] would in the store.
    pub fn rename_user(&mut self, pseudonym: &str) {
        let Some(name) = self.user.replace(pseudonym.to_owned()) else {
            return;
        };
        for value in self.tags.values_mut().filter(|value| **value == name) {
            pseudonym.clone_into(value);
        }
        if let Some(session) = &mut self.session {
            pseudonym.clone_into(session);
            (self.agent, self.cache_facts) = (None, None);
        }
        let [old, new] = [&name, pseudonym].map(|it| CounterId::prefix(ScopeKind::User, it));
        for charge in &mut self.charges {
            charge.counter = charge.counter.replace(&old, &new).into();
        }
        if let Some(details) = &mut self.details {
            let limit = details.limit.iter_mut().map(|it| &mut it.id);
            for id in limit.chain(details.clamped.iter_mut().map(|it| &mut it.limit)) {
                *id = id.replace(&old, &new);
            }
        }
    }
}

impl ContentStore {
    /// Returns the bodies of the entities of one kind that were written after `since`.
    pub fn entities_written(
        &self,
        kind: &str,
        since: Timestamp,
    ) -> Result<Vec<String>, StoreError> {
        let mut select =
            Statement::new("SELECT body FROM entity WHERE body IS NOT NULL AND kind = ");
        select.push_text(kind).push(" AND changed_at_ms > ");
        self.0.sql()?.texts(select.push_number(since.0))
    }

    /// Returns the directory of the archive, in which earlier versions have left usage records.
    pub fn archive(&self) -> Option<&std::path::Path> {
        Some(self.0.retention()?.archive.as_ref()?.folder())
    }

    /// Returns the names of all end users in the database for which `is_wanted` returns true.
    pub fn users(&self, is_wanted: impl Fn(&str) -> bool) -> Result<BTreeSet<String>, StoreError> {
        let mut found = BTreeSet::new();
        // All tables are searched, because each has its own retention, and a name may be left in only one.
        for table in self.existing_tables(&[
            "cache_summary",
            "content_blob",
            "estimate_summary",
            "refused_request",
            "usage_record",
            "usage_summary",
        ])? {
            let mut after = Some(String::new());
            while let Some(last) = after {
                let mut select = Statement::new("SELECT DISTINCT user_name FROM ");
                select
                    .push(table)
                    .push(" WHERE user_name > ")
                    .push_text(&last);
                let names = self
                    .0
                    .sql()?
                    .texts(select.push(" ORDER BY 1 LIMIT 10000"))?;
                after = names.last().cloned();
                found.extend(names.into_iter().filter(|name| is_wanted(name)));
            }
        }
        Ok(found)
    }

    /// Deletes the user's content and refusals, and replaces the name with `pseudonym`, which must
    /// be new. Returns the number of changed usage records. It runs many short transactions; after
    /// a failure, another call does the rest.
    pub fn erase_user(&self, user: ErasedUser<'_>, pseudonym: &str) -> Result<u64, StoreError> {
        self.erase_in_copies(|copy| copy.rename_user(user, pseudonym).map(drop))?;
        self.rename_user(user, pseudonym)
    }

    /// Returns the subset of `tables` that exists. A copy with an older schema may lack some.
    fn existing_tables(&self, tables: &[&'static str]) -> Result<Vec<&'static str>, StoreError> {
        let mut found = Vec::new();
        for table in tables {
            found.extend(self.0.sql()?.has_table(table)?.then_some(*table));
        }
        Ok(found)
    }

    fn rename_user(&self, user: ErasedUser<'_>, pseudonym: &str) -> Result<u64, StoreError> {
        let store = self.0.sql()?;
        self.erase_content(user)?;
        store.execute(user.filter(&mut Statement::new("DELETE FROM refused_request")))?;

        let [old, new] =
            [user.name, pseudonym].map(|name| CounterId::prefix(ScopeKind::User, name));
        let in_json = |prefix: &str| {
            Value::from(prefix)
                .to_string()
                .trim_end_matches('"')
                .to_owned()
        };
        let mut select = Statement::new("SELECT request_id FROM usage_record");
        user.filter(&mut select).push(" LIMIT 1000");
        let has_sessions = store.has_table("session_summary")?;
        let mut records = 0;
        while let ids @ [_, ..] = &store.texts(&select)?[..] {
            let mut update = rename("usage_record", user.name, pseudonym);
            if has_sessions {
                // A client chooses the ids of its sessions, so they may contain the name too.
                update.push(", agent = NULL, cache_facts = NULL, session = CASE WHEN session IS NOT NULL THEN ");
                update.push_text(pseudonym).push(" END");
            }
            for column in [
                ", charges = replace(charges, ",
                ", details = replace(details, ",
            ] {
                update
                    .push(column)
                    .push_text(&in_json(&old))
                    .push(", ")
                    .push_text(&in_json(&new))
                    .push(")");
            }
            store.execute(
                update
                    .push(" WHERE request_id IN ")
                    .push_list(ids.iter().map(String::as_str)),
            )?;
            records += ids.len() as u64;
        }
        if has_sessions {
            let updates = sessions::TABLES.map(|table| {
                let mut update = rename(table, user.name, pseudonym);
                user.filter(update.push(", agent = '', session = ").push_text(pseudonym));
                update
            });
            // This waits for a round that has read the name, so that its rows are renamed too.
            store.execute_if(&Statement::new(sessions::NEXT_ROUND), &updates)?;
        }
        for table in self.existing_tables(
            &[&SUMMARY_TABLES[..], &["usage_rollup", "rejection_summary"]].concat(),
        )? {
            let mut update = rename(table, user.name, pseudonym);
            update.push(store.dialect().regroup);
            store.execute(user.filter(&mut update))?;
        }
        // Counters are shared by all users with this name. If one outside the scope is left, the
        // counters keep the name.
        if user.scope.is_some()
            && !self
                .keys_of(ErasedUser {
                    scope: None,
                    ..user
                })?
                .is_empty()
        {
            return Ok(records);
        }
        for table in ["counter_cells", "usage_sealed", "usage_late"] {
            let mut update = Statement::new("UPDATE ");
            update
                .push(table)
                .push(" SET counter = replace(counter, ")
                .push_text(&old)
                .push(", ")
                .push_text(&new);
            store.execute(
                update
                    .push(") WHERE counter BETWEEN ")
                    .push_text(&old)
                    .push(" AND ")
                    .push_text(&format!("{old}~")),
            )?;
        }
        Ok(records)
    }

    /// Deletes the logged content of a user. Content rows have no team or customer, so a scoped
    /// erasure finds the keys in its scope from the user's usage.
    fn erase_content(&self, user: ErasedUser<'_>) -> Result<(), StoreError> {
        if user.scope.is_none() {
            return self.erase(|select| select.push("user_name = ").push_text(user.name));
        }
        self.keys_of(user)?.iter().try_for_each(|key| {
            self.erase(|select| {
                select.push("user_name = ").push_text(user.name);
                select.push(" AND virtual_key = ").push_text(key)
            })
        })
    }

    fn keys_of(&self, user: ErasedUser<'_>) -> Result<Vec<String>, StoreError> {
        let mut select = Statement::new("SELECT virtual_key FROM usage_record");
        user.filter(&mut select);
        for table in self.existing_tables(&SUMMARY_TABLES)? {
            user.filter(select.push(" UNION SELECT virtual_key FROM ").push(table));
        }
        self.0.sql()?.texts(&select)
    }
}

/// Begins an update that replaces the name of the user, including in tags that have it as their value.
fn rename(table: &'static str, user: &str, pseudonym: &str) -> Statement {
    let mut update = Statement::new("UPDATE ");
    update
        .push(table)
        .push(" SET user_name = ")
        .push_text(pseudonym);
    // Tags are edited as JSON text. A name without a letter or digit, such as a comma, could match
    // the JSON syntax.
    if user.contains(char::is_alphanumeric) {
        let [old, new] = [user, pseudonym].map(|name| format!(":{}", Value::from(name)));
        update
            .push(", tags = replace(tags, ")
            .push_text(&old)
            .push(", ")
            .push_text(&new)
            .push(")");
    }
    update
}
