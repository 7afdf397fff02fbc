//! Statements that are built at run time, and are the same for every database.

use std::fmt::Write;
use std::num::ParseIntError;

use serde::de::DeserializeOwned;

use crate::error::StoreError;
use crate::record::UsageRecord;

/// Runs such statements. Calls block.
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

/// What the databases spell differently.
#[derive(Clone, Copy, Debug)]
pub struct SqlDialect {
    /// True if the database has the table `usage_gap`. A restore of SQLite keeps all usage.
    pub(super) has_usage_gaps: bool,
    /// Follows an expression that is the text of a JSON object.
    pub(super) json_cast: &'static str,
    /// The function that makes a JSON array of its arguments.
    pub(super) json_array: &'static str,
    /// The texts around the right side of a cross join and its conditions. They make the database
    /// search that side by its index, once for each row of the left one.
    pub(super) for_each_row: [&'static str; 2],
    /// `policy::person_of_key` of the column `virtual_key`; empty for other keys.
    pub(super) person: &'static str,
    /// The function for the smaller of two numbers.
    pub(super) least: &'static str,
    /// The expression of the index `usage_record_by_client_id`.
    pub(super) client_request_id: &'static str,
    /// The column `node` as 32 hexadecimal digits.
    pub(super) node_digits: &'static str,
    /// The number `saved_nano_usd` in the column `details`.
    pub(super) saved: &'static str,
    /// The database's time in Unix milliseconds.
    pub(super) now_ms: &'static str,
    /// A further assignment for a row of sums whose group changes.
    pub(super) regroup: &'static str,
    /// The columns that identify a row of sums.
    pub(super) summary_key: &'static str,
    /// The same for `usage_rollup`.
    pub(super) rollup_key: &'static str,
    /// The condition for usage records that retention may remove once they are old enough.
    pub(super) is_removable_record: &'static str,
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

    /// Takes only constants, so that no input can become SQL.
    pub(super) fn push(&mut self, text: &'static str) -> &mut Self {
        self.text.push_str(text);
        self
    }

    /// Adds a value that the database is known to accept, such as one that was read from it. Values are
    /// numbered in the order of the text, as SQLite does.
    pub(super) fn push_verbatim(&mut self, value: SqlValue) -> &mut Self {
        self.values.push(value);
        let _ = write!(self.text, "${}", self.values.len());
        self
    }

    pub(super) fn push_text(&mut self, text: &str) -> &mut Self {
        // Postgres rejects NUL.
        self.push_verbatim(SqlValue::Text(text.replace('\0', "\u{fffd}")))
    }

    pub(super) fn push_number(&mut self, number: u64) -> &mut Self {
        self.push_verbatim(SqlValue::Number(super::signed(number)))
    }

    /// Adds `($1, $2)`.
    pub(super) fn push_list<'a>(&mut self, texts: impl IntoIterator<Item = &'a str>) -> &mut Self {
        for (index, text) in texts.into_iter().enumerate() {
            self.push(if index == 0 { "(" } else { ", " })
                .push_text(text);
        }
        self.push(")")
    }
}
