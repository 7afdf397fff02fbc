//! The thread `tyr-sessions`, which processes the stored records of agents' sessions.
//!
//! Every node runs it. If two run a round at the same time, only one stores its results, and the other pauses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_store::{SqlStore, Store, StoreError, sessions};
use tokio::time::sleep;

use crate::error::StartError;
use crate::retention::yield_to_writers;
use crate::status::NodeStatus;
use crate::worker::Worker;

/// The pause once the queue is empty. Readers need not wait for it, because they run rounds themselves.
const PAUSE: Duration = Duration::from_secs(2);

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(crate) fn start(store: Arc<dyn Store>, status: Arc<NodeStatus>) -> Result<Worker, StartError> {
    if let Some(postgres) = store.postgres() {
        postgres.build_session_index();
    }
    Worker::start("tyr-sessions", async move |stopped| {
        let Some(sql) = store.sql() else { return };
        tokio::select! {
            biased;
            _ = stopped => {}
            () = run(sql, &status) => {}
        }
    })
}

async fn run(store: &dyn SqlStore, status: &NodeStatus) {
    loop {
        sleep(PAUSE).await;
        // Storing new records comes first, and the journal reports a store that is away.
        while status.store_ok() {
            let begun = Instant::now();
            match sessions::run_round(store) {
                Ok(Some(true)) => yield_to_writers(begun.elapsed(), status).await,
                Ok(_) | Err(StoreError::Unavailable { .. }) => break,
                Err(error) => {
                    tracing::warn!(%error, "cannot process the records of sessions");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
