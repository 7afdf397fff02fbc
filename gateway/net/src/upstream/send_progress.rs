//! How far the attempts of a request have got, and where they failed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::client::Address;

/// The addresses that the attempts of a request have used. It outlives an attempt's future, so it can be read
/// after a timeout. Retries that share it prefer addresses that have not failed.
#[derive(Debug, Default)]
pub struct SendProgress {
    /// The address whose connection has accepted the current attempt.
    current: Mutex<Option<Arc<Address>>>,
    failed: Mutex<Vec<SocketAddr>>,
    read_delay: Mutex<Option<Duration>>,
    /// If set, the request may use only this IP address and port.
    pub(super) only: Option<SocketAddr>,
    /// The provider's name of the model that the request's failures are charged to.
    pub(super) model: Option<Arc<str>>,
}

impl SendProgress {
    /// Creates the progress of a request whose failures count only for `model`.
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

    /// Counts the current attempt as a failure of its model at its address. The HTTP client calls this itself
    /// after a lost connection or a 5xx status.
    pub fn note_failure(&self) {
        if let Some(address) = &*self.current.lock() {
            address.record_failure(self);
            self.failed.lock().push(address.socket);
        }
    }

    /// Returns how long the latest response's head waited in the kernel before this node read it, if at all.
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
