//! The heartbeat rows of all nodes, as they were last read from the store.
//!
//! They distinguish a crashed node from one that is cut off, and show nodes that gossip does not
//! know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow};
use crate::origin::{NodeKey, Origin};

/// How often a node renews its own heartbeat row and reads all rows.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// A row of this age is stale: its process is gone, or cut off from the store.
pub(crate) const HEARTBEAT_STALE_AFTER: Duration = Duration::from_secs(15);

/// How much earlier than other nodes a process considers its own row stale.
const OWN_STALE_MARGIN: Duration = Duration::from_secs(2);

/// The shortest interval between two reads while a new peer's row is awaited.
const HURRIED_INTERVAL: Duration = Duration::from_millis(100);

/// How long a process with a heartbeat row may take to join before it counts as missing.
const JOINS_WITHIN: Duration = Duration::from_secs(3);

/// Most rows that are kept in `non_members`.
pub(crate) const MAX_NON_MEMBERS: usize = 1_024;

/// The heartbeat rows of other nodes, and the state of this node's own renewals.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatTable {
    pub(super) next: Duration,
    /// When the rows were last requested.
    pub(super) last_read: Duration,
    /// When the pending renewal was requested.
    pub(super) asked: Option<Duration>,
    /// True while the rows are being read.
    pub(super) reading: bool,
    /// When the last successful renewal was requested.
    pub(super) renewed: Option<Duration>,
    /// The rows of other nodes from the last read; `None` before the first read.
    rows: Option<BTreeMap<NodeKey, HeartbeatEntry>>,
    /// Processes whose row was stale when last read, and that were not heard since.
    stale: BTreeSet<Origin>,
    pub(super) non_members: BTreeMap<NodeKey, NonMember>,
    /// True if more processes are running than `non_members` can hold.
    pub(in crate::core) has_too_many_rows: bool,
    /// The node names in fresh rows that failed authentication at the last read.
    pub(super) unknown: BTreeSet<String>,
    /// The node names whose rows failed authentication at both of the last two reads.
    pub(super) foreign: BTreeSet<String>,
    /// True if a process whose row failed authentication started before this process.
    pub(super) has_older_foreign: bool,
}

#[derive(Clone, Copy, Debug)]
struct HeartbeatEntry {
    boot: u64,
    has_departed: bool,
    /// The age of the row at the time `read_at`.
    age: Duration,
    read_at: Duration,
}

/// A process whose heartbeat row is or recently was fresh. It is tracked to notice if it runs without being a
/// member.
#[derive(Debug)]
pub(crate) struct NonMember {
    pub(super) boot: u64,
    pub(super) name: String,
    /// Since when the process has not been a member; `None` if it is one.
    pub(super) since: Option<Duration>,
    /// When the process's row was last known to be fresh.
    fresh_at: Duration,
}

impl HeartbeatTable {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            next: now,
            ..Self::default()
        }
    }

    /// Returns when the last successful renewal was requested.
    pub(crate) fn renewed(&self) -> Option<Duration> {
        self.renewed
    }

    pub(crate) fn was_just_renewed(&self, now: Duration) -> bool {
        self.renewed.is_some_and(|at| now < at + HEARTBEAT_INTERVAL)
    }

    /// Brings the next read of the rows forward, to 100 ms after the last one.
    pub(crate) fn hurry(&mut self) {
        self.next = self.next.min(self.last_read + HURRIED_INTERVAL);
    }

    /// Returns the node names in fresh rows that repeatedly failed authentication.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &String> {
        self.foreign.iter()
    }

    pub(crate) fn on_renewal_reply(&mut self, ok: bool) {
        let asked = self.asked.take();
        if ok {
            self.renewed = asked.or(self.renewed);
        }
    }

    /// Records that reading the rows has succeeded or failed.
    pub(crate) fn finish_read(&mut self) {
        self.reading = false;
    }

    /// Updates the rows of all nodes but `me`.
    pub(crate) fn update_rows(&mut self, me: NodeKey, rows: &[HeartbeatRow], now: Duration) {
        let age = |row: &HeartbeatRow| {
            if row.name == DEPARTED_NAME {
                HEARTBEAT_STALE_AFTER.max(row.stale_for)
            } else {
                row.stale_for
            }
        };
        let others = || rows.iter().filter(|row| row.origin.node != me);
        let kept = others().map(|row| {
            let boot = row.origin.boot;
            let (age, read_at) = (age(row), now);
            let entry = HeartbeatEntry {
                boot,
                has_departed: row.name == DEPARTED_NAME,
                age,
                read_at,
            };
            (row.origin.node, entry)
        });
        self.rows = Some(kept.collect());
        let old = others().filter(|row| age(row) >= HEARTBEAT_STALE_AFTER);
        self.stale = old.map(|row| row.origin).collect();
        let mut before = std::mem::take(&mut self.non_members);
        // Add running processes first, so that ended ones cannot fill `non_members`.
        let (running, ended): (Vec<_>, Vec<_>) =
            others().partition(|row| age(row) < HEARTBEAT_STALE_AFTER);
        self.has_too_many_rows = running.len() > MAX_NON_MEMBERS;
        for row in running.into_iter().chain(ended) {
            let origin = row.origin;
            let before = before.remove(&origin.node);
            let same = |non_member: &NonMember| {
                non_member.boot == origin.boot && row.name != DEPARTED_NAME
            };
            let before = before.filter(same);
            let is_fresh = age(row) < HEARTBEAT_STALE_AFTER;
            if (is_fresh || before.is_some()) && self.non_members.len() < MAX_NON_MEMBERS {
                let non_member = NonMember {
                    boot: origin.boot,
                    name: row.name.clone(),
                    since: before.as_ref().and_then(|non_member| non_member.since),
                    fresh_at: match before {
                        Some(before) if !is_fresh => before.fresh_at,
                        _ => now,
                    },
                };
                self.non_members.insert(origin.node, non_member);
            }
        }
    }

    /// Returns true if the rows were ever read.
    pub(crate) fn were_read(&self) -> bool {
        self.rows.is_some()
    }

    /// Returns the latest process of each node, with a flag that is true if it shut down at least `since`
    /// ago.
    pub(crate) fn processes(&self, since: Duration) -> impl Iterator<Item = (Origin, bool)> {
        self.rows.iter().flatten().map(move |(node, row)| {
            (
                Origin {
                    node: *node,
                    boot: row.boot,
                },
                row.has_departed && row.age >= since,
            )
        })
    }

    /// Returns true if the rows are current, and every running process in them is a member.
    pub(crate) fn has_only_members(&self, now: Duration) -> bool {
        let mut strangers = self.non_members.iter().filter(|(_, it)| it.since.is_some());
        self.were_read()
            && !self.is_late(now)
            && self.unknown.is_empty()
            && strangers.all(|(node, it)| self.is_stale(it.origin(*node)))
    }

    /// Stops considering live processes stale, whatever their rows say. So while the store is unreachable, an
    /// old row does not count against a process that disappears later.
    pub(crate) fn mark_alive(&mut self, live: &BTreeSet<Origin>) {
        self.stale.retain(|origin| !live.contains(origin));
    }

    pub(crate) fn is_stale(&self, origin: Origin) -> bool {
        self.stale.contains(&origin)
    }

    /// Returns true if the row of this process is fresh at `now`.
    pub(crate) fn is_fresh(&self, origin: Origin, now: Duration) -> bool {
        self.row(origin.node).is_some_and(|row| {
            row.boot == origin.boot
                && row.age + now.saturating_sub(row.read_at) < HEARTBEAT_STALE_AFTER
        })
    }

    /// Returns the boot number in a node's row, and true if that process has shut down.
    pub(crate) fn latest_process(&self, node: NodeKey) -> Option<(u64, bool)> {
        self.row(node).map(|row| (row.boot, row.has_departed))
    }

    /// Returns true if the node of `origin` has a row from a later process.
    pub(crate) fn is_replaced(&self, origin: Origin) -> bool {
        self.row(origin.node)
            .is_some_and(|row| row.boot > origin.boot)
    }

    /// Returns true if the last read of the heartbeats found no fresh row of this process. Returns false
    /// before the first read.
    pub(crate) fn was_old(&self, origin: Origin) -> bool {
        let fresh =
            |row: &HeartbeatEntry| row.boot == origin.boot && row.age < HEARTBEAT_STALE_AFTER;
        self.were_read() && !self.row(origin.node).is_some_and(fresh)
    }

    /// Returns true if other nodes may already consider this process's row stale.
    pub(crate) fn is_late(&self, now: Duration) -> bool {
        self.renewed
            .is_none_or(|at| now.saturating_sub(at) >= HEARTBEAT_STALE_AFTER - OWN_STALE_MARGIN)
    }

    fn row(&self, node: NodeKey) -> Option<&HeartbeatEntry> {
        self.rows.as_ref()?.get(&node)
    }
}

impl NonMember {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn origin(&self, node: NodeKey) -> Origin {
        Origin {
            node,
            boot: self.boot,
        }
    }

    /// Returns true if the process has had time to join the cluster and has not.
    pub(crate) fn is_missing(&self, now: Duration) -> bool {
        self.since
            .is_some_and(|since| now.saturating_sub(since) >= JOINS_WITHIN)
    }

    /// Returns how long the process may have been serving without being a member.
    pub(crate) fn unnoticed_for(&self, now: Duration) -> Duration {
        let noticed = |since| now.saturating_sub(since) + HEARTBEAT_INTERVAL;
        self.since.map_or(Duration::ZERO, noticed)
    }

    /// Returns the time since the process's row was last known to be fresh.
    pub(crate) fn silent_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.fresh_at)
    }
}
