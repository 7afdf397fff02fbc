//! The thread `tyr-cluster-store`, which executes the core's store requests.
//!
//! Sending a request never blocks, and every request gets one reply. A store that hangs delays only
//! the other replies. Heartbeats and terms have a deadline, so they run before other requests.
//!
//! If the queue is full or the store fails, the reply is a failure; the core retries. A panic ends
//! the process.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cluster_core::fold::Folded;
use cluster_core::heartbeat::{DEPARTED_NAME, HeartbeatRow};
use cluster_core::origin::Origin;
use cluster_core::sums::LoadBound;
use cluster_core::{StoreReply, StoreRequest};
use cluster_net::transport::keys::ClusterKeys;
use cluster_store::{
    SEAL_AFTER_MS, SEALED_KEPT_MS, Store, StoreError, WindowSealRequest, WindowSealResult,
};
use policy::{Cell, Clock, Timestamp};
use tokio::sync::mpsc::Sender;

use crate::cell_log::wire;
use crate::entity_log::EntityLog;
use crate::error::StartError;
use crate::journal::standalone_process;
use crate::log_throttle::LogThrottle;
use crate::status::NodeStatus;
use crate::worker::spawn_thread;

const THREAD: &str = "tyr-cluster-store";

/// The capacity of the queue of store requests.
const QUEUE: usize = 64;

/// How long a leader keeps its term without a renewal.
const LEASE: Duration = Duration::from_secs(20);

/// How often the cells of the previous process, or of a standalone node, are read until it has exited.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A slow read is followed by a pause of this many times its duration, to spare the store.
const POLL_REST_FACTOR: u32 = 4;

/// After this long without a heartbeat of this node, a standalone node may have taken the database for unused.
const HEARTBEAT_GAP: Duration = Duration::from_secs(10);

/// How long queued writes to the store are still executed after the driver has ended.
const LAST_WRITES: Duration = Duration::from_secs(5);

/// The maximum number of ended calendar windows that one transaction seals, which moves their cells to the
/// table of closed periods.
const SEAL_AT_ONCE: u32 = 1_000;
/// The time limit for the transactions of one request that seals ended windows, or that folds the usage of
/// ended processes into totals.
const SEAL_FOR: Duration = Duration::from_secs(2);

/// The handle of the thread `tyr-cluster-store`. The thread ends once this is dropped and its queue is empty.
#[derive(Debug)]
pub(crate) struct StoreWorker {
    requests: SyncSender<StoreRequest>,
    thread: JoinHandle<()>,
}

/// What the thread `tyr-cluster-store` needs to execute store requests.
#[derive(Debug)]
pub(crate) struct StoreWorkerConfig {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) entities: EntityLog,
    pub(crate) status: Arc<NodeStatus>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) me: Origin,
    pub(crate) name: String,
    pub(crate) region: String,
    /// The gossip address for the heartbeat; `None` behind brokers.
    pub(crate) address: Option<SocketAddr>,
    /// The keys that authenticate heartbeats.
    pub(crate) keys: ClusterKeys,
    /// The node's local copy of the store's cells, if the store was unreachable at the start.
    pub(crate) local_cells: Option<Vec<(Origin, Cell)>>,
    /// Ends the process if the thread panics, because requests would get no reply any more.
    pub(crate) fatal: fn(&str),
}

/// The state that only the thread `tyr-cluster-store` uses.
struct StoreWorkerThread {
    parts: StoreWorkerConfig,
    requests: Receiver<StoreRequest>,
    replies: Sender<StoreReply>,
    /// Requests that were received but not yet executed, in order of arrival.
    waiting: VecDeque<StoreRequest>,
    /// When the cells of the previous process or of a standalone node were last read. `None` once both have
    /// exited.
    predecessor_polled_at: Option<Instant>,
    poll_interval: Duration,
    /// The bound of the core's last load, which these reads use too.
    load_bound: LoadBound,
    /// When this node's heartbeat was last stored.
    renewed_at: Option<Instant>,
    is_beside_standalone: bool,
    /// When the driver stopped receiving replies. From then on, only final writes are executed.
    driver_stopped_at: Option<Instant>,
    failures: FailureLog,
}

/// Throttles the log of failed store requests. The core repeats them every second, for example
/// while the store's disk is full.
#[derive(Debug, Default)]
pub(super) struct FailureLog(LogThrottle);

impl StoreWorker {
    /// Starts the thread. Its first reply is the local copy of the cells, if there is one.
    pub(crate) fn start(
        parts: StoreWorkerConfig,
        replies: Sender<StoreReply>,
    ) -> Result<Self, StartError> {
        let (requests, taken) = sync_channel(QUEUE);
        let is_followed = parts.status.taking_over();
        let worker = StoreWorkerThread {
            parts,
            requests: taken,
            replies,
            waiting: VecDeque::new(),
            predecessor_polled_at: is_followed.then(Instant::now),
            poll_interval: LOOK_EVERY,
            load_bound: LoadBound::default(),
            renewed_at: None,
            is_beside_standalone: false,
            driver_stopped_at: None,
            failures: FailureLog::default(),
        };
        let thread = spawn_thread(THREAD, move || {
            let fatal = worker.parts.fatal;
            if catch_unwind(AssertUnwindSafe(|| worker.run())).is_err() {
                fatal("the thread tyr-cluster-store panicked");
            }
        })?;
        Ok(Self { requests, thread })
    }

    /// Queues a request without blocking. If the queue is full, the error is the reply.
    pub(crate) fn send(&self, request: StoreRequest) -> Result<(), Box<StoreReply>> {
        match self.requests.try_send(request) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(request) | TrySendError::Disconnected(request)) => {
                Err(Box::new(request.failed()))
            }
        }
    }

    /// Waits until all requests are done. Blocks on the store.
    pub(crate) fn stop(self) {
        drop(self.requests);
        if self.thread.join().is_err() {
            tracing::error!(thread = THREAD, "thread panicked");
        }
    }
}

impl StoreWorkerThread {
    fn run(mut self) {
        if let Some(local_cells) = self.parts.local_cells.take() {
            self.send_reply(StoreReply::KeptCells(wire(local_cells)));
        }
        let mut reconnects = 0;
        while let Some(request) = self.next() {
            let now = self.parts.store.reconnects();
            if std::mem::replace(&mut reconnects, now) != now {
                self.send_reply(StoreReply::Reconnected);
            }
            let is_wanted = match self.driver_stopped_at {
                None => true,
                Some(since) => is_final_write(&request) && since.elapsed() < LAST_WRITES,
            };
            if let StoreRequest::LoadCells(bound) = &request {
                self.load_bound.clone_from(bound);
            }
            if is_wanted {
                let is_renewal = matches!(request, StoreRequest::RenewHeartbeat);
                let reply = self.parts.handle_request(request, &mut self.failures);
                if is_renewal && matches!(reply, StoreReply::RenewHeartbeat(Ok(()))) {
                    self.on_renewal();
                }
                self.send_reply(reply);
            }
        }
    }

    /// Returns the next request, with heartbeats and leader terms first. `None` once the queue is
    /// closed and empty.
    fn next(&mut self) -> Option<StoreRequest> {
        loop {
            let room = QUEUE.saturating_sub(self.waiting.len());
            self.waiting.extend(self.requests.try_iter().take(room));
            let first = self.waiting.iter().position(is_urgent).unwrap_or(0);
            if let Some(request) = self.waiting.remove(first) {
                return Some(request);
            }
            let Some(predecessor_polled_at) = self.predecessor_polled_at else {
                return self.requests.recv().ok();
            };
            let pause = self
                .poll_interval
                .saturating_sub(predecessor_polled_at.elapsed());
            match self.requests.recv_timeout(pause) {
                Ok(request) => return Some(request),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.poll_predecessor(),
            }
        }
    }

    /// Looks for a standalone node after the first heartbeat, and after a gap. None can start while this
    /// node's heartbeat is fresh.
    fn on_renewal(&mut self) {
        let is_steady = self
            .renewed_at
            .is_some_and(|at| at.elapsed() < HEARTBEAT_GAP);
        let is_checked = is_steady || self.check_standalone().is_ok();
        self.renewed_at = is_checked.then(Instant::now);
        if self.is_beside_standalone {
            self.predecessor_polled_at.get_or_insert_with(Instant::now);
        }
    }

    fn check_standalone(&mut self) -> Result<(), ()> {
        let process = self.failures.note(standalone_process(&*self.parts.store))?;
        self.is_beside_standalone = process.is_some();
        self.parts.status.set_beside_standalone(process.is_some());
        Ok(())
    }

    /// Loads the cells from the store, so that the core sees what the previous process or a standalone node
    /// has settled. The last poll is the first successful one after that process has exited.
    fn poll_predecessor(&mut self) {
        if self.is_beside_standalone {
            // After a failure, the node stays beside it, so the next poll checks again.
            let _ = self.check_standalone();
        }
        let is_there = self.parts.status.taking_over() || self.is_beside_standalone;
        let load = StoreRequest::LoadCells(self.load_bound.clone());
        let began = Instant::now();
        let reply = self.parts.handle_request(load, &mut self.failures);
        let failed = matches!(reply, StoreReply::LoadCells(Err(())));
        self.predecessor_polled_at = (is_there || failed).then(Instant::now);
        self.poll_interval = LOOK_EVERY.max(began.elapsed() * POLL_REST_FACTOR);
        self.send_reply(reply);
    }

    fn send_reply(&mut self, reply: StoreReply) {
        if self.replies.blocking_send(reply).is_err() && self.driver_stopped_at.is_none() {
            self.driver_stopped_at = Some(Instant::now());
            self.predecessor_polled_at = None;
        }
    }
}

/// Returns true if the request writes something that must reach the store even after the driver has stopped.
fn is_final_write(request: &StoreRequest) -> bool {
    use StoreRequest::{FinalHeartbeat, FlushCells, ReleaseTerm, SaveOutcome};
    matches!(
        request,
        FlushCells(_) | FinalHeartbeat | ReleaseTerm { .. } | SaveOutcome(_)
    )
}

fn is_urgent(request: &StoreRequest) -> bool {
    use StoreRequest::{ReadHeartbeats, ReleaseTerm, RenewHeartbeat, TakeTerm};
    matches!(
        request,
        RenewHeartbeat | ReadHeartbeats | TakeTerm { .. } | ReleaseTerm { .. }
    )
}

impl StoreWorkerConfig {
    fn handle_request(&self, request: StoreRequest, log: &mut FailureLog) -> StoreReply {
        let store = &*self.store;
        match request {
            StoreRequest::RenewHeartbeat => {
                StoreReply::RenewHeartbeat(log.note(self.beat(&self.name)))
            }
            StoreRequest::FinalHeartbeat => {
                StoreReply::RenewHeartbeat(log.note(self.beat(DEPARTED_NAME)))
            }
            StoreRequest::ReadHeartbeats => StoreReply::ReadHeartbeats(log.note(self.beats())),
            StoreRequest::LoadCells(bound) => {
                let cells = store.cells_or_sums(self.clock.now(), &bound);
                StoreReply::LoadCells(log.note(cells).map(wire))
            }
            StoreRequest::FlushCells(cells) => {
                let result = log.note(store.flush_cells(&cells));
                StoreReply::FlushCells { cells, result }
            }
            StoreRequest::Fold(ended) => StoreReply::Fold(log.note(self.fold(&ended))),
            StoreRequest::TakeTerm { scope, task } => {
                let result = log.note(store.acquire_lease(&scope, &task, self.me, LEASE));
                StoreReply::TakeTerm {
                    scope,
                    task,
                    result,
                }
            }
            StoreRequest::ReleaseTerm { scope, task, term } => {
                StoreReply::ReleaseTerm(log.note(store.release_lease(&scope, &task, self.me, term)))
            }
            StoreRequest::ReadTerm { scope, task } => {
                let result = log.note(store.current_term(&scope, &task));
                StoreReply::ReadTerm {
                    scope,
                    task,
                    result,
                }
            }
            StoreRequest::SaveOutcome(outcome) => StoreReply::SaveOutcome {
                result: log.note(store.save_outcome(&outcome)),
                term: outcome.term,
                task: outcome.task,
                scope: outcome.scope,
            },
            StoreRequest::LoadOutcomes => StoreReply::LoadOutcomes(log.note(store.outcomes())),
            StoreRequest::EntitiesSince { after } => StoreReply::EntitiesSince {
                after,
                result: log.note(self.entities.since(after)),
            },
            StoreRequest::SealWindows { term } => StoreReply::SealWindows {
                term,
                result: log.note(self.seal(term)),
            },
        }
    }

    fn beat(&self, name: &str) -> Result<(), StoreError> {
        let tag = self.keys.heartbeat_tag(self.me, name);
        self.store
            .heartbeat(self.me, name, &self.region, self.address, &tag)
    }

    /// Folds the usage of ended processes into totals. Stops after [`SEAL_FOR`], because heartbeats
    /// wait meanwhile. Returns true if rows are left to fold.
    fn fold(&self, ended: &Folded) -> Result<bool, StoreError> {
        let begun = Instant::now();
        while self.store.fold(ended)? {
            if begun.elapsed() > SEAL_FOR {
                return Ok(true);
            }
        }
        tracing::info!("folded the usage of ended processes into totals");
        Ok(false)
    }

    fn beats(&self) -> Result<Vec<HeartbeatRow>, StoreError> {
        let mut rows = self.store.heartbeats()?;
        for row in &mut rows {
            row.is_authentic = self.keys.is_heartbeat_tag(&row.tag, row.origin, &row.name);
        }
        Ok(rows)
    }

    /// Seals the calendar windows that have ended, which moves their cells to the table of closed periods.
    /// Then removes sealed windows that are older than the retention. Stops after [`SEAL_FOR`]; the next
    /// request continues.
    fn seal(&self, term: u64) -> Result<u64, StoreError> {
        let before = Timestamp(self.clock.now().0.saturating_sub(SEAL_AFTER_MS));
        let sealing = WindowSealRequest {
            me: self.me,
            term,
            before,
            limit: SEAL_AT_ONCE,
        };
        let (begun, mut windows) = (Instant::now(), 0);
        loop {
            let sealed = self.store.seal_windows(sealing)?;
            windows += sealed.windows;
            if sealed.late > 0 {
                tracing::info!(
                    windows = sealed.late,
                    "usage arrived after its period was closed"
                );
            }
            if sealed.stale {
                tracing::warn!(
                    term,
                    "cannot close past periods: another node is the leader"
                );
                return Ok(windows);
            }
            if begun.elapsed() > SEAL_FOR {
                return Ok(windows);
            }
            if !sealed.more {
                break;
            }
        }
        let before = Timestamp(self.clock.now().0.saturating_sub(SEALED_KEPT_MS));
        let old = WindowSealRequest { before, ..sealing };
        while begun.elapsed() <= SEAL_FOR {
            let WindowSealResult { windows, more, .. } = self.store.purge_sealed(old)?;
            if windows > 0 {
                tracing::info!(windows, "removed old closed periods");
            }
            if !more {
                break;
            }
        }
        Ok(windows)
    }
}

impl FailureLog {
    /// Logs the error and removes it from the result.
    pub(super) fn note<T>(&mut self, result: Result<T, StoreError>) -> Result<T, ()> {
        result.map_err(|error| match error {
            // The store logs an outage once by itself, so each failed request needs no warning.
            StoreError::Unavailable { .. } => {
                tracing::debug!(%error, "store request of the cluster failed; it is retried");
            }
            error => {
                if let Some(silent) = self.0.allow(Instant::now()) {
                    tracing::warn!(%error, silent, "store request of the cluster failed; it is retried");
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
