//! How requests wait for the leases of strict limits, and how operators release stranded ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_core::lease::LeaseInput;
use cluster_core::lease_message::SiteTotal;
use cluster_core::view::ForgottenLeases;
use cluster_store::{Store, StoreError};
use policy::{Clock, LeaseDenial, LeaseNeed};
use tokio::sync::{mpsc, oneshot};

/// The cluster thread ends each wait with its cause. A request gives up this much later if it hangs.
const GRACE: Duration = Duration::from_millis(100);

/// Takes the result of a wait.
pub(crate) type Waker = oneshot::Sender<Result<(), LeaseDenial>>;

/// A handle to the leases of this process. Clones refer to the same ones.
#[derive(Clone, Debug)]
pub struct LeaseClient {
    pub(crate) inputs: mpsc::Sender<(LeaseInput, Option<Waker>)>,
    pub(crate) last_id: Arc<AtomicU64>,
    pub(crate) timeout: Duration,
    /// Weak, because the store keeps a handle to the cluster for its notifications.
    pub(crate) store: Weak<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// Keeps other nodes from recalling the leases of a request. Drop it right after the next admission.
#[derive(Debug)]
pub struct LeaseTicket<'a> {
    client: &'a LeaseClient,
    id: u64,
}

impl LeaseClient {
    /// The longest time that one admission may wait in total.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Asks for leases, and waits until that of the first need has room for it. Cancel safe.
    pub async fn wait(
        &self,
        needs: Vec<LeaseNeed>,
        timeout: Duration,
    ) -> Result<LeaseTicket<'_>, LeaseDenial> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let (waker, woken) = oneshot::channel();
        let sent = self
            .inputs
            .try_send((LeaseInput::Wait { id, needs, timeout }, Some(waker)));
        sent.map_err(|_| LeaseDenial::UNAVAILABLE)?;
        let ticket = LeaseTicket { client: self, id };
        match tokio::time::timeout(timeout + GRACE, woken).await {
            Ok(Ok(result)) => result.map(|()| ticket),
            _ => Err(LeaseDenial::UNAVAILABLE),
        }
    }

    /// Runs `lease`, which leases these budgets to a site in the store and returns the new totals. Fails if
    /// nodes have granted each other leases meanwhile, which it may not have seen. Blocks.
    pub(crate) fn vouch_for_site<T>(
        &self,
        counters: Vec<Arc<str>>,
        lease: impl FnOnce() -> Result<(T, Vec<SiteTotal>), StoreError>,
    ) -> Result<T, StoreError> {
        let ask = |input| {
            let (waker, woken) = oneshot::channel();
            let is_confirmed = self.inputs.try_send((input, Some(waker))).is_ok()
                && woken.blocking_recv() == Ok(Ok(()));
            is_confirmed
                .then_some(())
                .ok_or_else(|| StoreError::Unavailable {
                    reason: "nodes lease strict limits without the store".to_owned(),
                })
        };
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let _ticket = LeaseTicket { client: self, id };
        ask(LeaseInput::BeginSiteCall { id, counters })?;
        let (grants, totals) = lease()?;
        ask(LeaseInput::CommitSiteCall { id, totals })?;
        Ok(grants)
    }

    /// Releases the stranded leases of the node with this name. Blocks on the store.
    pub fn forget(&self, node: &str) -> Result<ForgottenLeases, StoreError> {
        let closed = || StoreError::failed("release stranded leases", "the node has stopped");
        let store = self.store.upgrade().ok_or_else(closed)?;
        let forgotten = store.forget_leases(node, self.clock.now())?;
        // With a full queue, the status follows some seconds later.
        let _ = self.inputs.try_send((LeaseInput::Forgotten, None));
        Ok(forgotten)
    }
}

impl Drop for LeaseTicket<'_> {
    fn drop(&mut self) {
        // With a full queue, the wait ends by time.
        let _ = self
            .client
            .inputs
            .try_send((LeaseInput::Done { id: self.id }, None));
    }
}
