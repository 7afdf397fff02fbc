//! Refuses a connection pooler in transaction mode.
//!
//! Such a pooler assigns any free server connection to each transaction. The node would lose its
//! timeouts, durable commits, schema and notifications, and other applications would get its settings.
//! Keeping prepared statements, as PgBouncer does since version 1.21, mends none of that.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::connect::{Connector, DatabaseError};
use crate::error::StoreError;

/// The time limit of the check for a pooler in transaction mode. A timeout counts as a pass: a pooler in
/// session mode with one server connection blocks the second client, whereas a pooler in transaction mode
/// responds at once.
const PATIENCE: Duration = Duration::from_secs(2);

/// A statement that changes nothing, but makes a proxy such as RDS Proxy pin the client to one
/// server connection, as the settings of Tyr's real sessions do.
const PIN: &str = "SET lock_timeout = DEFAULT";

/// Fails if two test clients share server connections, which reveals a pooler in transaction mode.
/// It changes no session settings.
pub(super) async fn check(connector: &Connector) -> Result<(), StoreError> {
    let first = connector.unconfigured().await?;
    let compared = timeout(PATIENCE, async {
        // If the second connection fails, the check passes: a server that accepts only one
        // connection is still usable.
        let mut second = connector.unconfigured().await.ok()?;
        Some(share_server_process(&first.client, &mut second.client).await)
    });
    match compared.await {
        Ok(Some(Ok(true))) => Err(StoreError::TransactionPooler {
            reason: "two clients got the same server process".to_owned(),
        }),
        Ok(Some(Err(error))) => Err(unavailable(&error)),
        Ok(Some(Ok(false)) | None) | Err(_) => Ok(()),
    }
}

/// Returns true if the second client gets the server process of the first, or the first moves to
/// another process. Only a pooler in transaction mode does either.
async fn share_server_process(
    first: &Client,
    second: &mut Client,
) -> Result<bool, tokio_postgres::Error> {
    first.batch_execute(PIN).await?;
    let process = server_process(first).await?;
    let transaction = second.transaction().await?;
    let is_shared = server_process(transaction.client()).await? == process
        || server_process(first).await? != process;
    transaction.rollback().await?;
    Ok(is_shared)
}

async fn server_process(client: &Client) -> Result<i32, tokio_postgres::Error> {
    client
        .query_typed_one("SELECT pg_backend_pid()", &[])
        .await?
        .try_get(0)
}

/// Returns `TransactionPooler` if the error is about a missing or duplicate prepared statement, as
/// such a pooler causes. Otherwise gives the error back.
pub(super) fn classify(error: tokio_postgres::Error) -> Result<StoreError, tokio_postgres::Error> {
    let lost = [
        SqlState::INVALID_SQL_STATEMENT_NAME,
        SqlState::DUPLICATE_PSTATEMENT,
    ];
    if error.code().is_some_and(|code| lost.contains(code)) {
        Ok(StoreError::TransactionPooler {
            reason: DatabaseError::from(error).to_string(),
        })
    } else {
        Err(error)
    }
}

fn unavailable(error: &tokio_postgres::Error) -> StoreError {
    StoreError::Unavailable {
        reason: error.to_string(),
    }
}
