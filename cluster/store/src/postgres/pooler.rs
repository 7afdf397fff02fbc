//! Detects a connection pooler that loses prepared statements or the schema.
//!
//! In transaction mode a pooler assigns any free server connection to each transaction. Unless it
//! prepares statements again there, any call may fail at any time. So this is checked before the
//! first one.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::connect::{Connector, DatabaseError};
use crate::error::StoreError;

/// Longest wait of the first connection while the second one is in a transaction. A pooler with a
/// single server connection blocks it until the end.
const PATIENCE: Duration = Duration::from_secs(1);

const PROBE: &str = "SELECT 1";

const SELECT_SESSION: &str = "SELECT pg_backend_pid(), current_schema()";

/// Prepares a statement on the first connection, occupies its server connection with a transaction
/// on the second one, and executes the statement.
pub(super) async fn check(first: &Client, second: &mut Client) -> Result<(), StoreError> {
    let failed = |error| classify(error).unwrap_or_else(|error| away(&error));
    let statement = first.prepare(PROBE).await.map_err(failed)?;
    let transaction = second.transaction().await.map_err(failed)?;
    transaction.batch_execute(PROBE).await.map_err(failed)?;
    let executed = timeout(PATIENCE, first.query(&statement, &[])).await;
    transaction.rollback().await.map_err(failed)?;
    match executed {
        Ok(Err(error)) => Err(failed(error)),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// Checks that a connection may set its `search_path`, before any does. In transaction mode the node
/// would lose the setting, and other applications would get it.
pub(super) async fn check_schema(connector: &Connector, schema: &str) -> Result<(), StoreError> {
    let first = connector.unconfigured().await?;
    // A server that accepts only one connection is still usable.
    let Ok(mut second) = connector.unconfigured().await else {
        return Ok(());
    };
    match loses_schema(&first.client, &mut second.client, schema).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(StoreError::SchemaBehindPooler),
        Err(error) => Err(away(&error)),
    }
}

async fn loses_schema(
    first: &Client,
    second: &mut Client,
    schema: &str,
) -> Result<bool, tokio_postgres::Error> {
    let before = first.query_typed_one(SELECT_SESSION, &[]).await?;
    if before.try_get::<_, Option<&str>>(1)? == Some(schema) {
        return Ok(false);
    }
    let process: i32 = before.try_get(0)?;
    let transaction = second.transaction().await?;
    let is_shared = server_process(transaction.client()).await? == process
        || server_process(first).await? != process;
    transaction.rollback().await?;
    Ok(is_shared)
}

async fn server_process(client: &Client) -> Result<i32, tokio_postgres::Error> {
    client
        .query_typed_one(SELECT_SESSION, &[])
        .await?
        .try_get(0)
}

/// Returns the error that a pooler causes, or else `error` itself.
pub(super) fn classify(error: tokio_postgres::Error) -> Result<StoreError, tokio_postgres::Error> {
    let lost = [
        SqlState::INVALID_SQL_STATEMENT_NAME,
        SqlState::DUPLICATE_PSTATEMENT,
    ];
    match error.code().is_some_and(|code| lost.contains(code)) {
        true => Ok(StoreError::TransactionPooler {
            reason: DatabaseError::from(error).to_string(),
        }),
        false => Err(error),
    }
}

fn away(error: &tokio_postgres::Error) -> StoreError {
    StoreError::Unavailable {
        reason: error.to_string(),
    }
}
