//! Detects another live process with this node's key, which means that its `data_dir` was copied.
//!
//! Both processes detect the conflict, for as long as both live. An earlier process of this node
//! that ended or handed over to this one is no conflict. Until one of the two is stopped, the other
//! nodes alternate between them, so the usage that either one counts may be missing elsewhere.

use std::net::SocketAddr;
use std::time::Duration;

use super::Identity;
use crate::origin::Origin;

/// How long a process counts as live after its last packet.
const LIVENESS_WINDOW: Duration = Duration::from_secs(30);

/// Another process with this node's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DuplicateIdentity {
    pub(crate) origin: Origin,
    /// Its gossip address.
    pub(crate) addr: SocketAddr,
    /// It started before this process, which therefore yields.
    pub(crate) is_first: bool,
}

/// Tracks other processes with this node's key.
#[derive(Debug, Default)]
pub(super) struct DuplicateDetector {
    heard: Option<(DuplicateIdentity, Duration)>,
    /// The latest boot and bump of an earlier process that gossip reported.
    earlier: Option<(u64, u64)>,
    known: Option<DuplicateIdentity>,
}

impl DuplicateDetector {
    pub(super) fn known(&self) -> Option<DuplicateIdentity> {
        self.known
    }

    /// Handles a message that came directly from the process `from`.
    pub(super) fn heard(&mut self, me: &Identity, from: &Identity, now: Duration) {
        if from.node != me.node || from.boot == me.boot {
            return;
        }
        let duplicate = DuplicateIdentity {
            origin: from.origin(),
            addr: from.addr,
            is_first: from.boot < me.boot,
        };
        self.heard = Some((duplicate, now));
    }

    /// Handles a report of gossip about a process. An earlier process with this node's key counts
    /// as live only if it takes new identities: the other nodes may not know yet that it ended, or
    /// may have declared it dead because of this process.
    pub(super) fn on_gossip(&mut self, me: &Identity, of: &Identity, alive: bool, now: Duration) {
        if of.node != me.node {
            return;
        }
        if of.boot > me.boot && alive {
            self.heard(me, of, now);
        } else if of.boot < me.boot {
            let known = self.earlier.filter(|(boot, _)| *boot >= of.boot);
            let before = known.unwrap_or((of.boot, of.bump));
            if before.0 == of.boot && before.1 < of.bump {
                self.heard(me, of, now);
            }
            self.earlier = Some(before.max((of.boot, of.bump)));
        }
    }

    /// Expires old evidence. Returns `Some` with the new state if it changed.
    pub(super) fn evaluate(&mut self, now: Duration) -> Option<Option<DuplicateIdentity>> {
        self.heard = self
            .heard
            .filter(|(_, at)| now.saturating_sub(*at) < LIVENESS_WINDOW);
        let duplicate = self.heard.map(|(duplicate, _)| duplicate);
        let changed = duplicate != self.known;
        self.known = duplicate;
        changed.then_some(duplicate)
    }
}
