//! The handle through which the rest of the process uses the cluster.
//!
//! Calls do not block unless their documentation says so, and a view is always available. The
//! thread `tyr-cluster` executes the requests in the order of the calls and owns all state. Once
//! the node has stopped, calls do nothing and blocking ones return at once.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use cluster_core::entity::{Change, Entity};
use cluster_core::message::{ConfigurationMark, NOTICE_BYTES, Notice, Outcome};
use cluster_core::reachability::MemberState;
use cluster_core::view::{AppliedOn, ClusterView, DegradedReason, MemberView};
use cluster_core::{ClusterEvent, Command, Diagnosis};
use cluster_net::transport::keys::{ClusterKeys, KeyError};
use cluster_net::transport::tls::TlsCredentials;
use parking_lot::{Condvar, Mutex};
use policy::Clock;
use tokio::sync::mpsc;

use crate::driver::{
    ClaimClient, ClusterClock, ClusterEventQueue, ClusterEventReceiver, LeaseClient,
};

/// The capacity of the queue to the driver. The driver empties it within milliseconds, so a full queue means
/// that the driver hangs or has not started. All requests except revocations are then dropped.
const MAX_QUEUED_REQUESTS: usize = 4_096;

/// The maximum number of revocations that are kept while the request queue is full.
const MAX_LATE_REVOCATIONS: usize = 65_536;

/// The maximum number of unread findings of one diagnosis. Further findings are dropped.
const FINDINGS: usize = 4_096;

/// The cluster thread counts as stalled after this time without a new view. It publishes one every 100 ms.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to the cluster driver of this node. All clones use the same driver.
#[derive(Clone)]
pub struct ClusterHandle {
    shared: Arc<HandleInner>,
}

struct HandleInner {
    requests: mpsc::Sender<DriverRequest>,
    view_publisher: Arc<ViewPublisher>,
    event_queue: Arc<ClusterEventQueue>,
    clock: Arc<ClusterClock>,
    keys: ClusterKeys,
    credentials: TlsCredentials,
    leases: LeaseClient,
    claims: ClaimClient,
}

/// A message from a `ClusterHandle` to the thread `tyr-cluster`.
#[derive(Debug)]
pub(crate) enum DriverRequest {
    Command(Command),
    Diagnose(SyncSender<Diagnosis>),
    /// Calls the function on the driver's thread.
    #[cfg(test)]
    Call(fn()),
}

/// Publishes the newest `ClusterView`, and wakes the threads that wait for a newer one.
#[derive(Default)]
pub(crate) struct ViewPublisher {
    view: ArcSwap<ClusterView>,
    posted: Mutex<PublishState>,
    published: Condvar,
    /// Revocations that did not fit into the request queue, by hash.
    late: Mutex<BTreeMap<String, Command>>,
}

#[derive(Default)]
struct PublishState {
    times: u64,
    /// When the last view was published.
    at: Option<Instant>,
    closed: bool,
}

impl ClusterHandle {
    /// Returns a handle and the receiver of its requests.
    pub(crate) fn new(
        view_publisher: Arc<ViewPublisher>,
        event_queue: Arc<ClusterEventQueue>,
        clock: Arc<ClusterClock>,
        keys: ClusterKeys,
        credentials: TlsCredentials,
        leases: LeaseClient,
        claims: ClaimClient,
    ) -> (Self, mpsc::Receiver<DriverRequest>) {
        let (requests, taken) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let shared = Arc::new(HandleInner {
            requests,
            view_publisher,
            event_queue,
            clock,
            keys,
            credentials,
            leases,
            claims,
        });
        (Self { shared }, taken)
    }

    /// The cluster as this node saw it within the last 100 ms.
    #[must_use]
    pub fn view(&self) -> Arc<ClusterView> {
        self.shared.view_publisher.view.load_full()
    }

    /// Returns true if this node has merged the state of the other nodes and may serve requests.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.shared.view_publisher.view.load().caught_up
    }

    /// Returns true if the thread `tyr-cluster` has published no view for five seconds. It then
    /// does no work, and `view` is outdated.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.shared.view_publisher.silent_for() >= STALL_TIMEOUT
    }

    /// Sends entities that were just written here to the other nodes.
    pub fn announce(&self, entities: Vec<Entity>) {
        self.send_command(Command::Announce(entities));
    }

    /// Sends a notice to the other nodes of this region, without retries: unreachable nodes miss it.
    pub fn notify(&self, notice: Notice) {
        if notice.about.len() + notice.body.len() <= NOTICE_BYTES {
            self.send_command(Command::Notify(notice));
        }
    }

    /// Sends a notice to the other nodes of all regions, without retries: unreachable nodes miss it.
    pub fn broadcast(&self, notice: Notice) {
        if notice.about.len() + notice.body.len() <= NOTICE_BYTES {
            self.send_command(Command::Broadcast(notice));
        }
    }

    /// Makes all members reject the virtual key with this hash (hexadecimal digits). This node must
    /// reject it already.
    pub fn revoke(&self, hash: &str, change: &Change) {
        let (hash, change) = (hash.to_owned(), change.clone());
        self.send_command(Command::Revoke { hash, change });
    }

    /// Reports that this node has applied a revocation that it received.
    pub fn revocation_applied(&self, hash: &str) {
        let hash = hash.to_owned();
        self.send_command(Command::RevocationApplied { hash });
    }

    /// Reports that a revocation is in the store, so that new members need not receive it.
    pub fn revocation_persisted(&self, hash: &str) {
        let hash = hash.to_owned();
        self.send_command(Command::RevocationPersisted { hash });
    }

    /// Reports that this node has applied the entities up to `revision`.
    pub fn applied(&self, revision: u64) {
        self.send_command(Command::Applied { revision });
    }

    /// Blocks until all live members have applied the entities up to `revision`, or `at_most` has
    /// passed. Returns how many nodes have applied them.
    #[must_use]
    pub fn wait_applied(&self, revision: u64, at_most: Duration) -> AppliedOn {
        self.wait(at_most, |view| applied_on(view, revision))
    }

    /// Blocks until all live members reject the virtual key with this hash, or `at_most` has
    /// passed. Returns how many nodes reject it.
    #[must_use]
    pub fn wait_revoked(&self, hash: &str, at_most: Duration) -> AppliedOn {
        self.wait(at_most, |view| view.revocations.get(hash).copied())
    }

    /// Sets the hashes of this node's configuration, which the members compare.
    pub fn set_configuration(&self, mark: ConfigurationMark) {
        self.send_command(Command::Configuration(mark));
    }

    /// Replaces the secrets. The first one encrypts, all of them decrypt. Links that depend on a
    /// removed secret are closed and reconnected; the others stay up.
    pub fn set_secrets(&self, secrets: Vec<Vec<u8>>) -> Result<(), KeyError> {
        self.shared.keys.replace(&secrets)?;
        self.shared.credentials.renew();
        Ok(())
    }

    /// Announces to the other nodes that this node drains and leaves soon.
    pub fn drain(&self) {
        self.send_command(Command::Drain);
    }

    /// Leaves the cluster and frees this node's cluster addresses, while the process keeps running. This lets
    /// a process finish its last streams after its successor has taken over.
    pub fn leave(&self) {
        self.send_command(Command::Leave);
    }

    /// Queues the event that entities have changed, which makes this node poll the entity log.
    pub(crate) fn notify_entities_changed(&self) {
        // A full queue drops the event. That is harmless, because the receiver already has events to wake it.
        self.shared.event_queue.push(ClusterEvent::EntitiesChanged);
    }

    /// Checks the connection to every member. The receiver yields the findings and closes after the
    /// last one.
    #[must_use]
    pub fn diagnose(&self) -> Receiver<Diagnosis> {
        let (found, findings) = sync_channel(FINDINGS);
        self.send(DriverRequest::Diagnose(found));
        findings
    }

    /// Passes the result of a leader task to the cluster, which stores and distributes it.
    pub fn task_done(&self, outcome: Outcome) {
        self.send_command(Command::TaskDone(outcome));
    }

    /// Reports that a leader task failed.
    pub fn task_failed(&self, task: &str, term: u64) {
        let task = task.to_owned();
        self.send_command(Command::TaskFailed { task, term });
    }

    /// Returns the receiver of cluster events. `None` after the first call.
    #[must_use]
    pub fn incoming(&self) -> Option<ClusterEventReceiver> {
        self.shared.event_queue.receiver()
    }

    /// Returns the client through which requests make claims on eventual limits.
    #[must_use]
    pub fn claims(&self) -> ClaimClient {
        self.shared.claims.clone()
    }

    /// Returns the client through which requests wait for leases of strict limits.
    #[must_use]
    pub fn leases(&self) -> LeaseClient {
        self.shared.leases.clone()
    }

    /// The clock that all members agree on.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::<ClusterClock>::clone(&self.shared.clock)
    }

    /// Replaces the resolved seed addresses.
    #[cfg(test)]
    pub(crate) fn seeds_moved(&self, seeds: Vec<std::net::SocketAddr>) {
        self.send_command(Command::SetSeeds(seeds));
    }

    #[cfg(test)]
    pub(crate) fn call(&self, function: fn()) {
        self.send(DriverRequest::Call(function));
    }

    pub(crate) fn send_command(&self, command: Command) {
        self.send(DriverRequest::Command(command));
    }

    fn send(&self, request: DriverRequest) {
        match self.shared.requests.try_send(request) {
            // A closed queue means that the driver has stopped, so the request is ignored.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
            Err(mpsc::error::TrySendError::Full(DriverRequest::Command(
                command @ (Command::Revoke { .. } | Command::RevocationApplied { .. }),
            ))) => self.shared.view_publisher.keep(command),
            // The request is not logged, because it may contain bodies of entities.
            Err(mpsc::error::TrySendError::Full(_)) => {
                tracing::error!(
                    "the cluster thread does not respond: an internal command was dropped"
                );
            }
        }
    }

    /// Blocks until `enough` returns true for a published view. Returns false if `at_most` passes first.
    #[cfg(test)]
    pub(crate) fn wait_view(
        &self,
        at_most: Duration,
        enough: impl Fn(&ClusterView) -> bool,
    ) -> bool {
        let mut seen = false;
        self.shared.view_publisher.wait(at_most, |view| {
            seen = enough(view);
            seen
        });
        seen
    }

    /// Waits for a view in which `of_view` reports that all live members have applied a change. It
    /// does not wait for nodes behind a partition, but counts them in the total, because they may
    /// serve without the change.
    fn wait(
        &self,
        at_most: Duration,
        of_view: impl Fn(&ClusterView) -> Option<AppliedOn>,
    ) -> AppliedOn {
        let mut last = AppliedOn::default();
        self.shared.view_publisher.wait(at_most, |view| {
            let Some(AppliedOn { on, of: live }) = of_view(view) else {
                return false;
            };
            let of = live + partitioned(view);
            last = AppliedOn { on, of };
            live > 0 && on >= live
        });
        last
    }
}

impl fmt::Debug for ClusterHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterHandle")
            .field("cluster", &self.shared.keys.cluster())
            .finish_non_exhaustive()
    }
}

/// Returns how many live members have applied the entities up to `revision`.
fn applied_on(view: &ClusterView, revision: u64) -> Option<AppliedOn> {
    let applied = live_members(view).map(|member| member.applied_revision >= Some(revision));
    let (on, of) = applied.fold((0, 0), |(on, of), has| (on + usize::from(has), of + 1));
    Some(AppliedOn { on, of })
}

/// Returns how many nodes are missing in a partition and no longer count as live members.
fn partitioned(view: &ClusterView) -> usize {
    let reasons = view.degraded.iter();
    let partition = reasons.filter(|reason| matches!(reason, DegradedReason::Partition { .. }));
    let missing = partition.flat_map(DegradedReason::nodes);
    missing
        .filter(|name| live_members(view).all(|member| member.node != **name))
        .count()
}

fn live_members(view: &ClusterView) -> impl Iterator<Item = &MemberView> {
    let members = view.members.iter();
    members.filter(|member| !matches!(member.state, MemberState::Down | MemberState::Left))
}

impl ViewPublisher {
    pub(crate) fn publish(&self, view: ClusterView) {
        self.view.store(Arc::new(view));
        let mut posted = self.posted.lock();
        posted.times += 1;
        posted.at = Some(Instant::now());
        drop(posted);
        self.published.notify_all();
    }

    /// Returns the time since the last view was published. Zero before the first view and after `close`.
    fn silent_for(&self) -> Duration {
        let posted = self.posted.lock();
        let since = posted.at.filter(|_| !posted.closed);
        since.map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Keeps a revocation that did not fit into the queue, until the driver takes it. For one key,
    /// `Revoke` takes precedence over `RevocationApplied`, because it also carries the change.
    fn keep(&self, command: Command) {
        let hash = match &command {
            Command::Revoke { hash, .. } | Command::RevocationApplied { hash } => hash.clone(),
            _ => return,
        };
        let mut late = self.late.lock();
        if late.len() >= MAX_LATE_REVOCATIONS && !late.contains_key(&hash) {
            tracing::error!(
                "the cluster thread does not respond: a revocation is in force on this node only"
            );
            return;
        }
        match command {
            Command::Revoke { .. } => drop(late.insert(hash, command)),
            command => drop(late.entry(hash).or_insert(command)),
        }
    }

    /// Takes the revocations that did not fit into the request queue.
    pub(crate) fn take_late(&self) -> Vec<Command> {
        let mut late = self.late.lock();
        std::mem::take(&mut *late).into_values().collect()
    }

    /// Records that no more views will be published, and wakes all waiting threads.
    pub(crate) fn close(&self) {
        self.posted.lock().closed = true;
        self.published.notify_all();
    }

    /// Calls `enough` with each new view, and blocks until it returns true or `at_most` has passed.
    fn wait(&self, at_most: Duration, mut enough: impl FnMut(&ClusterView) -> bool) {
        let until = Instant::now() + at_most;
        let mut posted = self.posted.lock();
        loop {
            let seen = posted.times;
            drop(posted);
            if enough(&self.view.load()) {
                return;
            }
            posted = self.posted.lock();
            while posted.times == seen {
                let left = until.saturating_duration_since(Instant::now());
                if posted.closed || left.is_zero() {
                    return;
                }
                self.published.wait_for(&mut posted, left);
            }
        }
    }
}

impl fmt::Debug for ViewPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ViewPublisher").finish_non_exhaustive()
    }
}
