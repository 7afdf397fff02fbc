//! Notifications of changes by other nodes, over a separate connection.
//!
//! Each write of entities notifies all listeners with its commit. Notifications may be missed while
//! there is no connection, so the notifier is also called after each reconnect. Behind a pooler
//! that forwards no notifications there are none. Callers that must not miss a change therefore
//! also poll.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::connect::{Connector, DatabaseError};
use crate::EntityChangeNotifier;

/// Executed at the end of the writing transaction.
pub(super) const NOTIFY: &str = "NOTIFY tyr_entities";

const LISTEN: &str = "LISTEN tyr_entities";

/// Pause between attempts to connect.
const TRY_EVERY: Duration = Duration::from_millis(500);

/// Listens until its runtime ends.
pub(super) async fn listen(
    connector: Arc<Connector>,
    notifier: EntityChangeNotifier,
    reconnects: &AtomicU64,
) {
    let mut connections = 0;
    let mut tries = interval_at(Instant::now(), TRY_EVERY);
    tries.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tries.tick().await;
        // The pool reports that the store is unreachable.
        let Some(mut direct) = connector.direct(notifier.clone()).await else {
            continue;
        };
        if let Err(error) = direct.client.batch_execute(LISTEN).await {
            tracing::debug!(error = %DatabaseError::from(error), "cannot listen for changes");
            continue;
        }
        reconnects.store(connections, Ordering::Relaxed);
        connections += 1;
        notifier.notify();
        direct.ended().await;
    }
}
