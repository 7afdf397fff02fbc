//! The thread `tyr-cluster`: periodic work and, in a cluster, the communication with the other
//! nodes.
//!
//! It has its own runtime and never waits for the disk or the store: it sends requests to
//! `tyr-store` and `tyr-cluster-store` and continues, so that a slow database does not delay its
//! timers. It owns no state that a request reads.
//!
//! Without this thread a node must not continue as a member: the others would not learn what it
//! admits, nor would it learn what they do. A panic or the loss of the sockets therefore ends the
//! process (`ClusterConfig::fatal`). `ClusterHandle::is_stalled` detects that the thread hangs.

mod claims;
mod clock;
mod event_queue;
mod handle;
mod lease_client;
mod lease_driver;
mod lease_seals;
mod mesh;
mod store_worker;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use policy::Clock;
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

pub(crate) use self::claims::ClaimDriver;
pub use self::claims::{ClaimClient, ClaimTicket};
pub(crate) use self::clock::ClusterClock;
pub(crate) use self::event_queue::ClusterEventQueue;
pub use self::event_queue::{ClusterEventReceiver, RecvError};
pub use self::handle::ClusterHandle;
pub(crate) use self::handle::{DriverRequest, ViewPublisher};
pub(crate) use self::lease_client::Waker;
pub use self::lease_client::{LeaseClient, LeaseTicket};
pub(crate) use self::lease_driver::LeaseDriver;
pub(crate) use self::mesh::{Mesh, MeshParts, keys_of};
pub(crate) use self::store_worker::{StoreWorker, StoreWorkerConfig};
use crate::entity_log::EntityLog;
use crate::error::StartError;
use crate::journal::{Recorder, StoreRecovery};
use crate::runtime::every;
use crate::worker::spawn_thread;

const THREAD: &str = "tyr-cluster";

/// How often cells of past windows are removed, and store problems are logged.
const EVERY: Duration = Duration::from_secs(60);

/// How often this process checks if its predecessor has exited.
const SUCCESSION_EVERY: Duration = Duration::from_millis(200);

/// How often pending revocations are written to the store again.
const REVOCATIONS_EVERY: Duration = Duration::from_secs(1);

/// How often the store's availability is checked, so that a node without traffic has a current
/// status.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// How often the node tries to load its state from the store after a start without it.
const RECOVERY_EVERY: Duration = Duration::from_millis(500);

/// Longest wait for the thread to stop. Covers leaving the cluster, the last writes to the store
/// and one store call that hangs.
const STOPS_WITHIN: Duration = Duration::from_secs(15);

/// The running thread `tyr-cluster`. Dropping it stops the thread; [`Driver::stop`] also waits for its end.
#[derive(Debug)]
pub(crate) struct Driver {
    stop: oneshot::Sender<()>,
    /// A channel that carries no message, and disconnects when the thread ends.
    ended: Mutex<Receiver<()>>,
    thread: JoinHandle<()>,
}

impl Driver {
    pub(crate) fn start(
        clock: Arc<dyn Clock>,
        recorder: Recorder,
        entities: EntityLog,
        recovery: Arc<StoreRecovery>,
        mesh: Option<Mesh>,
    ) -> Result<Self, StartError> {
        let failed = |source: io::Error| StartError::Thread {
            name: THREAD,
            source,
        };
        let runtime = crate::control_plane_runtime().build().map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let (ends, ended) = sync_channel(0);
        let thread = spawn_thread(THREAD, move || {
            let _ends = ends;
            let fatal = mesh.as_ref().map(Mesh::fatal);
            let first = match mesh {
                // In a cluster, the first pruning waits until the nodes have compared their clocks.
                Some(_) => EVERY,
                None => Duration::ZERO,
            };
            let work = run(clock, recorder, entities, recovery, first);
            let all = AssertUnwindSafe(|| runtime.block_on(work_until(stopped, work, mesh)));
            let store_worker = catch_unwind(all).unwrap_or_else(|_| {
                if let Some(fatal) = fatal {
                    fatal("the thread tyr-cluster panicked");
                }
                None
            });
            // Abort the remaining tasks first, so that the store worker cannot block on a reply
            // that nobody reads.
            runtime.shutdown_background();
            if let Some(store_worker) = store_worker {
                store_worker.stop();
            }
        })?;
        Ok(Self {
            stop,
            ended: Mutex::new(ended),
            thread,
        })
    }

    /// Stops the thread and waits for its end, at most [`STOPS_WITHIN`].
    pub(crate) fn stop(self) {
        self.stop_within(STOPS_WITHIN);
    }

    fn stop_within(self, at_most: Duration) {
        // The send fails if the thread has already ended, which is fine.
        let _ = self.stop.send(());
        let ended = self.ended.into_inner();
        if ended.recv_timeout(at_most) == Err(RecvTimeoutError::Timeout) {
            tracing::error!(thread = THREAD, "thread did not stop in time");
        } else if self.thread.join().is_err() {
            tracing::error!(thread = THREAD, "thread panicked");
        }
    }
}

/// Runs the periodic `work` and the mesh until `stopped`. The periodic work continues after the
/// node has left its cluster.
async fn work_until(
    stopped: oneshot::Receiver<()>,
    work: impl Future<Output = ()>,
    mesh: Option<Mesh>,
) -> Option<StoreWorker> {
    let (leave, left) = oneshot::channel();
    let mesh = mesh.map(|mesh| tokio::spawn(take_part(mesh, left)));
    tokio::select! {
        () = work => {}
        // A dropped sender also means stop, so the result is ignored.
        _ = stopped => {}
    }
    drop(leave);
    // Joining fails only if the task has panicked, and the process is then about to end.
    mesh?.await.ok().flatten()
}

/// Runs the mesh until the node leaves the cluster. Any other end of the mesh ends the process.
async fn take_part(mesh: Mesh, left: oneshot::Receiver<()>) -> Option<StoreWorker> {
    let fatal = mesh.fatal();
    match tokio::spawn(mesh.run(left)).await {
        Ok(Ok(store_worker)) => return Some(store_worker),
        Ok(Err(error)) => fatal(&format!("the cluster driver failed: {error}")),
        Err(_) => fatal("the cluster driver panicked"),
    }
    None
}

/// Runs the periodic work for ever. Cells are pruned for the first time after `first`.
async fn run(
    clock: Arc<dyn Clock>,
    recorder: Recorder,
    entities: EntityLog,
    recovery: Arc<StoreRecovery>,
    first: Duration,
) {
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + first, EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut succession_ticks = every(SUCCESSION_EVERY);
    let mut revocation_ticks = every(REVOCATIONS_EVERY);
    let mut recovery_ticks = every(RECOVERY_EVERY);
    let mut checks = every(CHECK_EVERY);
    let status = Arc::clone(recorder.status());
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let now = clock.now();
                recorder.schedule(|tasks| tasks.prune = Some(now));
                report(&recorder);
            }
            // Other threads change whether revocations, a recovery or a takeover are pending, so
            // each tick checks again.
            _ = revocation_ticks.tick() => if entities.waiting_revocations() > 0 {
                recorder.schedule(|tasks| tasks.sync_revocations = true);
            },
            _ = recovery_ticks.tick() => if recovery.is_pending() {
                let now = clock.now();
                recorder.schedule(|tasks| tasks.recover = Some(now));
            },
            _ = checks.tick() => recorder.schedule(|tasks| tasks.check = true),
            _ = succession_ticks.tick() => if status.taking_over() {
                recorder.schedule(|tasks| tasks.check_takeover = true);
            },
        }
    }
}

/// Logs a warning while usage is waiting to be written to the store.
fn report(recorder: &Recorder) {
    let status = recorder.status().snapshot();
    if status.store_ok && status.journal_ok {
        return;
    }
    tracing::warn!(
        store_ok = status.store_ok,
        journal_ok = status.journal_ok,
        segments = status.waiting_segments,
        bytes = status.waiting_bytes,
        held = status.records_held,
        lost = status.records_lost,
        error = status.last_error,
        "usage is waiting to be written to the store"
    );
}

#[cfg(test)]
mod tests;
