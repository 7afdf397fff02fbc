//! Runs the statements that are built at run time.

use rusqlite::types::ToSqlOutput;
use rusqlite::{Row, ToSql, params_from_iter};

use super::{SqliteStore, begin, failed, read_row, unsigned};
use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::statement::{SqlDialect, SqlStore, SqlValue, Statement};

pub(super) const DIALECT: SqlDialect = SqlDialect {
    json_cast: "",
    json_array: "json_array",
    for_each_row: ["", ""],
    person: "CASE WHEN virtual_key LIKE '% %-________' AND virtual_key NOT LIKE '% % %'
        AND substr(virtual_key, -8) NOT GLOB '*[^0-9a-fA-F]*'
        THEN substr(virtual_key, 1, instr(virtual_key, ' ') - 1) ELSE '' END",
    least: "min",
    client_request_id: "details ->> 'client_request_id'",
    saved: "details ->> 'saved_nano_usd'",
    now_ms: super::fleet::now!(),
    regroup: "",
    summary_key: "length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags",
    rollup_key:
        "detail, length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags,
        credential, model_requested",
    // The newest row stays, so that SQLite gives later rows larger row ids. A site keeps records
    // that its hub has not received.
    is_removable_record: "rowid < (SELECT max(rowid) FROM usage_record)
        AND request_id NOT IN (SELECT request_id FROM site_outbox)",
    sequence: "rowid",
    by_sequence: ["(", " WHERE ", ") AS found"],
    each_item: ["json_each(", ")"],
    node_digits: "lower(hex(node))",
};

impl SqlStore for SqliteStore {
    fn dialect(&self) -> SqlDialect {
        DIALECT
    }

    fn records(&self, statement: &Statement) -> Result<Vec<UsageRecord>, StoreError> {
        self.select(statement, read_row)
    }

    fn texts(&self, statement: &Statement) -> Result<Vec<String>, StoreError> {
        self.select(statement, |row| row.get(0))
    }

    fn execute(&self, statement: &Statement) -> Result<(), StoreError> {
        let result = self
            .writer
            .lock()
            .execute(&statement.text, params_from_iter(&statement.values));
        result.map(drop).map_err(failed("write the request log"))
    }

    fn execute_if(&self, guard: &Statement, statements: &[Statement]) -> Result<bool, StoreError> {
        let failed = failed("store the progress of a job");
        let mut writer = self.writer.lock();
        let transaction = begin(&mut writer).map_err(failed)?;
        let run = |it: &Statement| {
            let changed = transaction.execute(&it.text, params_from_iter(&it.values));
            changed.map_err(failed)
        };
        let has_matched = run(guard)? > 0;
        for statement in statements.iter().filter(|_| has_matched) {
            run(statement)?;
        }
        transaction.commit().map_err(failed)?;
        Ok(has_matched)
    }

    fn fence(&self, select: &Statement, guard: &Statement) -> Result<Option<u64>, StoreError> {
        // SQLite has one writer at a time, so no open transaction has a lower number.
        let number = self.select(select, |row| row.get(0).map(unsigned))?.pop();
        let has_matched = self.execute_if(guard, &[])?;
        Ok(number.filter(|_| has_matched))
    }

    fn has_table(&self, name: &str) -> Result<bool, StoreError> {
        let exists = self.reader.lock().table_exists(None, name);
        exists.map_err(failed("read the schema"))
    }

    fn copies(&self) -> Vec<std::path::PathBuf> {
        super::backup::copies_of(&self.path)
    }
}

impl SqliteStore {
    fn select<T>(
        &self,
        statement: &Statement,
        read: fn(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, StoreError> {
        self.reports
            .read(|reader| {
                reader
                    .prepare(&statement.text)?
                    .query_map(params_from_iter(&statement.values), read)?
                    .collect()
            })
            .map_err(failed("search requests"))
    }
}

impl ToSql for SqlValue {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        match self {
            Self::Text(text) => text.to_sql(),
            Self::Number(number) => number.to_sql(),
        }
    }
}
