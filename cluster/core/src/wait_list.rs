//! The requests that wait for the lease of one limit, at a node or at a site.
//!
//! A request waits for one limit, and may need others afterwards. When it is woken, its amount is set aside
//! on all of them until it reports back, so that one lease does not wake more requests than it covers.

use std::collections::BTreeMap;
use std::time::Duration;

/// Most requests that wait at once, on all lists. Further ones are refused.
pub(crate) const MAX_WAITERS: usize = 16_384;

/// How long an amount stays set aside for a request that was woken and does not report back.
pub(crate) const SET_ASIDE_FOR: Duration = Duration::from_millis(500);

/// The list of a limit that no request waits for.
pub(crate) static NOBODY: WaitList = WaitList {
    entries: BTreeMap::new(),
    last_amount: 0,
};

/// The amounts of the requests by their IDs, which are in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct WaitList {
    entries: BTreeMap<u64, (u64, WaitState)>,
    last_amount: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitState {
    /// It waits for this limit.
    Blocked,
    /// It waits for another limit, and needs this one afterwards.
    BlockedElsewhere,
    /// It is about to make its reservation.
    Woken,
}

impl WaitList {
    /// `is_blocked`: this is the limit that the request waits for.
    pub(crate) fn insert(&mut self, id: u64, amount: u64, is_blocked: bool) {
        let state = if is_blocked {
            WaitState::Blocked
        } else {
            WaitState::BlockedElsewhere
        };
        self.entries.insert(id, (amount, state));
        self.last_amount = amount;
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.entries.remove(&id);
    }

    pub(crate) fn set_aside(&mut self, id: u64) {
        self.entries
            .entry(id)
            .and_modify(|(_, state)| *state = WaitState::Woken);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// What all of the requests need.
    pub(crate) fn total(&self) -> u64 {
        self.amounts(|_| true).fold(0, u64::saturating_add)
    }

    /// What is set aside for those that were woken.
    pub(crate) fn woken(&self) -> u64 {
        self.amounts(|state| state == WaitState::Woken)
            .fold(0, u64::saturating_add)
    }

    /// What the smallest request needs that still waits.
    pub(crate) fn smallest_amount(&self) -> Option<u64> {
        self.amounts(|state| state != WaitState::Woken).min()
    }

    /// The size of the request that arrived last.
    pub(crate) fn last_amount(&self) -> u64 {
        self.last_amount
    }

    /// Returns the ID and amount of each request that waits for this limit.
    pub(crate) fn blocked(&self) -> impl Iterator<Item = (u64, u64)> {
        let blocked = self
            .entries
            .iter()
            .filter(|(_, (_, state))| *state == WaitState::Blocked);
        blocked.map(|(id, (amount, _))| (*id, *amount))
    }

    /// Returns the requests that a lease with this unused amount has room for. A small one may pass a large one.
    pub(crate) fn covered_by(&self, unused: u64) -> Vec<u64> {
        let mut left = unused.saturating_sub(self.woken());
        let covered = self.blocked().filter_map(|(id, amount)| {
            left = left.checked_sub(amount)?;
            Some(id)
        });
        covered.collect()
    }

    fn amounts(&self, is_wanted: impl Fn(WaitState) -> bool) -> impl Iterator<Item = u64> {
        self.entries
            .values()
            .filter_map(move |(amount, state)| is_wanted(*state).then_some(*amount))
    }
}
