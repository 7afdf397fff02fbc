//! Builds the index of sessions on a large table, while nodes go on storing records.
//!
//! Until it is ready, the turns of a session are found by the index of keys, which is slower.

use std::sync::Arc;
use std::time::Duration;

use super::PostgresStore;
use super::connect::DatabaseError;
use super::link::{CALL_TIMEOUT, PostgresPool};
use super::query::Client;
use crate::StoreError;

/// How often a node checks again, while another one builds the index or after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

const IS_READY: &str = "
    SELECT coalesce(bool_or(indisvalid), false) FROM pg_index
    WHERE indexrelid = to_regclass('usage_record_by_session')";

const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(8391747294018459)";

// A build that was interrupted leaves an invalid index behind.
const BUILD: [&str; 3] = [
    "SET statement_timeout = 0; SET lock_timeout = 0",
    "DROP INDEX CONCURRENTLY IF EXISTS usage_record_by_session",
    "CREATE INDEX CONCURRENTLY usage_record_by_session ON usage_record (session, virtual_key, request_id) \
     WHERE session IS NOT NULL",
];

impl PostgresStore {
    /// Starts to build the index in the background, if the migration has left that out.
    pub fn build_session_index(&self) {
        let link = Arc::clone(&self.link);
        let work = async move {
            loop {
                match build(&link).await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(_) if link.outage().is_some() => {}
                    Err(error) => tracing::warn!(%error, statement = BUILD[2],
                        "sessions lack their index: if Tyr's role does not own the table, run the statement as its owner"),
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        if let Some(runtime) = &self.runtime {
            runtime.spawn(work);
        }
    }
}

/// Returns false if another node is building the index.
async fn build(link: &PostgresPool) -> Result<bool, StoreError> {
    let failed = |error| DatabaseError::from(error).during("build the index of sessions");
    let check =
        async |client: &mut Client| Ok(client.query_typed_one(IS_READY, &[]).await?.try_get(0)?);
    if link
        .run(CALL_TIMEOUT, "look for the index of sessions", check)
        .await?
    {
        return Ok(true);
    }
    // The build may take an hour, so it has a connection of its own. The lock ends with that connection.
    let connection = link.connector().direct().await;
    match connection {
        Some(connection) => build_alone(&connection.client).await.map_err(failed),
        None => Ok(false),
    }
}

async fn build_alone(client: &tokio_postgres::Client) -> Result<bool, tokio_postgres::Error> {
    let has_lock: bool = client.query_typed_one(TRY_LOCK, &[]).await?.try_get(0)?;
    let is_ready: bool = client.query_typed_one(IS_READY, &[]).await?.try_get(0)?;
    if is_ready || !has_lock {
        return Ok(is_ready);
    }
    tracing::info!("building the index of sessions");
    for statement in BUILD {
        client.batch_execute(statement).await?;
    }
    tracing::info!("the index of sessions is ready");
    Ok(true)
}
