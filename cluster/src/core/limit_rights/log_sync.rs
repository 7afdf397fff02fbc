//! Writes this node's announcements and transfers to its own disk, one batch at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cell::CellKey;
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Effect};
use crate::message::WireCell;
use crate::origin::Origin;

/// Wait before a write that failed is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What the rights log has, and what it lacks.
#[derive(Debug, Default)]
pub(in crate::core) struct LogSync {
    dirty: BTreeSet<CellKey>,
    is_writing: bool,
    /// The log has this process's cells up to this version.
    version: u64,
    /// When the last write failed. `None` if it succeeded.
    failed_at: Option<Duration>,
}

// === impl LogSync ===

impl LogSync {
    pub(super) fn mark_dirty(&mut self, key: CellKey) {
        self.dirty.insert(key);
    }

    pub(in crate::core) fn on_written(&mut self, version: u64, ok: bool, now: Duration) {
        self.is_writing = false;
        self.failed_at = (!ok).then_some(now);
        if ok {
            self.version = self.version.max(version);
        }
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
        self.store_sync.keep(cells);
    }

    pub(in crate::core) fn poll_rights_log(&mut self, now: Duration) {
        if self.rights_log.is_due(now) {
            self.write_rights_log();
        }
    }

    pub(in crate::core) fn write_rights_log(&mut self) {
        let keys = std::mem::take(&mut self.rights_log.dirty).into_iter();
        let cells = keys.filter_map(|key| self.counter_sync.own_cell(key));
        self.effects.push(Effect::LogRights {
            cells: cells.collect(),
            version: self.counter_sync.published_version(),
        });
        self.rights_log.is_writing = true;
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
