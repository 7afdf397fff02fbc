//! The requests that wait for a lease at a site, and the decision to wake or refuse them.

use std::collections::btree_map::Entry;
use std::time::Duration;

use policy::{LeaseDenial, LeaseNeed, NodeRefusal};

use super::SiteLeases;
use super::lease::LeaseKey;
use crate::time::Now;
use crate::wait_list::{MAX_WAITERS, SET_ASIDE_FOR};

/// The ID of a request, and how its wait ends.
type Wake = (u64, Result<(), LeaseDenial>);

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
        let needs: Vec<_> = needs
            .iter()
            .map(|need| (self.activate(&need.counter, now), need.amount))
            .collect();
        for (index, (key, amount)) in needs.iter().enumerate() {
            self.wait_lists
                .entry(key.clone())
                .or_default()
                .insert(id, *amount, index == 0);
        }
        // Beyond the bound, the next step refuses it.
        let timeout = if self.waiters.len() < MAX_WAITERS {
            timeout
        } else {
            Duration::ZERO
        };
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
        for (key, _) in self.waiters.remove(&id).map_or(Vec::new(), |it| it.needs) {
            if let Entry::Occupied(mut list) = self.wait_lists.entry(key) {
                list.get_mut().remove(id);
                if list.get().is_empty() {
                    list.remove();
                }
            }
        }
    }

    /// When [`Self::step`] must run next, so that no request waits longer than its timeout.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        self.waiters.values().map(|waiter| waiter.deadline).min()
    }

    /// Ends the waits that the hub has no lease for, or cannot be asked for.
    pub(super) fn deny_waiters(&mut self, is_online: bool, now: Now) -> Vec<Wake> {
        let (mut denied, mut ended) = (Vec::new(), Vec::new());
        for (id, waiter) in &self.waiters {
            let is_late = now.mono >= waiter.deadline;
            if waiter.is_woken || waiter.needs.is_empty() {
                ended.extend(is_late.then_some(*id));
            } else if let Some(result) = self.outcome(waiter, is_late, is_online, now) {
                denied.push((*id, result));
                ended.push(*id);
            }
        }
        ended.into_iter().for_each(|id| self.done(id));
        denied
    }

    /// Returns `None` if the request goes on waiting.
    fn outcome(
        &self,
        waiter: &Waiter,
        is_late: bool,
        is_online: bool,
        now: Now,
    ) -> Option<Result<(), LeaseDenial>> {
        let (key, amount) = waiter.needs.first()?;
        let Some(lease) = self.leases.get(key).filter(|lease| lease.is_counting(now)) else {
            // Its period has ended meanwhile.
            return Some(Ok(()));
        };
        let left = lease.unused(now);
        // Room may have become free between an earlier round and the request's arrival.
        let shortage = lease
            .shortage
            .filter(|_| self.finished_rounds >= waiter.round);
        let cause = match amount.saturating_sub(left) {
            0 => return is_late.then_some(Err(LeaseDenial::UNAVAILABLE)),
            _ if lease.is_local => None,
            missing if shortage.is_some_and(|recallable| recallable < missing) => None,
            _ if shortage.is_some() && is_late => Some(NodeRefusal::LeasedElsewhere),
            _ if is_late || !is_online => Some(NodeRefusal::SiteOffline),
            _ => return None,
        };
        Some(Err(LeaseDenial { left, cause }))
    }

    pub(super) fn wake_covered(&mut self, now: Now) -> Vec<Wake> {
        let mut woken = Vec::new();
        for key in Vec::from_iter(self.wait_lists.keys().cloned()) {
            let Some(lease) = self.leases.get(&key) else {
                continue;
            };
            for id in self.wait_lists[&key].covered_by(lease.unused(now)) {
                let Some(waiter) = self.waiters.get_mut(&id) else {
                    continue;
                };
                (waiter.is_woken, waiter.deadline) = (true, now.mono + SET_ASIDE_FOR);
                for (key, _) in &waiter.needs {
                    self.wait_lists
                        .entry(key.clone())
                        .and_modify(|list| list.set_aside(id));
                }
                woken.push((id, Ok(())));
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
