//! A hot upgrade: a new process takes over from one that still serves.
//!
//! 1. The new process loads everything and waits at the upgrade socket.
//! 2. The old one sends its sockets. Both accept connections for five seconds.
//! 3. The new one opens its admin port, and the old one closes its own.
//! 4. The old one finishes its requests, within `drain_grace`, and ends.
//!
//! In a cluster, the old process leaves when it sends its sockets, because the
//! new one needs its ports, and sends its counts to the other nodes and the
//! store. The new one accepts connections once it has these counts, usually
//! within a second. Until then the old one serves, and after its five seconds
//! connections wait in the kernel.
//!
//! The limits of the new process include what the old one has settled, at most a
//! second late, but not the reservations of its open requests. The old one does
//! not see what the new one admits. Limits can therefore be exceeded by what was
//! in flight, and by what the old process admits while both accept. Strict limits
//! of a cluster hold, because the old process uses only what it has announced.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;

use cluster::Predecessor;
use policy::CounterTable;

/// The usage that the old process settles while it drains.
#[derive(Debug)]
pub(crate) struct PredecessorUsage {
    /// The old process.
    pub(crate) predecessor: Predecessor,
    /// The counters that include its usage.
    pub(crate) counters: Arc<CounterTable>,
}

impl PredecessorUsage {
    /// Counts what was settled since the last call. Returns false once that was all.
    pub(crate) fn take(&mut self) -> bool {
        match self.predecessor.new_usage() {
            Ok(cells) => {
                self.counters.restore(&cells);
            }
            Err(error) => {
                tracing::warn!(%error, "usage of the old process is not counted yet");
            }
        }
        let ended = self.predecessor.has_ended();
        if ended {
            tracing::info!("all usage of the old process is counted");
        }
        !ended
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
