//! Pauses strict limits on a node that has moved to a copy of the database, while members still use the original.
//!
//! Each database would grant the whole of every strict limit, so one side must yield. It is the side whose
//! database shows the other as a running member. A staging node with a copy of the production database
//! therefore yields, and production, whose database has never seen that process, continues.
//!
//! For example, A restarts with a dump while B stays on the old server. The dump has the heartbeat of B's
//! process, which nobody renews there, so A pauses. B's database shows that A has shut down, so B serves. Once B
//! has restarted too, and has written its usage to the new server, A resumes.

use std::time::Duration;

use policy::StrictPause;

use super::PROOF_TIMEOUT;
use crate::core::{Core, Now};
use crate::origin::Origin;

/// How long the pause lasts after a process on the other database has ended, unless its node returns sooner.
/// Only that node can write back its usage since the dump.
const RETURN_TIMEOUT: Duration = Duration::from_secs(25);

impl Core {
    /// Notes that a process uses another database now, if it is a member that this node must yield to.
    pub(super) fn note_other_database(&mut self, process: Origin, now: Now) {
        let is_member = match self.heartbeats.latest_process(process.node) {
            Some((_, true)) => false,
            Some((boot, false)) if boot >= process.boot => boot == process.boot,
            // The process is newer than the dump, but it may have run beside this node's previous process.
            _ => {
                self.trust.running_at_start.contains(&process.node)
                    && process.boot < self.local.config.me.boot
            }
        };
        if is_member {
            self.trust.elsewhere.insert(process, now.mono);
        }
    }

    /// Starts or ends the pause of strict limits.
    pub(in crate::core) fn watch_other_databases(&mut self, now: Now) {
        let excluded = self.local.membership.excluded();
        for process in Vec::from_iter(excluded.map(|member| member.origin())) {
            self.note_other_database(process, now);
        }
        let (local, heartbeats) = (&self.local, &self.heartbeats);
        self.trust.elsewhere.retain(|process, seen_at| {
            // A peer on another database closes a link at once, so a lasting one shows that it has moved.
            let link = local.link_to(*process);
            let is_back = link.is_some_and(|link| link.up_for(now.mono) >= PROOF_TIMEOUT);
            !is_back && !heartbeats.is_replaced(*process) && now.mono < *seen_at + RETURN_TIMEOUT
        });
        let is_paused = !self.trust.elsewhere.is_empty();
        let table = self.counter_sync.table();
        match (
            table.pause_strict_limits(StrictPause::OtherDatabase, is_paused),
            is_paused,
        ) {
            (true, true) => tracing::error!(
                "strict limits refuse requests on this node until all members use its database"
            ),
            (true, false) => {
                tracing::info!("no member uses another database: strict limits are served again")
            }
            (false, _) => {}
        }
    }
}
