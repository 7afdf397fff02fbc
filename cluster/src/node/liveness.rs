//! Finds out from the database whether a process still runs.
//!
//! A member of a cluster renews its heartbeat there, and a standalone node its lease on the database. A recent
//! renewal proves nothing, because a crash or a dump leaves one too. Only the next renewal does.

use std::thread::sleep;
use std::time::{Duration, Instant};

use cluster_core::heartbeat::DEPARTED_NAME;
use cluster_core::origin::Origin;
use cluster_store::{Store, StoreError};

use crate::journal::standalone_process;

/// A healthy process renews its row within this time.
pub(super) const RENEWED_WITHIN: Duration = Duration::from_secs(7);

/// A process that has been silent for this long counts as gone.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(15);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns true once a selected process renews its row. Returns false once all of them have stopped, or have
/// been silent for `silence`. Blocks for at most that long.
pub(super) fn is_any_running(
    store: &dyn Store,
    is_selected: impl Fn(Origin) -> bool,
    silence: Duration,
) -> Result<bool, StoreError> {
    let deadline = Instant::now() + silence;
    let mut before: Vec<(Origin, Duration)> = Vec::new();
    loop {
        let rows = store.heartbeats()?.into_iter();
        let members = rows.filter(|row| row.name != DEPARTED_NAME);
        let ages = members.map(|row| (row.origin, row.stale_for));
        let mut ages = Vec::from_iter(ages.chain(standalone_process(store)?));
        ages.retain(|(process, age)| is_selected(*process) && *age < silence);
        let is_renewed = |(process, age): &(Origin, Duration)| {
            let mut before = before.iter();
            before.any(|(earlier, earlier_age)| earlier.node == process.node && age < earlier_age)
        };
        if ages.iter().any(is_renewed) {
            return Ok(true);
        }
        if ages.is_empty() || Instant::now() >= deadline {
            return Ok(false);
        }
        before = ages;
        sleep(POLL_INTERVAL);
    }
}
