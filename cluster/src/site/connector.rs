//! Provides the connection that all calls of a site share, and replaces it.
//!
//! A GOAWAY or a failed call retires the connection, and the next call opens another one, which a load
//! balancer may give to a better node. A retired connection stays open for the calls that still run on
//! it. So revocations keep arriving on the stream of updates while all other calls fail.
//!
//! If the hub's Postgres is down, every node responds with errors, and reconnecting does not help.
//! Therefore each error response that retires a connection gives the next one a longer minimum age. A
//! connection that is itself broken is always retired.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use policy::Backoff;
use tokio::sync::{Mutex, watch};
use tonic::{Code, Status};

use super::client::{HubAccess, HubClient};

/// The first and the largest minimum age. It doubles in between.
const MIN_AGE: Backoff = Backoff::from_millis(100, 30_000);

#[derive(Debug)]
pub(super) struct HubConnection {
    pub(super) client: HubClient,
    has_goaway: watch::Receiver<bool>,
    opened_at: Instant,
    /// Error responses do not retire the connection while it is younger.
    min_age: Duration,
    has_failed: AtomicBool,
}

impl HubConnection {
    pub(super) fn on_failure(&self, status: &Status) {
        // A status from the other end has no source.
        let is_broken = status.source().is_some() || status.code() == Code::DeadlineExceeded;
        if is_broken || self.opened_at.elapsed() >= self.min_age {
            self.has_failed.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        let is_closed = self.has_goaway.has_changed().is_err();
        is_closed || *self.has_goaway.borrow() || self.has_failed.load(Ordering::Relaxed)
    }

    /// Waits until the other end has sent a GOAWAY or closed the connection.
    pub(super) async fn closing(&self) {
        let mut has_goaway = self.has_goaway.clone();
        let _ = has_goaway.wait_for(|has_goaway| *has_goaway).await;
    }

    fn min_age_of_successor(&self) -> Duration {
        let has_failed_early =
            self.has_failed.load(Ordering::Relaxed) && self.opened_at.elapsed() < 2 * MIN_AGE.max;
        if has_failed_early {
            MIN_AGE.next(self.min_age)
        } else {
            Duration::ZERO
        }
    }
}

#[derive(Debug)]
pub(super) struct Connector {
    access: ArcSwap<HubAccess>,
    /// Locked while a connection is opened, so that concurrent calls share it.
    current: Mutex<Option<Arc<HubConnection>>>,
}

impl Connector {
    pub(super) fn new(access: HubAccess) -> Self {
        Self {
            access: ArcSwap::from_pointee(access),
            current: Mutex::default(),
        }
    }

    pub(super) fn access(&self) -> Arc<HubAccess> {
        self.access.load_full()
    }

    /// Retires the present connection, which has the previous token.
    pub(super) async fn replace_access(&self, access: HubAccess) {
        let mut current = self.current.lock().await;
        self.access.store(Arc::new(access));
        if let Some(connection) = current.take() {
            connection.has_failed.store(true, Ordering::Relaxed);
        }
    }

    pub(super) async fn connection(&self) -> Result<Arc<HubConnection>, Status> {
        let mut current = self.current.lock().await;
        if let Some(connection) = &*current
            && !connection.is_retired()
        {
            return Ok(Arc::clone(connection));
        }
        let min_age = current
            .take()
            .map_or(Duration::ZERO, |retired| retired.min_age_of_successor());
        let (client, has_goaway) = self.access().open().await?;
        let connection = Arc::new(HubConnection {
            client,
            has_goaway,
            opened_at: Instant::now(),
            min_age,
            has_failed: AtomicBool::new(false),
        });
        Ok(Arc::clone(current.insert(connection)))
    }
}
