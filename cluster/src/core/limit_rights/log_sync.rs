//! Writes this node's announcements and transfers to its own disk, one batch at a time.
//!
//! Other nodes can have a transfer before the disk. So the log is complete only if the process says
//! so when it leaves.

use std::collections::BTreeSet;
use std::time::Duration;

use policy::Timestamp;

use super::cell_name::RightsCellKind;
use super::term::Term;
use crate::cell::{Amounts, CellKey, Slot};
use crate::core::counter_sync::rights::{ENDED, fact_epoch};
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Effect, Now};
use crate::message::WireCell;
use crate::origin::Origin;

/// Wait before a write that failed is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The name of a cell that only the disk has. `used` is 0 while its process runs. As the last cell of
/// a complete log, it is the generation of the shares.
const COMPLETE: &str = "rights/complete";

/// What the earlier runs of this node have left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::core) enum FoundLog {
    #[default]
    Empty,
    Incomplete,
    Complete {
        run: Origin,
        generation: u64,
    },
}

/// What the rights log has, and what it lacks.
#[derive(Debug, Default)]
pub(in crate::core) struct LogSync {
    dirty: BTreeSet<CellKey>,
    is_writing: bool,
    /// The log has this process's cells up to this version.
    version: u64,
    /// When the last write failed. `None` if it succeeded.
    failed_at: Option<Duration>,
    found: FoundLog,
    /// True if the last process in the log has not recorded its end.
    follows_crash: bool,
    /// True once this process has written to the log.
    has_begun: bool,
}

// === impl LogSync ===

impl LogSync {
    pub(in crate::core) fn mark_dirty(&mut self, key: CellKey) {
        self.dirty.insert(key);
    }

    pub(in crate::core) fn on_written(&mut self, version: u64, ok: bool, now: Duration) {
        self.is_writing = false;
        self.failed_at = (!ok).then_some(now);
        if ok {
            self.version = self.version.max(version);
        }
    }

    pub(in crate::core) fn found(&self) -> FoundLog {
        self.found
    }

    pub(super) fn follows_crash(&self) -> bool {
        self.follows_crash
    }

    fn is_due(&self, now: Duration) -> bool {
        let may_retry = |at| now >= at + RETRY_AFTER;
        !self.is_writing && self.failed_at.map_or(!self.dirty.is_empty(), may_retry)
    }
}

// === impl Core ===

impl Core {
    /// Adds what earlier processes of this node left in the rights log.
    pub(crate) fn restore_rights(&mut self, cells: Vec<(Origin, WireCell)>) {
        self.counter_sync
            .note_logged_runs(cells.iter().map(|(run, _)| *run));
        let runs = cells
            .iter()
            .map(|(run, cell)| (run.boot, *cell.counter == *ENDED));
        self.rights_log.follows_crash = runs.max().is_some_and(|(_, has_ended)| !has_ended);
        let is_end = |(_, cell): &(Origin, WireCell)| *cell.counter == *COMPLETE;
        let (ends, cells): (Vec<_>, Vec<_>) = cells.into_iter().partition(is_end);
        self.rights_log.found = match ends.iter().map(|(run, end)| (*run, end.used)).max() {
            Some((run, generation @ 1..)) => FoundLog::Complete { run, generation },
            None if cells.is_empty() => FoundLog::Empty,
            _ => FoundLog::Incomplete,
        };
        self.store_sync.keep(cells);
    }

    pub(in crate::core) fn poll_rights_log(&mut self, now: Now) {
        if !self.rights_log.has_begun && self.ready.has_merged() {
            // Before this process gives rights, so that the next one does not find an empty log.
            self.write_rights_log(vec![(self.config.me, completeness(0, now.wall))]);
        } else if self.rights_log.is_due(now.mono) {
            self.write_rights_log(Vec::new());
        }
    }

    /// Writes all that the next run needs to use this node's share without hearing all nodes, if
    /// this one knows it.
    pub(in crate::core) fn complete_rights_log(&mut self, now: Now) {
        let Some(generation) = self.generation_in_use() else {
            return self.write_rights_log(Vec::new());
        };
        for slot in self.counter_sync.some_from(Slot::FIRST, usize::MAX).0 {
            self.publish_excess(slot, now);
        }
        let end = completeness(generation, now.wall);
        // Own cells too, because a write that has begun may not end.
        let cells = self.counter_sync.cells_to_log();
        let cells = cells.chain([(self.config.me, end)]).collect();
        self.write_rights_log(cells);
    }

    fn publish_excess(&mut self, slot: Slot, now: Now) {
        if let Some(tracked) = self.counter_sync.counter(slot)
            && let Some((counter, rights)) = tracked.counter().cloned().zip(tracked.rights())
            && let Some(term) = Term::at(counter.id(), now.wall)
            && let held @ 1.. = rights.excess()
        {
            let amounts = Amounts { used: 0, held };
            self.publish_rights(&counter, RightsCellKind::Excess, term, |_| amounts, now);
        }
    }

    /// Writes the changed cells, and `more` after them.
    fn write_rights_log(&mut self, more: Vec<(Origin, WireCell)>) {
        let keys = std::mem::take(&mut self.rights_log.dirty).into_iter();
        let cells = keys.filter_map(|key| Some((self.config.me, self.counter_sync.own_cell(key)?)));
        self.effects.push(Effect::LogRights {
            cells: cells.chain(more).collect(),
            version: self.counter_sync.published_version(),
        });
        self.rights_log.is_writing = true;
        self.rights_log.has_begun = true;
    }

    /// Returns the newest version of this node's cells that its next run is going to know: from the
    /// log or, while the disk fails, from another node.
    pub(super) fn durable_version(&self) -> u64 {
        let logged = self.rights_log.version;
        if self.rights_log.failed_at.is_none() {
            return logged;
        }
        self.received_version().unwrap_or_default().max(logged)
    }

    /// Returns the newest version of this node's cells that another node has received. `None`
    /// without any link.
    pub(super) fn received_version(&self) -> Option<u64> {
        let head = self.counter_sync.published_version();
        let links = self.peers.values().filter_map(Peer::link);
        let received = links.map(|link| head.saturating_sub(link.sync.unacked(head)));
        received.max()
    }
}

fn completeness(generation: u64, now: Timestamp) -> WireCell {
    let (epoch, expires_at) = fact_epoch(now);
    WireCell {
        counter: COMPLETE.into(),
        epoch,
        ver: 0,
        used: generation,
        held: 0,
        expires_at,
    }
}
