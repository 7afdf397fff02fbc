//! Runs the statements that are built at run time.

use std::time::Duration;

use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::PostgresStore;
use super::query::{QueryResult, unsigned};
use super::usage::read_row;
use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::statement::{SqlDialect, SqlStore, SqlValue, Statement};

// Selects the transactions that hold the lock of `cells::BEGIN_USAGE`, or those among `$1` that still do.
const SELECT_WRITERS: &str = "
    SELECT ARRAY(SELECT virtualtransaction FROM pg_locks
        WHERE locktype = 'advisory' AND (classid::bigint << 32 | objid::bigint) = 8391747294018458
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND ($1 IS NULL OR virtualtransaction = ANY($1)))";

const WRITERS_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) const DIALECT: SqlDialect = SqlDialect {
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
    sequence: "seq",
    // The only index with `seq` begins with `boot`, so each boot is searched by itself. That is cheaper than
    // another index, which every insertion would have to update.
    by_sequence: [
        "(WITH RECURSIVE boots (each_boot) AS (
            SELECT min(boot) FROM usage_record UNION ALL
            SELECT (SELECT min(boot) FROM usage_record WHERE boot > each_boot) FROM boots WHERE each_boot IS NOT NULL)
        SELECT * FROM boots) AS boots CROSS JOIN LATERAL (",
        " WHERE boot = each_boot AND ",
        " OFFSET 0) AS found",
    ],
    each_item: ["json_array_elements_text(", "::json) AS item (value)"],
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

    fn execute_if(&self, guard: &Statement, statements: &[Statement]) -> Result<bool, StoreError> {
        self.call("store the progress of a job", async |client| {
            let transaction = client.transaction().await?;
            let run =
                async |it: &Statement| transaction.execute_typed(&it.text, &parameters(it)).await;
            let has_matched = run(guard).await? > 0;
            for statement in statements.iter().filter(|_| has_matched) {
                run(statement).await?;
            }
            transaction.commit().await?;
            Ok(has_matched)
        })
    }

    fn fence(&self, select: &Statement, guard: &Statement) -> Result<Option<u64>, StoreError> {
        self.call("wait for the writers of usage records", async |client| {
            let row = client
                .query_typed_one(&select.text, &parameters(select))
                .await?;
            // Every transaction that may hold a lower number is among these. Watching their locks, instead
            // of taking the lock, never makes a writer wait.
            let mut writers: Option<Vec<String>> = None;
            loop {
                let left = client
                    .query_typed_one(SELECT_WRITERS, &[(&writers, Type::TEXT_ARRAY)])
                    .await?;
                if writers.insert(left.try_get(0)?).is_empty() {
                    break;
                }
                tokio::time::sleep(WRITERS_POLL_INTERVAL).await;
            }
            let matched = client
                .execute_typed(&guard.text, &parameters(guard))
                .await?;
            Ok((matched > 0).then_some(unsigned(row.try_get(0)?)))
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
