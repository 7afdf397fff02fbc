//! The I/O of a handover: the old process writes its log, and the new one reads it.

use std::sync::Arc;
use std::time::Duration;

use cluster_core::lease::LeaseInput;
use cluster_core::{Core, Effect, Input, StoreReply, StoreRequest, TICK};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use crate::driver::{ClusterClock, LeaseDriver, StoreWorker};
use crate::handover_log::HandoverLog;
use crate::runtime::every;
use crate::status::NodeStatus;

/// Interval between two writes, and between two reads.
const EVERY: Duration = Duration::from_millis(100);

/// Longest wait for the store to take back the leases of a process that ends.
const RETURNED_WITHIN: Duration = Duration::from_secs(4);

/// What remains of the event loop in a process that has handed over.
pub(super) struct HandoverWriter {
    core: Core,
    clock: Arc<ClusterClock>,
    leases: LeaseDriver,
    log: Arc<HandoverLog>,
    /// The log has the cells up to this version.
    version: u64,
    has_failed: bool,
}

/// Reads the logs of earlier processes until these have exited.
#[derive(Debug)]
pub(super) struct HandoverReader {
    log: HandoverLog,
    status: Arc<NodeStatus>,
    next_read: Duration,
    has_failed: bool,
}

/// Passes an input or a tick to a core that has left the cluster, and executes what concerns leases.
fn step(
    core: &mut Core,
    clock: &ClusterClock,
    leases: &mut LeaseDriver,
    input: Option<LeaseInput>,
) {
    clock.drive(|now| {
        match input {
            Some(input) => core.handle(Input::Lease(input), now),
            None => core.tick(now),
        }
        core.offset()
    });
    for effect in core.take_effects() {
        if let Effect::Lease(effect) = effect {
            leases.execute(effect);
        }
    }
}

/// Waits until the store has the returned leases of this process, or else the disk.
pub(super) async fn finish_leases(core: &mut Core, clock: &ClusterClock, leases: &mut LeaseDriver) {
    let returned = async {
        leases.saved().await;
        while leases.is_busy() {
            let input = leases.next().await;
            step(core, clock, leases, Some(input));
        }
        leases.saved().await;
    };
    if tokio::time::timeout(RETURNED_WITHIN, returned)
        .await
        .is_err()
    {
        tracing::warn!("the store has not confirmed the return of this node's leases");
    }
}

impl HandoverWriter {
    pub(super) fn new(
        mut core: Core,
        clock: Arc<ClusterClock>,
        log: HandoverLog,
        leases: LeaseDriver,
    ) -> Self {
        core.begin_handover(clock.read());
        Self {
            core,
            leases,
            clock,
            log: Arc::new(log),
            version: 0,
            has_failed: false,
        }
    }

    /// Writes changed cells until `stopped`, then the last ones, also to the store.
    pub(super) async fn run(
        mut self,
        store_worker: &StoreWorker,
        mut replies: mpsc::Receiver<StoreReply>,
        mut stopped: oneshot::Receiver<()>,
    ) {
        let mut ticks = every(EVERY);
        let mut lease_ticks = every(TICK);
        loop {
            tokio::select! {
                _ = lease_ticks.tick() => step(&mut self.core, &self.clock, &mut self.leases, None),
                input = self.leases.next() => {
                    step(&mut self.core, &self.clock, &mut self.leases, Some(input));
                }
                _ = ticks.tick() => self.write().await,
                // The worker stops writing soon after its replies have no receiver.
                Some(_) = replies.recv() => {}
                _ = &mut stopped => break,
            }
        }
        self.core.end_after_handover(self.clock.read());
        for effect in self.core.take_effects() {
            match effect {
                Effect::Store(request @ StoreRequest::FlushCells(_)) => {
                    // If the queue is full, the other nodes store these cells.
                    let _ = store_worker.send(request);
                }
                Effect::Lease(effect) => self.leases.execute(effect),
                _ => {}
            }
        }
        self.write().await;
        finish_leases(&mut self.core, &self.clock, &mut self.leases).await;
    }

    /// Writes the cells that the log lacks.
    pub(super) async fn write(&mut self) {
        let batch = self
            .core
            .cells_for_successor(self.version, self.clock.read());
        if batch.cells.is_empty() {
            return;
        }
        let (log, version) = (Arc::clone(&self.log), batch.version);
        let written = spawn_blocking(move || log.append(&batch)).await;
        match written.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => self.version = version,
            Err(error) if !std::mem::replace(&mut self.has_failed, true) => {
                tracing::error!(%error, "cannot write the counters for the new process");
            }
            Err(_) => {}
        }
    }
}

impl HandoverReader {
    pub(super) fn new(log: HandoverLog, status: Arc<NodeStatus>) -> Self {
        Self {
            log,
            status,
            next_read: Duration::ZERO,
            has_failed: false,
        }
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        now >= self.next_read
    }

    /// Returns what is new, and the reader if there may be more. Blocks.
    pub(super) fn read(mut self, now: Duration) -> (Input, Option<Self>) {
        self.next_read = now + EVERY;
        // Before the read, because a process that has exited adds nothing.
        let is_last = !self.status.taking_over();
        let batches = match self.log.read() {
            Ok(batches) => batches,
            Err(error) => {
                if !std::mem::replace(&mut self.has_failed, true) {
                    tracing::error!(%error, "cannot read the counters of the old process");
                }
                Vec::new()
            }
        };
        if is_last {
            self.log.remove_read();
        }
        (
            Input::HandoverLog { batches, is_last },
            (!is_last).then_some(self),
        )
    }
}
