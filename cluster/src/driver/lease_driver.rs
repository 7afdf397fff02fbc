//! The I/O of the leases of strict limits.
//!
//! Their statements run on the thread `tyr-leases`, because requests wait for them and must not queue
//! behind other work of the store.

use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use cluster_core::lease::{Caller, LeaseEffect, LeaseInput};
use cluster_core::lease_message::{LeaseCall, LedgerCursor, LedgerUpdate, SavedLeases};
use cluster_core::origin::Origin;
use cluster_store::{Store, StoreError};
use durable_file::replace_file;
use policy::{Clock, CounterTable};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use super::lease_client::{LeaseClient, Waker};
use super::lease_seals::SealLog;
use super::store_worker::FailureLog;
use crate::error::StartError;
use crate::log_throttle::LogThrottle;
use crate::worker::spawn_thread;

const THREAD: &str = "tyr-leases";

const FILE: &str = "leases.bin";
const HANDOVER_FILE: &str = "leases-returned.bin";

/// Most queued inputs from requests.
const REQUEST_QUEUE: usize = 32_768;

/// Most queued statements: one of each peer that has no store, or those of a shutdown.
const STORE_QUEUE: usize = 256;

/// By this time after a start, the leases of earlier processes are stranded, so their seals have been used.
const SEALS_KEPT_FOR: Duration = Duration::from_secs(30);

#[derive(Debug)]
enum Statement {
    Call(Caller, LeaseCall),
    ReadLedger(Option<LedgerCursor>),
}

#[derive(Debug)]
pub(crate) struct LeaseDriver {
    requests: mpsc::Receiver<(LeaseInput, Option<Waker>)>,
    wakers: HashMap<u64, Waker>,
    statements: SyncSender<Statement>,
    results: mpsc::Receiver<LeaseInput>,
    /// Statements that the thread has yet to answer.
    running: usize,
    /// The results of statements for which the queue had no room.
    rejected: VecDeque<LeaseInput>,
    path: PathBuf,
    /// What the file should have once the running write has ended.
    unsaved: Option<SavedLeases>,
    saving: Option<JoinHandle<()>>,
    seals: Arc<SealLog>,
    clock: Arc<dyn Clock>,
}

impl LeaseDriver {
    /// Starts the thread, which ends when the driver is dropped.
    pub(crate) fn start(
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        data_dir: &Path,
        timeout: Duration,
        me: Origin,
        counters: &CounterTable,
    ) -> Result<(Self, LeaseClient), StartError> {
        let seals = Arc::new(SealLog::new(data_dir, me));
        counters.set_seal_witness(seals.clone());
        let (inputs, requests) = mpsc::channel(REQUEST_QUEUE);
        let (statements, queued) = sync_channel(STORE_QUEUE);
        let (answered, results) = mpsc::channel(STORE_QUEUE);
        let client = LeaseClient {
            inputs,
            last_id: Arc::default(),
            timeout,
            store: Arc::downgrade(&store),
            clock: Arc::clone(&clock),
        };
        spawn_thread(THREAD, {
            let (clock, seals) = (Arc::clone(&clock), Arc::clone(&seals));
            move || run_statements(&*store, &*clock, &seals, &queued, &answered)
        })?;
        let driver = Self {
            requests,
            wakers: HashMap::new(),
            statements,
            results,
            running: 0,
            rejected: VecDeque::new(),
            path: data_dir.join(FILE),
            unsaved: None,
            saving: None,
            seals,
            clock,
        };
        Ok((driver, client))
    }

    /// Reads what the previous process has saved. Blocks.
    pub(super) fn load(&self) -> SavedLeases {
        load(&self.path)
    }

    /// Leaves the file to the next process, and saves to one that it reads when this one has exited.
    pub(super) fn hand_over(&mut self) {
        self.path.set_file_name(HANDOVER_FILE);
    }

    /// Returns a function that takes what a process has saved after its handover. It blocks.
    pub(super) fn predecessor_reader(&self) -> impl FnOnce() -> SavedLeases + use<> {
        let path = self.path.with_file_name(HANDOVER_FILE);
        move || {
            let saved = load(&path);
            // A file that stays is read again, which changes nothing.
            let _ = std::fs::remove_file(path);
            saved
        }
    }

    /// Waits for the next input. Cancel safe.
    pub(super) async fn next(&mut self) -> LeaseInput {
        self.continue_saving();
        if let Some(input) = self.rejected.pop_front() {
            return input;
        }
        let (input, waker) = tokio::select! {
            Some(request) = self.requests.recv() => request,
            Some(result) = self.results.recv() => {
                self.running -= 1;
                return result;
            }
            else => std::future::pending().await,
        };
        match (&input, waker) {
            (
                LeaseInput::Wait { id, .. }
                | LeaseInput::BeginSiteCall { id, .. }
                | LeaseInput::CommitSiteCall { id, .. },
                Some(waker),
            ) => drop(self.wakers.insert(*id, waker)),
            (LeaseInput::Done { id }, _) => drop(self.wakers.remove(id)),
            _ => {}
        }
        input
    }

    pub(super) fn execute(&mut self, effect: LeaseEffect) {
        match effect {
            LeaseEffect::Wake { id, result } => {
                if let Some(waker) = self.wakers.remove(&id) {
                    // The client may have left.
                    let _ = waker.send(result);
                }
            }
            LeaseEffect::Call { caller, call } => self.queue(Statement::Call(caller, call)),
            LeaseEffect::ReadLedger(since) => self.queue(Statement::ReadLedger(since)),
            LeaseEffect::Save(state) => {
                self.unsaved = Some(state);
                self.continue_saving();
            }
            LeaseEffect::Seal(counters) => {
                let (seals, clock) = (Arc::clone(&self.seals), Arc::clone(&self.clock));
                spawn_blocking(move || {
                    if let Err(error) = seals.seal(&counters, clock.now()) {
                        tracing::debug!(%error, "cannot seal the usage of leases");
                    }
                });
            }
            LeaseEffect::Send { .. } => {}
        }
    }

    /// Returns true while the store has statements to answer.
    pub(super) fn is_busy(&self) -> bool {
        self.running > 0
    }

    /// Waits until the file is written.
    pub(super) async fn saved(&mut self) {
        while let Some(saving) = self.saving.take() {
            // The task logs its errors.
            let _ = saving.await;
            self.continue_saving();
        }
    }

    fn queue(&mut self, statement: Statement) {
        match self.statements.try_send(statement) {
            Ok(()) => self.running += 1,
            Err(TrySendError::Full(statement) | TrySendError::Disconnected(statement)) => {
                self.rejected.push_back(match statement {
                    Statement::Call(caller, _) => {
                        let result = Err(());
                        LeaseInput::Called { caller, result }
                    }
                    Statement::ReadLedger(_) => LeaseInput::Ledger(Err(())),
                });
            }
        }
    }

    fn continue_saving(&mut self) {
        let is_free = |_: &mut _| self.saving.as_ref().is_none_or(JoinHandle::is_finished);
        if let Some(state) = self.unsaved.take_if(is_free) {
            let path = self.path.clone();
            self.saving = Some(spawn_blocking(move || save(&path, &state.encode())));
        }
    }
}

fn load(path: &Path) -> SavedLeases {
    let decode = |bytes: Vec<u8>| SavedLeases::decode(&bytes).ok_or(ErrorKind::InvalidData.into());
    std::fs::read(path).and_then(decode).unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(%error, path = %path.display(), "cannot read the local copy of the leases");
        }
        SavedLeases::default()
    })
}

fn save(path: &Path, bytes: &[u8]) {
    let write = |file: &mut dyn io::Write| file.write_all(bytes);
    if let Err(error) = replace_file(path, &path.with_extension("new"), write) {
        tracing::warn!(%error, path = %path.display(), "cannot write the local copy of the leases");
        // An outdated list of members is worse than none.
        let _ = std::fs::remove_file(path);
    }
}

/// Reads the ledger, after it has settled what this node's earlier processes have stranded there.
fn read_ledger(
    store: &dyn Store,
    clock: &dyn Clock,
    seals: &SealLog,
    since: Option<&LedgerCursor>,
) -> Result<LedgerUpdate, StoreError> {
    let update = store.read_ledger(since, clock.now())?;
    let (reports, requests) = (seals.settle(&update.stranded), Vec::new());
    if reports.is_empty() {
        return Ok(update);
    }
    let leases = reports.len();
    store.lease_limits(&LeaseCall { reports, requests })?;
    tracing::info!(leases, "settled stranded leases of an earlier process");
    store.read_ledger(since, clock.now())
}

fn run_statements(
    store: &dyn Store,
    clock: &dyn Clock,
    seals: &SealLog,
    statements: &Receiver<Statement>,
    results: &mpsc::Sender<LeaseInput>,
) {
    let mut failures = FailureLog::default();
    let mut truncations = LogThrottle::default();
    let mut seals_kept_until = Some(Instant::now() + SEALS_KEPT_FOR);
    for statement in statements {
        let input = match statement {
            Statement::Call(caller, call) => {
                let result = failures.note(store.lease_limits(&call));
                LeaseInput::Called { caller, result }
            }
            Statement::ReadLedger(since) => {
                let update = failures.note(read_ledger(store, clock, seals, since.as_ref()));
                let is_over = |until: &mut Instant| update.is_ok() && Instant::now() >= *until;
                if seals_kept_until.take_if(is_over).is_some() {
                    seals.remove_earlier();
                }
                if update.as_ref().is_ok_and(|update| update.is_truncated)
                    && truncations.allow(Instant::now()).is_some()
                {
                    tracing::warn!(
                        "too many stranded leases or leases of sites: strict limits will refuse if the store fails"
                    );
                }
                LeaseInput::Ledger(update)
            }
        };
        if results.blocking_send(input).is_err() {
            return;
        }
    }
}
