//! Notifications of changes by other nodes, and of lost connections.
//!
//! Each write of entities notifies all listeners with its commit. Every connection of the pool listens, so
//! that no connection is spent on waiting, and a long report on one of them delays no notification.
//! Notifications may be missed while there is no connection, so the notifier is also called for each new
//! one. Behind a pooler that forwards no notifications there are none. Callers that must not miss a change
//! therefore also poll.

use std::sync::OnceLock;

use tokio::sync::Notify;

use crate::EntityChangeNotifier;

/// Executed at the end of the writing transaction.
pub(super) const NOTIFY: &str = "NOTIFY tyr_entities";

pub(super) const LISTEN: &str = "LISTEN tyr_entities";

/// Receives the events of all connections of a pool.
#[derive(Default)]
pub(super) struct Listener {
    pub(super) notifier: OnceLock<EntityChangeNotifier>,
    /// Notified when the server or the network has ended a connection.
    pub(super) disconnected: Notify,
}

impl Listener {
    pub(super) fn notify(&self) {
        if let Some(notifier) = self.notifier.get() {
            notifier.notify();
        }
    }
}
