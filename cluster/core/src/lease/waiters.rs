//! Requests that wait for a lease, and the decision to wake or refuse them.

use std::sync::Arc;
use std::time::Duration;

use policy::{LeaseDenial, LeaseNeed, NodeRefusal};

use super::escrow::sum;
use super::{LeaseEffect, Leases};
use crate::lease_message::{LeaseGrant, OpenLease};
use crate::site::SITE_BOOT;
use crate::time::Now;
use crate::wait_list::{MAX_WAITERS, SET_ASIDE_FOR};

/// One request.
#[derive(Debug)]
pub(super) struct Waiter {
    /// Its limits, beginning with the one that it waits for.
    counters: Vec<Arc<str>>,
    deadline: Duration,
    /// Rounds up to this one began before it arrived.
    round: u64,
    is_woken: bool,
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
        for need in needs {
            let counter = self.table.counter(&need.counter);
            let lease = self.activate(&counter, now);
            lease.waiters.insert(id, need.amount, counters.is_empty());
            counters.push(Arc::clone(counter.text()));
        }
        let waiter = Waiter {
            counters: counters.clone(),
            deadline: now.mono + timeout,
            round: self.rounds,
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
                lease.waiters.remove(id);
                self.changed.insert(counter);
            }
        }
    }

    /// Wakes the requests that the lease has room for.
    pub(super) fn wake_covered(&mut self, counter: &Arc<str>, now: Now) {
        let Some(lease) = self.own.get(counter).filter(|it| !it.waiters.is_empty()) else {
            return;
        };
        let covered = lease.waiters.covered_by(lease.unused(now));
        if covered.len() < lease.waiters.blocked().count() {
            self.urgent.insert(Arc::clone(counter));
        }
        for id in covered {
            self.wake(id, now);
        }
    }

    fn wake(&mut self, id: u64, now: Now) {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return;
        };
        (waiter.is_woken, waiter.deadline) = (true, now.mono + SET_ASIDE_FOR);
        for counter in &waiter.counters {
            if let Some(lease) = self.own.get_mut(counter) {
                lease.waiters.set_aside(id);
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
        for (id, amount) in blocked {
            let is_new = self
                .waiters
                .get(&id)
                .is_some_and(|it| it.round >= self.rounds);
            let cause = match amount {
                // Room may have become free between this round and the request's arrival.
                _ if amount <= left || is_new => continue,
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
