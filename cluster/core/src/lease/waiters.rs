//! Requests that wait for a lease, and the decision to wake or refuse them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{LeaseDenial, LeaseNeed, NodeRefusal};

use super::escrow::sum;
use super::{LeaseEffect, Leases};
use crate::lease_message::{LeaseGrant, OpenLease};
use crate::site::SITE_BOOT;
use crate::time::Now;

/// Most requests that wait at once. Further ones are refused.
const MAX_WAITERS: usize = 16_384;

/// How long a lease stays set aside for a request that was woken and does not report back.
const SET_ASIDE_FOR: Duration = Duration::from_millis(500);

/// One request.
#[derive(Debug)]
pub(super) struct Waiter {
    /// Its limits, beginning with the one that it waits for.
    counters: Vec<Arc<str>>,
    deadline: Duration,
    is_woken: bool,
}

/// The requests that need one limit, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct WaitList {
    entries: BTreeMap<u64, (u64, WaitState)>,
    last_amount: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitState {
    /// It waits for this limit. Rounds up to this one began before it arrived.
    Blocked { round: u64 },
    /// It waits for another limit, and needs this one afterwards.
    BlockedElsewhere,
    /// It is about to make its reservation.
    Woken,
}

impl WaitList {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// What all of the requests need.
    pub(super) fn total(&self) -> u64 {
        sum(self.entries.values().map(|(amount, _)| *amount))
    }

    /// What is set aside for those that were woken.
    pub(super) fn woken(&self) -> u64 {
        let woken = self.entries.values().filter(|it| it.1 == WaitState::Woken);
        sum(woken.map(|(amount, _)| *amount))
    }

    /// What the smallest request needs that still waits.
    pub(super) fn smallest_amount(&self) -> u64 {
        let waiting = self.entries.values().filter(|it| it.1 != WaitState::Woken);
        waiting.map(|(amount, _)| *amount).min().unwrap_or(0)
    }

    /// The size of the request that arrived last.
    pub(super) fn last_amount(&self) -> u64 {
        self.last_amount
    }

    /// Returns the ID, amount and round of each request that waits for this limit.
    fn blocked(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.entries.iter().filter_map(|(id, entry)| match *entry {
            (amount, WaitState::Blocked { round }) => Some((*id, amount, round)),
            _ => None,
        })
    }
}

fn is_at_connected_site(lease: &OpenLease) -> bool {
    lease.holder.boot == SITE_BOOT && !lease.is_stranded && lease.unused > 0
}

impl Leases {
    pub(super) fn add_waiter(&mut self, id: u64, needs: &[LeaseNeed], timeout: Duration, now: Now) {
        self.stats.waits += 1;
        let is_hopeless = self.router.stalled_for(now.mono) >= self.config.timeout
            && self.router.choose(now.mono).is_none();
        if is_hopeless || self.waiters.len() >= MAX_WAITERS || self.is_closed {
            return self.deny(id, LeaseDenial::UNAVAILABLE);
        }
        let mut counters = Vec::new();
        let mut state = WaitState::Blocked { round: self.rounds };
        for need in needs {
            let counter = self.table.counter(&need.counter);
            let lease = self.activate(&counter, now);
            lease.waiters.entries.insert(id, (need.amount, state));
            lease.waiters.last_amount = need.amount;
            counters.push(Arc::clone(counter.text()));
            state = WaitState::BlockedElsewhere;
        }
        let waiter = Waiter {
            counters: counters.clone(),
            deadline: now.mono + timeout,
            is_woken: false,
        };
        self.waiters.insert(id, waiter);
        // A lease may have arrived since the request was rejected.
        let covers = |(need, counter): (&LeaseNeed, &Arc<str>)| {
            self.own
                .get(counter)
                .is_some_and(|it| it.unused(now) >= need.amount)
        };
        if needs.first().zip(counters.first()).is_some_and(covers) {
            self.wake_covered(&counters[0], now);
        }
        self.urgent.extend(counters);
    }

    pub(super) fn remove_waiter(&mut self, id: u64) {
        for counter in self
            .waiters
            .remove(&id)
            .map_or(Vec::new(), |it| it.counters)
        {
            if let Some(lease) = self.own.get_mut(&counter) {
                lease.waiters.entries.remove(&id);
                self.changed.insert(counter);
            }
        }
    }

    /// Wakes the requests that the lease has room for.
    pub(super) fn wake_covered(&mut self, counter: &Arc<str>, now: Now) {
        let Some(lease) = self.own.get(counter).filter(|it| !it.waiters.is_empty()) else {
            return;
        };
        let mut unused = lease.unused(now).saturating_sub(lease.waiters.woken());
        let blocked: Vec<_> = lease.waiters.blocked().collect();
        for (id, amount, _) in blocked {
            if let Some(left) = unused.checked_sub(amount) {
                unused = left;
                self.wake(id, now);
            } else {
                self.urgent.insert(Arc::clone(counter));
            }
        }
    }

    fn wake(&mut self, id: u64, now: Now) {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return;
        };
        (waiter.is_woken, waiter.deadline) = (true, now.mono + SET_ASIDE_FOR);
        for counter in &waiter.counters {
            let lease = self.own.get_mut(counter);
            if let Some(entry) = lease.and_then(|it| it.waiters.entries.get_mut(&id)) {
                entry.1 = WaitState::Woken;
            }
        }
        self.effects.push(LeaseEffect::Wake { id, result: Ok(()) });
    }

    fn deny(&mut self, id: u64, denial: LeaseDenial) {
        self.remove_waiter(id);
        self.stats.failures += u64::from(denial == LeaseDenial::UNAVAILABLE);
        let result = Err(denial);
        self.effects.push(LeaseEffect::Wake { id, result });
    }

    /// Refuses the requests that no recall can make room for. `remaining_limit` is that of the lease request.
    /// `recalled`: peers have just said what their requests have reserved.
    pub(super) fn deny_hopeless(
        &mut self,
        counter: &str,
        remaining_limit: u64,
        grant: &LeaseGrant,
        recalled: bool,
        now: Now,
    ) {
        let Some(lease) = self.own.get_mut(counter) else {
            return;
        };
        let (mut recallable, mut unreachable, mut stranded) = (0, 0, 0);
        for other in &grant.others {
            let OpenLease { amount, unused, .. } = *other;
            let (total, part): (&mut u64, _) = match self.router.reaches(other.holder) {
                true => (&mut recallable, if recalled { unused } else { amount }),
                false if other.is_stranded => (&mut stranded, amount),
                // The store has asked the site for it.
                false if is_at_connected_site(other) => (&mut recallable, unused),
                false => (&mut unreachable, unused),
            };
            *total = total.saturating_add(part);
        }
        let taken = grant.taken.saturating_add(lease.in_use(now));
        let left_with = |parts: &[u64]| {
            remaining_limit.saturating_sub(taken.saturating_sub(sum(parts.iter().copied())))
        };
        let left = left_with(&[recallable]);
        let blocked: Vec<_> = lease.waiters.blocked().collect();
        if !blocked.is_empty() && left_with(&[]) < lease.waiters.total() {
            lease.note_contention(now);
        }
        for (id, amount, round) in blocked {
            let cause = match amount {
                // Room may have become free between this round and the request's arrival.
                _ if amount <= left || round >= self.rounds => continue,
                _ if amount <= left_with(&[recallable, unreachable]) => {
                    Some(NodeRefusal::LeasedElsewhere)
                }
                _ if amount <= left_with(&[recallable, unreachable, stranded]) => {
                    Some(NodeRefusal::Stranded)
                }
                _ => None,
            };
            self.deny(id, LeaseDenial { left, cause });
        }
    }

    /// Ends the waits that have timed out, or all of them while leases are suspended.
    pub(super) fn expire_waiters(&mut self, now: Now) {
        let due = self.waiters.iter();
        let due = due.filter(|(_, it)| it.deadline <= now.mono || self.is_suspended);
        let due = due.map(|(id, waiter)| {
            let lease = waiter.counters.first().and_then(|it| self.own.get(it));
            let awaits_site =
                lease.is_some_and(|lease| lease.others.iter().any(is_at_connected_site));
            (
                *id,
                waiter.is_woken,
                lease.is_some_and(|lease| lease.is_contended(now)),
                awaits_site,
            )
        });
        let is_stalled = !self.router.stalled_for(now.mono).is_zero();
        for (id, is_woken, is_contended, awaits_site) in due.collect::<Vec<_>>() {
            if is_woken {
                self.remove_waiter(id);
            } else if self.is_suspended {
                self.wake(id, now);
            } else if is_contended && !is_stalled {
                // A site is slow to return its lease, or other nodes have taken whatever became free.
                let cause = awaits_site.then_some(NodeRefusal::LeasedElsewhere);
                self.deny(id, LeaseDenial { left: 0, cause });
            } else {
                self.deny(id, LeaseDenial::UNAVAILABLE);
            }
        }
    }
}
