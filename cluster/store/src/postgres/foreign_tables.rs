//! Reads whole tables of another program's database, for `tyr import`.
//!
//! One read-only transaction gives a consistent snapshot, and makes the server refuse any write. It
//! changes no setting of the session, so it also works on a standby and through a pooler. Rows are
//! returned as JSON, because the columns differ between versions of that program.

use std::collections::BTreeMap;

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::PostgresConfig;
use super::connect::{Connector, DatabaseError};
use crate::error::StoreError;

const ACTION: &str = "read the tables";
const MAX_ROWS: usize = 1_000_000;

// Without `row_security`, a policy that hides rows causes an error instead of a partial result.
const BEGIN: &str = "
    BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY;
    SET LOCAL statement_timeout = '120s';
    SET LOCAL row_security = off";

/// Returns the quoted name of a table, or null if it does not exist.
const FIND_TABLE: &str =
    "SELECT to_regclass(concat_ws('.', quote_ident($1), quote_ident($2)))::text";

impl PostgresConfig {
    /// Returns the rows of each of the `tables` that exists, as JSON objects without `hidden_columns`.
    pub fn read_tables(
        &self,
        tables: &[&str],
        hidden_columns: &[&str],
    ) -> Result<BTreeMap<String, Vec<String>>, StoreError> {
        let connector = Connector::new(self)?.accepting_standbys();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| StoreError::failed(ACTION, error))?;
        let snapshot = runtime.block_on(async {
            let connection = connector.unconfigured().await?;
            let schema = self.schema.as_deref();
            read_snapshot(&connection.client, schema, tables, hidden_columns)
                .await
                .map_err(|error| StoreError::failed(ACTION, DatabaseError::from(error)))
        })?;
        if let Some((table, _)) = snapshot.iter().find(|(_, rows)| rows.len() > MAX_ROWS) {
            let reason = format!("{table} has more than {MAX_ROWS} rows");
            return Err(StoreError::failed(ACTION, reason));
        }
        Ok(snapshot)
    }
}

async fn read_snapshot(
    client: &Client,
    schema: Option<&str>,
    tables: &[&str],
    hidden_columns: &[&str],
) -> Result<BTreeMap<String, Vec<String>>, tokio_postgres::Error> {
    client.batch_execute(BEGIN).await?;
    let mut snapshot = BTreeMap::new();
    for table in tables {
        let found = client
            .query_typed(FIND_TABLE, &[(&schema, Type::TEXT), (table, Type::TEXT)])
            .await?;
        let Some(quoted) = found.first().and_then(|row| row.get::<_, Option<&str>>(0)) else {
            continue;
        };
        let select =
            format!("SELECT (to_jsonb(t.*) - $1)::text FROM {quoted} t LIMIT {MAX_ROWS} + 1");
        let rows = client
            .query_typed(&select, &[(&hidden_columns, Type::TEXT_ARRAY)])
            .await?;
        let objects: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        snapshot.insert((*table).to_owned(), objects);
    }
    client.batch_execute("ROLLBACK").await?;
    Ok(snapshot)
}
