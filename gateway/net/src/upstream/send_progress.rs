//! How far the attempts of a request have got, and where they failed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::client::Address;

/// Outlives the future of an attempt, so it can be read after a timeout. Attempts that share one
/// take different addresses.
#[derive(Debug, Default)]
pub struct SendProgress {
    /// The address whose connection has accepted the current attempt.
    current: Mutex<Option<Arc<Address>>>,
    failed: Mutex<Vec<SocketAddr>>,
    read_delay: Mutex<Option<Duration>>,
    /// The one address that the request is for.
    pub(super) only: Option<SocketAddr>,
    /// The model that its failures count for, as the provider names it.
    pub(super) model: Option<Arc<str>>,
}

impl SendProgress {
    /// For a request whose failures must not affect other models.
    pub fn for_model(model: Arc<str>) -> Self {
        SendProgress {
            model: Some(model),
            ..Self::default()
        }
    }

    pub(super) fn only(address: SocketAddr) -> Self {
        SendProgress {
            only: Some(address),
            ..Self::default()
        }
    }

    /// Returns true if the provider may have received the current attempt.
    pub fn started(&self) -> bool {
        self.current.lock().is_some()
    }

    /// Counts the current attempt as a failure of its model at its address. The client does so itself
    /// for a lost connection or a status from 500.
    pub fn note_failure(&self) {
        if let Some(address) = &*self.current.lock() {
            address.record_failure(self);
            self.failed.lock().push(address.socket);
        }
    }

    /// Returns how long the head of the latest response has waited for this node, if noticeably.
    pub fn read_delay(&self) -> Option<Duration> {
        *self.read_delay.lock()
    }

    pub(super) fn note_read_delay(&self, delay: Option<Duration>) {
        *self.read_delay.lock() = delay;
    }

    pub(super) fn begin_attempt(&self) {
        *self.current.lock() = None;
    }

    pub(super) fn note_started(&self, address: &Arc<Address>) {
        *self.current.lock() = Some(Arc::clone(address));
    }

    pub(super) fn failures_at(&self, address: SocketAddr) -> usize {
        self.failed
            .lock()
            .iter()
            .filter(|it| **it == address)
            .count()
    }

    pub(super) fn excludes(&self, address: SocketAddr) -> bool {
        self.only.is_some_and(|only| only != address)
    }
}
