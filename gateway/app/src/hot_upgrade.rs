//! A hot upgrade: a new process takes over from one that still serves.
//!
//! 1. The new process loads everything and waits at the upgrade socket.
//! 2. The old one sends its sockets, and accepts connections for eight more seconds.
//! 3. The new one opens its admin port, and the old one closes its own.
//! 4. The old one finishes its requests, within `drain_grace`, and ends.
//!
//! In a cluster, the old process leaves when it sends its sockets, because the
//! new one needs its ports, and sends its counts to the other nodes and the
//! store. The new one accepts connections once it has these counts, usually
//! within a second. Until then the old one serves, and after its five seconds
//! connections wait in the kernel.
//!
//! Strict limits of a cluster hold, because the old process uses only what it has announced.
//!
//! Without a cluster, the two processes accept connections one after the other. The old one closes its data
//! port, stops admitting on strict limits, and writes all reservations to `reservations.json`. The new one
//! counts these and the settled usage before it accepts. The old one keeps the file current, and removes a
//! reservation only after the store has the request's record. So its usage may count twice for a second, but
//! it is never missing. Eventual limits can be exceeded by what the old process admits on open connections.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster::{Predecessor, Recorder};
use policy::{Clock, Counter, CounterId, CounterTable, StrictPause};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const FILE: &str = "reservations.json";

/// The time for requests on the last accepted connections to be admitted.
const LAST_ADMISSIONS: Duration = Duration::from_millis(200);

/// The time that a request may take from one step to the next: from checking a limit to reserving, and from
/// releasing its reservation to queueing its record.
const STEP: Duration = Duration::from_millis(50);

/// The reserved amounts, by counter ID and epoch.
type Reserved = BTreeMap<String, BTreeMap<i64, u64>>;

/// The content of `reservations.json`.
#[derive(Debug, Serialize, Deserialize)]
struct Reservations {
    /// The boot number of the old process.
    boot: u64,
    /// `None` while that process still admits requests.
    reserved: Option<Reserved>,
}

/// The old process's side of a hot upgrade without a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ReservationWriter {
    pub(crate) data_dir: PathBuf,
    pub(crate) boot: u64,
    pub(crate) counters: Arc<CounterTable>,
    pub(crate) recorder: Recorder,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ReservationWriter {
    /// Asks the new process to wait for the reservations. Call it before sending the sockets. Blocks.
    pub(crate) fn announce(&self) {
        self.write(None);
    }

    /// Ends admissions on strict limits, and publishes all reservations until none is left. Call it once the
    /// data port is closed.
    pub(crate) async fn run(self) {
        sleep(LAST_ADMISSIONS).await;
        self.counters
            .pause_strict_limits(StrictPause::Successor, true);
        sleep(STEP).await;
        let mut open = Vec::from_iter(
            self.counters
                .counters()
                .into_iter()
                .map(|(_, counter)| counter),
        );
        let mut published = None;
        loop {
            let reserved = self.reserved(&open);
            open.retain(|counter| reserved.contains_key(&**counter.text()));
            sleep(STEP).await;
            if published.as_ref() == Some(&reserved) {
                continue;
            }
            let (writer, is_first) = (self.clone(), published.is_none());
            let publish = move || {
                // The new process must not wait for a store that is down, so the first file is always written.
                let is_due = writer.recorder.flush().is_ok() || is_first;
                is_due
                    .then_some(reserved)
                    .inspect(|reserved| writer.write(Some(reserved.clone())))
            };
            published = tokio::task::spawn_blocking(publish)
                .await
                .ok()
                .flatten()
                .or(published);
            if published.as_ref().is_some_and(Reserved::is_empty) {
                return;
            }
        }
    }

    fn reserved(&self, counters: &[Arc<Counter>]) -> Reserved {
        let mut reserved = Reserved::new();
        for counter in counters {
            counter.visit_own_cells(self.clock.now(), |cell| {
                if cell.held > 0 {
                    let epochs = reserved.entry(counter.text().to_string()).or_default();
                    epochs.insert(cell.epoch, cell.held);
                }
            });
        }
        reserved
    }

    fn write(&self, reserved: Option<Reserved>) {
        let boot = self.boot;
        let bytes =
            serde_json::to_vec(&Reservations { boot, reserved }).map_err(std::io::Error::from);
        let file = self.data_dir.join(FILE);
        if let Err(error) = bytes.and_then(|bytes| durable_file::replace_shared_file(&file, &bytes))
        {
            tracing::error!(%error, file = FILE, "cannot pass the reservations to the new process");
        }
    }
}

/// The usage and the reservations of the old process while it drains.
#[derive(Debug)]
pub(crate) struct PredecessorUsage {
    predecessor: Predecessor,
    file: PathBuf,
    /// The counters that include its usage.
    counters: Arc<CounterTable>,
    clock: Arc<dyn Clock>,
    /// Its reservations, as the counters have them. The `Arc` keeps a counter from being evicted.
    counted: BTreeMap<String, (Arc<Counter>, BTreeMap<i64, u64>)>,
    may_admit: bool,
}

impl PredecessorUsage {
    pub(crate) fn new(
        predecessor: Predecessor,
        data_dir: &Path,
        counters: Arc<CounterTable>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            predecessor,
            file: data_dir.join(FILE),
            counters,
            clock,
            counted: BTreeMap::new(),
            may_admit: true,
        }
    }

    /// Counts what was settled since the last call, and what is reserved now. Blocks on the store.
    pub(crate) fn update(&mut self) {
        if self.predecessor.has_ended() {
            return;
        }
        // The file is read first, because the store has the record of each reservation that it no longer lists.
        let bytes = std::fs::read(&self.file).unwrap_or_default();
        let file = serde_json::from_slice::<Reservations>(&bytes).ok();
        let file = file.filter(|file| file.boot == self.predecessor.boot());
        match self.predecessor.new_usage() {
            Ok(cells) => self.counters.restore(&cells),
            Err(error) => {
                return tracing::warn!(%error, "usage of the old process is not counted yet");
            }
        };
        // A process of an earlier version writes no file.
        let mut reserved = file.map_or(Some(Reserved::new()), |file| file.reserved);
        if self.predecessor.has_ended() {
            tracing::info!("all usage of the old process is counted");
            reserved = Some(Reserved::new());
            // A file that stays has another boot number than the next upgrade looks for.
            let _ = std::fs::remove_file(&self.file);
        }
        self.may_admit = reserved.is_none();
        self.count(reserved.unwrap_or_default());
    }

    /// Returns true if, at the last update, the old process had announced reservations that were yet to come.
    pub(crate) fn may_admit(&self) -> bool {
        self.may_admit
    }

    fn count(&mut self, mut reserved: Reserved) {
        let now = self.clock.now();
        for id in reserved.keys() {
            if let Ok(parsed) = id.parse::<CounterId>() {
                let uncounted = || (self.counters.counter(&parsed), BTreeMap::new());
                self.counted.entry(id.clone()).or_insert_with(uncounted);
            }
        }
        for (id, (counter, counted)) in &mut self.counted {
            let epochs = reserved.remove(id).unwrap_or_default();
            // Later epochs come first, so that a reservation that has moved there is never missing.
            for epoch in BTreeSet::from_iter(counted.keys().chain(epochs.keys()))
                .into_iter()
                .rev()
            {
                let [from, to] =
                    [&*counted, &epochs].map(|amounts| amounts.get(epoch).copied().unwrap_or(0));
                counter.change_remote(*epoch, from, to, now);
            }
            counter.set_remote_held(epochs.values().sum());
            *counted = epochs;
        }
        self.counted.retain(|_, (_, counted)| !counted.is_empty());
    }
}

pub(crate) fn is_socket(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|found| found.file_type().is_socket())
}

/// Removes the upgrade socket of a new process that died while it waited there:
/// it would look like a live one. Only for the process that has locked
/// `data_dir`.
pub(crate) fn clear_upgrade_socket(path: &Path) {
    if is_socket(path)
        && let Err(error) = std::fs::remove_file(path)
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove an old upgrade socket");
    }
}
