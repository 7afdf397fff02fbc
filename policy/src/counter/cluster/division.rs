//! How the nodes of a cluster divide strict limits: into equal shares, which are
//! the rights that each node begins with.

use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;

use crate::counter::CounterId;
use crate::scope::Unit;
use crate::time::Timestamp;

/// How long requests in flight of a lost node are assumed to last, in milliseconds.
const REQUEST_MS: u64 = 10 * 60 * 1_000;

/// What this node may use of strict limits before nodes give rights to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StrictDivision {
    /// There is one node, and it may use all.
    #[default]
    Whole,
    /// This node does not know how much is used, or its share, so it may use nothing.
    Unknown,
    /// The smallest of these shares. There are several while the nodes change.
    Shares(Vec<EvenShares>),
}

/// Equal shares of every strict limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvenShares {
    /// How many nodes have a share.
    pub nodes: u64,
    /// This node's place among them, counted from 0. The first ones get what does
    /// not divide evenly. `None`: this node has no share.
    pub rank: Option<u64>,
    /// Shares of nodes that were removed.
    pub reserved: Vec<ReservedShare>,
}

/// The share of a node that was removed without its knowledge. It may still use
/// the share in windows that began before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReservedShare {
    /// Among how many nodes limits were divided when it had the share.
    pub nodes: u64,
    /// The share returns in windows that begin from then on.
    pub until: Timestamp,
    /// True if the other nodes know how much of a long window it can use at most. Then
    /// they share the rest at once.
    pub is_bounded: bool,
}

/// The part of this process in a handover, during which two processes of one node admit requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Handover {
    /// No node hands over.
    #[default]
    None,
    /// Another node hands over.
    Elsewhere,
    /// This process has handed over, and finishes its requests.
    Old,
    /// This process has taken over from one that still runs.
    New,
}

/// The division that is in force, shared by all counters of a table.
#[derive(Debug)]
pub(in crate::counter) struct Division {
    current: ArcSwap<StrictDivision>,
    /// From then on this node has no share of new windows, unless it is extended.
    valid_until: AtomicU64,
    /// What this node used before then is unknown, so it has no share of windows that
    /// began earlier.
    known_since: AtomicU64,
    /// In short windows that began before then, this node uses nothing that it has not announced.
    announce_first_until: AtomicU64,
    handover: ArcSwap<Handover>,
}

// === impl StrictDivision ===

impl StrictDivision {
    /// Equal shares for `nodes` nodes, of which this one has number `rank`.
    #[must_use]
    pub fn even(nodes: u64, rank: u64) -> Self {
        match nodes {
            0 | 1 => Self::Whole,
            _ => Self::Shares(vec![EvenShares {
                nodes,
                rank: Some(rank),
                reserved: Vec::new(),
            }]),
        }
    }
}

// === impl EvenShares ===

impl EvenShares {
    /// The share of the node with number `rank`, in the window of a counter at `now`.
    #[must_use]
    pub fn share_of(&self, id: &CounterId, limit: u64, rank: u64, now: Timestamp) -> u64 {
        let began = match id.unit {
            _ if self.reserved.is_empty() => now,
            Unit::Concurrent => Timestamp(now.0.saturating_sub(REQUEST_MS)),
            _ => id.window_began(now),
        };
        self.share(limit, rank, began, id.is_long())
    }

    /// The share of the node with number `rank`, in a window that began at `began`.
    #[must_use]
    pub fn share(&self, limit: u64, rank: u64, began: Timestamp, is_long: bool) -> u64 {
        let is_reserved = |share: &&ReservedShare| {
            let returned = is_long && share.is_bounded;
            began < share.until && !returned
        };
        let reserved = self.reserved.iter().filter(is_reserved);
        let rest = reserved.fold(limit, |rest, share| {
            rest.saturating_sub(limit.div_ceil(share.nodes.max(1)))
        });
        let nodes = self.nodes.max(1);
        rest / nodes + u64::from(rank < rest % nodes)
    }
}

// === impl Handover ===

impl Handover {
    /// What this process may use of its node's share of requests in flight. `earlier`: those of the
    /// old process, as of its last report. It starts none beyond half of the share, so a late report
    /// is never too low.
    pub(super) fn part_of(self, share: u64, earlier: u64) -> u64 {
        match self {
            Self::Old => share / 2,
            Self::New => share.saturating_sub(earlier.max(share / 2)),
            Self::None | Self::Elsewhere => share.saturating_sub(earlier),
        }
    }
}

// === impl Division ===

impl Default for Division {
    fn default() -> Self {
        Self {
            current: ArcSwap::default(),
            valid_until: AtomicU64::new(u64::MAX),
            known_since: AtomicU64::new(0),
            announce_first_until: AtomicU64::new(0),
            handover: ArcSwap::default(),
        }
    }
}

impl Division {
    pub(in crate::counter) fn set(&self, division: StrictDivision) {
        self.current.store(division.into());
    }

    pub(in crate::counter) fn set_valid_until(&self, until: Timestamp) {
        // No other memory is published with this word.
        self.valid_until.store(until.0, Ordering::Relaxed);
    }

    pub(in crate::counter) fn set_known_since(&self, since: Timestamp) {
        // No other memory is published with this word.
        self.known_since.store(since.0, Ordering::Relaxed);
    }

    pub(in crate::counter) fn set_announce_first_until(&self, until: Timestamp) {
        // No other memory is published with this word.
        self.announce_first_until.store(until.0, Ordering::Relaxed);
    }

    pub(in crate::counter) fn set_handover(&self, handover: Handover) {
        if handover != self.handover() {
            self.handover.store(handover.into());
        }
    }

    pub(super) fn handover(&self) -> Handover {
        **self.handover.load()
    }

    /// Returns true if even the first request of a window needs an announcement.
    pub(super) fn announces_first(&self, id: &CounterId, now: Timestamp) -> bool {
        let until = self.announce_first_until.load(Ordering::Relaxed);
        until > 0 && !id.is_long() && id.window_began(now).0 < until
    }

    pub(super) fn is_divided(&self) -> bool {
        **self.current.load() != StrictDivision::Whole
    }

    /// This node's share of `limit` at `now`; `None` if it is not divided.
    pub(super) fn share(&self, limit: u64, id: &CounterId, now: Timestamp) -> Option<u64> {
        let current = self.current.load();
        let shares = match &**current {
            StrictDivision::Whole => return None,
            StrictDivision::Unknown => return Some(0),
            StrictDivision::Shares(shares) => shares,
        };
        if self.has_expired(id, now) {
            return Some(0);
        }
        // Requests in flight end with the process.
        let known_since = Timestamp(self.known_since.load(Ordering::Relaxed));
        if id.unit != Unit::Concurrent && id.window_began(now) < known_since {
            return Some(0);
        }
        let of = |shares: &EvenShares| match shares.rank {
            None => 0,
            Some(rank) => shares.share_of(id, limit, rank, now),
        };
        Some(shares.iter().map(of).min().unwrap_or(0))
    }

    /// Returns true if the lease of this node's share does not cover the window at `now`.
    pub(super) fn has_expired(&self, id: &CounterId, now: Timestamp) -> bool {
        let valid_until = Timestamp(self.valid_until.load(Ordering::Relaxed));
        // A period that began earlier is not divided anew.
        now >= valid_until && (id.slides() || id.window_began(now) >= valid_until)
    }

    /// Among how many nodes limits are divided; `None` while their usage is unknown.
    pub(super) fn nodes(&self) -> Option<u64> {
        match &**self.current.load() {
            StrictDivision::Whole => Some(1),
            StrictDivision::Unknown => None,
            StrictDivision::Shares(shares) => shares.iter().map(|shares| shares.nodes).max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn division(reserved: Vec<ReservedShare>, valid_until: u64) -> Division {
        let division = Division::default();
        let (nodes, rank) = (2, Some(1));
        division.set(StrictDivision::Shares(vec![EvenShares {
            nodes,
            rank,
            reserved,
        }]));
        division.set_valid_until(Timestamp(valid_until));
        division
    }

    #[test]
    fn a_removed_node_keeps_its_share_of_windows_that_began_before() {
        let until = Timestamp(10 * HOUR + HOUR / 2);
        let reserved = ReservedShare {
            nodes: 3,
            until,
            is_bounded: true,
        };
        let division = division(vec![reserved], u64::MAX);
        let share = |counter: &str, now| {
            let id = counter.parse().expect("a counter");
            division.share(30, &id, Timestamp(now))
        };
        for (now, fixed, sliding) in [
            (until.0 - 1, 10, 10),
            (until.0 + HOUR / 4, 10, 10),
            (11 * HOUR, 15, 10),
            (until.0 + 2 * HOUR, 15, 15),
        ] {
            assert_eq!(share("team/a/requests/1d/fixed", now), Some(15), "{now}");
            assert_eq!(share("team/a/requests/1h/fixed", now), Some(fixed), "{now}");
            assert_eq!(
                share("team/a/requests/1h/sliding", now),
                Some(sliding),
                "{now}"
            );
        }
    }

    #[test]
    fn a_share_that_is_no_longer_valid_ends_with_its_window() {
        let end = 10 * HOUR + HOUR / 2;
        let division = division(Vec::new(), end);
        let share = |counter: &str, now| {
            let id = counter.parse().expect("a counter");
            division.share(30, &id, Timestamp(now))
        };
        for (now, fixed, sliding) in [(end - 1, 15, 15), (end, 15, 0), (11 * HOUR, 0, 0)] {
            assert_eq!(share("team/a/requests/1h/fixed", now), Some(fixed), "{now}");
            assert_eq!(
                share("team/a/requests/1h/sliding", now),
                Some(sliding),
                "{now}"
            );
        }
        division.set_valid_until(Timestamp(u64::MAX));
        division.set_known_since(Timestamp(end));
        for (now, fixed, sliding) in [(end, 0, 0), (11 * HOUR, 15, 0), (end + 2 * HOUR, 15, 15)] {
            assert_eq!(share("team/a/requests/1h/fixed", now), Some(fixed), "{now}");
            assert_eq!(
                share("team/a/requests/1h/sliding", now),
                Some(sliding),
                "{now}"
            );
            assert_eq!(share("team/a/concurrent/-/fixed", now), Some(15), "{now}");
        }
        division.set(StrictDivision::Unknown);
        assert_eq!(share("team/a/usd/1d/calendar", 0), Some(0));
        assert_eq!(division.nodes(), None);
    }
}
