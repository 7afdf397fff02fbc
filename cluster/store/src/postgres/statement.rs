//! Runs the statements that are built at run time.

use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::PostgresStore;
use super::query::QueryResult;
use super::usage::read_row;
use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::statement::{SqlDialect, SqlStore, SqlValue, Statement};

pub(super) const DIALECT: SqlDialect = SqlDialect {
    has_usage_gaps: true,
    json_cast: "::jsonb",
    json_array: "json_build_array",
    for_each_row: ["LATERAL (SELECT * FROM ", " OFFSET 0) AS found"],
    person: "coalesce(substring(virtual_key FROM '^([^ ]*) [^ ]*-[0-9a-fA-F]{8}$'), '')",
    least: "least",
    // The client's request id is extracted from `details` with a regular expression. Parsing as JSON would
    // fail a whole batch if one record had an escaped NUL.
    client_request_id: r#"substring(details FROM '"client_request_id":"([^"]*)"')"#,
    saved: r#"substring(details FROM '^{"saved_nano_usd":([0-9]{1,15})')::bigint"#,
    now_ms: "(extract(epoch FROM now()) * 1000)::bigint",
    regroup: ", group_hash = uuid_send(gen_random_uuid())",
    summary_key: "ctid",
    rollup_key: "ctid",
    is_removable_record: "true",
    node_digits: "replace(node::text, '-', '')",
};

impl SqlStore for PostgresStore {
    fn dialect(&self) -> SqlDialect {
        DIALECT
    }

    fn records(&self, statement: &Statement) -> Result<Vec<UsageRecord>, StoreError> {
        self.select(statement, read_row)
    }

    fn texts(&self, statement: &Statement) -> Result<Vec<String>, StoreError> {
        self.select(statement, |row| Ok(row.try_get(0)?))
    }

    fn execute(&self, statement: &Statement) -> Result<(), StoreError> {
        self.call("write the request log", async |client| {
            client
                .execute_typed(&statement.text, &parameters(statement))
                .await?;
            Ok(())
        })
    }
}

impl PostgresStore {
    /// Runs a statement and converts each row with `read`. The statement is not cached, because the best
    /// query plan depends on its values.
    fn select<T: Send>(
        &self,
        statement: &Statement,
        read: fn(&Row) -> QueryResult<T>,
    ) -> Result<Vec<T>, StoreError> {
        self.call("search requests", async |client| {
            let rows = client
                .query_typed(&statement.text, &parameters(statement))
                .await?;
            rows.iter().map(read).collect()
        })
    }
}

/// Returns the values of a statement with their Postgres types. With the types, it runs in one
/// round trip, without being prepared first.
pub(super) fn parameters(statement: &Statement) -> Vec<(&(dyn ToSql + Sync), Type)> {
    let values = statement.values.iter().map(|value| match value {
        SqlValue::Text(text) => (text as &(dyn ToSql + Sync), Type::TEXT),
        SqlValue::Number(number) => (number as _, Type::INT8),
    });
    values.collect()
}
