//! Statements that are built at run time, and are the same for every database.

use std::fmt::Write;
use std::num::ParseIntError;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::StoreError;
use crate::record::UsageRecord;

/// A database that runs a [`Statement`]. Its methods block.
pub trait SqlStore {
    fn dialect(&self) -> SqlDialect;

    /// Runs a statement that selects whole rows of `usage_record`.
    fn records(&self, statement: &Statement) -> Result<Vec<UsageRecord>, StoreError>;

    /// Runs a statement that selects one column of text.
    fn texts(&self, statement: &Statement) -> Result<Vec<String>, StoreError>;

    /// Runs a statement that selects at most one number, as text.
    fn number(&self, statement: &Statement) -> Result<Option<u64>, StoreError> {
        let number = self.texts(statement)?.first().map(|text| text.parse());
        let number = number
            .transpose()
            .map_err(|error: ParseIntError| StoreError::failed("read a number", error))?;
        Ok(number.map(super::unsigned))
    }

    fn execute(&self, statement: &Statement) -> Result<(), StoreError>;

    /// Runs `guard` and then `statements` in one transaction. Changes nothing and returns false if `guard`
    /// matches no row.
    fn execute_if(&self, guard: &Statement, statements: &[Statement]) -> Result<bool, StoreError>;

    /// Reads a number with `select`, waits for the end of the transactions that were storing usage records at
    /// that time, and runs `guard`. Returns the number if `guard` matches a row. All this uses one
    /// connection, so no failover comes between.
    fn fence(&self, select: &Statement, guard: &Statement) -> Result<Option<u64>, StoreError>;

    /// Returns false if the schema is of an earlier release that lacks this table.
    fn has_table(&self, _name: &str) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// The copies of the database that Tyr has left beside it, at a migration or a restore.
    fn copies(&self) -> Vec<std::path::PathBuf> {
        Vec::new()
    }
}

/// Runs a statement that selects one column of JSON. `action` is for the error of an invalid row.
pub(super) fn json_rows<T: DeserializeOwned>(
    store: &dyn SqlStore,
    select: &Statement,
    action: &'static str,
) -> Result<Vec<T>, StoreError> {
    let parse = |text: String| {
        serde_json::from_str(&text).map_err(|error| StoreError::failed(action, error))
    };
    store.texts(select)?.into_iter().map(parse).collect()
}

/// The SQL fragments that differ between SQLite and Postgres.
#[derive(Clone, Copy, Debug)]
pub struct SqlDialect {
    /// The suffix that casts a text expression to JSON. Empty if the database needs no cast.
    pub(super) json_cast: &'static str,
    /// The function that makes a JSON array of its arguments.
    pub(super) json_array: &'static str,
    /// The SQL before and after the right side of a cross join and its conditions. It makes the
    /// database search that side by its index, once for each row of the left side.
    pub(super) for_each_row: [&'static str; 2],
    /// The SQL form of `policy::person_of_key` for the column `virtual_key`. It is empty for a key
    /// without a person.
    pub(super) person: &'static str,
    /// The name of the SQL function that returns the smaller of two numbers.
    pub(super) least: &'static str,
    /// The SQL expression for the client's request id. It must match the index `usage_record_by_client_id`.
    pub(super) client_request_id: &'static str,
    /// The column `node` as 32 hexadecimal digits.
    pub(super) node_digits: &'static str,
    /// The SQL expression that extracts `saved_nano_usd` from the column `details`.
    pub(super) saved: &'static str,
    /// The database's time in Unix milliseconds.
    pub(super) now_ms: &'static str,
    /// An additional assignment for an `UPDATE` that changes the group of a row of sums. It keeps
    /// the row's key unique.
    pub(super) regroup: &'static str,
    /// The columns that identify a row of sums.
    pub(super) summary_key: &'static str,
    /// The columns that identify a row of `usage_rollup`.
    pub(super) rollup_key: &'static str,
    /// The condition for usage records that retention may remove once they are old enough.
    pub(super) is_removable_record: &'static str,
    /// The column that numbers usage records in the order of their insertion.
    pub(super) sequence: &'static str,
    /// The SQL before a subquery of `usage_record`, before its condition on `sequence`, and after it. It makes
    /// the database use an index. The subquery may run several times, for disjoint parts of the table.
    pub(super) by_sequence: [&'static str; 3],
    /// The SQL before and after a JSON array of texts, which makes it a table with the column `value`.
    pub(super) each_item: [&'static str; 2],
}

#[derive(Clone, Debug)]
pub(super) enum SqlValue {
    Text(String),
    Number(i64),
}

#[derive(Debug)]
pub struct Statement {
    pub(super) text: String,
    pub(super) values: Vec<SqlValue>,
}

impl Statement {
    pub(super) fn new(text: &'static str) -> Self {
        Self {
            text: text.to_owned(),
            values: Vec::new(),
        }
    }

    /// Appends SQL text. It accepts only constants, so that no input can become SQL.
    pub(super) fn push(&mut self, text: &'static str) -> &mut Self {
        self.text.push_str(text);
        self
    }

    /// Appends a parameter without sanitizing it, so the database must be known to accept the value, as when
    /// it was read from there. Parameters are numbered in the order of the text, as SQLite does.
    pub(super) fn push_verbatim(&mut self, value: SqlValue) -> &mut Self {
        self.values.push(value);
        let _ = write!(self.text, "${}", self.values.len());
        self
    }

    pub(super) fn push_text(&mut self, text: &str) -> &mut Self {
        // NUL is replaced with U+FFFD, because Postgres rejects it in text.
        self.push_verbatim(SqlValue::Text(text.replace('\0', "\u{fffd}")))
    }

    pub(super) fn push_number(&mut self, number: u64) -> &mut Self {
        self.push_verbatim(SqlValue::Number(super::signed(number)))
    }

    /// Appends a table with the column `value`, which has these texts. They take one parameter, however many they are.
    pub(super) fn push_items(
        &mut self,
        texts: &[impl Serialize],
        dialect: SqlDialect,
    ) -> &mut Self {
        let [before, after] = dialect.each_item;
        let array = serde_json::to_string(texts).unwrap_or_default();
        self.push(before).push_text(&array).push(after)
    }

    /// Appends the condition that `request_id` is one of these.
    pub(super) fn push_requests(
        &mut self,
        ids: &[impl Serialize],
        dialect: SqlDialect,
    ) -> &mut Self {
        self.push("request_id IN (SELECT value FROM ")
            .push_items(ids, dialect)
            .push(")")
    }

    /// Appends a list of text parameters in parentheses, such as `($1, $2)`. The list must not be empty.
    pub(super) fn push_list<'a>(&mut self, texts: impl IntoIterator<Item = &'a str>) -> &mut Self {
        for (index, text) in texts.into_iter().enumerate() {
            self.push(if index == 0 { "(" } else { ", " })
                .push_text(text);
        }
        self.push(")")
    }
}
