//! The requests that wait for a lease at a site, and the decision to wake or refuse them.

use std::collections::BTreeMap;
use std::time::Duration;

use policy::{LeaseDenial, LeaseNeed, NodeRefusal};

use super::SiteLeases;
use super::lease::{LeaseKey, Waiting};
use crate::time::Now;

/// How long an amount stays set aside for a request that was woken and does not report back.
const SET_ASIDE_FOR: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Waiter {
    /// It waits for the first.
    needs: Vec<(LeaseKey, u64)>,
    deadline: Duration,
    /// The first round that begins after its arrival.
    round: u64,
    is_woken: bool,
}

impl SiteLeases {
    /// A request waits for the first of these leases; answered in [`super::Step::wakes`].
    pub fn wait(&mut self, id: u64, needs: &[LeaseNeed], timeout: Duration, now: Now) {
        let needs = needs
            .iter()
            .map(|need| (self.activate(&need.counter, now), need.amount))
            .collect();
        let round = self.finished_rounds + 1 + u64::from(self.pending.is_some());
        self.waiters.insert(
            id,
            Waiter {
                needs,
                deadline: now.mono + timeout,
                round,
                is_woken: false,
            },
        );
    }

    /// That request has made its reservation or given up.
    pub fn done(&mut self, id: u64) {
        self.waiters.remove(&id);
    }

    /// When [`Self::step`] must run next, so that no request waits longer than its timeout.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        self.waiters.values().map(|waiter| waiter.deadline).min()
    }

    pub(super) fn waiting(&self) -> BTreeMap<LeaseKey, Waiting> {
        let mut all = BTreeMap::<_, Waiting>::new();
        for waiter in self.waiters.values() {
            for (key, amount) in &waiter.needs {
                let waiting = all.entry(key.clone()).or_default();
                waiting.total = waiting.total.saturating_add(*amount);
                waiting.smallest = waiting
                    .smallest
                    .into_iter()
                    .chain((!waiter.is_woken).then_some(*amount))
                    .min();
            }
        }
        all
    }

    /// Refuses the requests that the hub has no lease for, or cannot be asked for.
    pub(super) fn deny_waiters(
        &mut self,
        is_online: bool,
        now: Now,
    ) -> Vec<(u64, Result<(), LeaseDenial>)> {
        let mut denied = Vec::new();
        self.waiters.retain(|id, waiter| {
            let is_late = now.mono >= waiter.deadline;
            let Some((key, amount)) = waiter.needs.first().filter(|_| !waiter.is_woken) else {
                return !is_late;
            };
            let Some(lease) = self.leases.get(key).filter(|lease| lease.is_counting(now)) else {
                // Its period has ended meanwhile.
                denied.push((*id, Ok(())));
                return false;
            };
            let left = lease.unused(now);
            // Room may have become free between an earlier round and the request's arrival.
            let shortage = lease
                .shortage
                .filter(|_| self.finished_rounds >= waiter.round);
            let cause = match amount.saturating_sub(left) {
                0 if is_late => {
                    denied.push((*id, Err(LeaseDenial::UNAVAILABLE)));
                    return false;
                }
                0 => return true,
                _ if lease.is_local => None,
                missing if shortage.is_some_and(|recallable| recallable < missing) => None,
                _ if shortage.is_some() && is_late => Some(NodeRefusal::LeasedElsewhere),
                _ if is_late || !is_online => Some(NodeRefusal::SiteOffline),
                _ => return true,
            };
            denied.push((*id, Err(LeaseDenial { left, cause })));
            false
        });
        denied
    }

    pub(super) fn wake_covered(&mut self, now: Now) -> Vec<(u64, Result<(), LeaseDenial>)> {
        let (mut set_aside, mut woken) = (BTreeMap::<_, u64>::new(), Vec::new());
        for (id, waiter) in &mut self.waiters {
            let Some((key, amount)) = waiter.needs.first() else {
                continue;
            };
            let taken = set_aside.entry(key.clone()).or_default();
            if self
                .leases
                .get(key)
                .is_some_and(|lease| lease.unused(now).saturating_sub(*taken) >= *amount)
            {
                *taken += amount;
                if !std::mem::replace(&mut waiter.is_woken, true) {
                    waiter.deadline = now.mono + SET_ASIDE_FOR;
                    woken.push((*id, Ok(())));
                }
            }
        }
        woken
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use policy::{CounterTable, Snapshot, Timestamp};
    use proto::site as wire;

    use super::*;
    use crate::site::{SiteLimits, allowance_id};

    #[test]
    fn a_step_at_each_deadline_refuses_a_request_that_the_hub_has_not_answered() {
        let at = |mono| Now {
            mono,
            wall: Timestamp(1_000).plus(mono),
        };
        let start = at(Duration::ZERO);
        let limits = SiteLimits {
            policy: Snapshot::default(),
            local: Default::default(),
        };
        let table = Arc::new(CounterTable::for_site());
        let mut leases = SiteLeases::new(table, limits, wire::Terms::default(), Vec::new(), start);
        let needs = [LeaseNeed {
            counter: allowance_id(),
            amount: 1,
        }];
        let [short, long] = [130, 1_010].map(Duration::from_millis);
        leases.wait(1, &needs, long, start);
        leases.wait(2, &needs, short, start);
        assert_eq!(leases.step(true, start, |_| true).wakes, []);

        for (id, deadline) in [(2, short), (1, long)] {
            assert_eq!(leases.next_deadline(), Some(deadline));
            let denial = LeaseDenial {
                left: 0,
                cause: Some(NodeRefusal::SiteOffline),
            };
            let step = leases.step(true, at(deadline), |_| true);
            assert_eq!(step.wakes, [(id, Err(denial))]);
        }
        assert_eq!(leases.next_deadline(), None);
    }
}
