//! All leases of a site and the requests that wait for them, as a state machine without I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterId, CounterTable, LeaseDenial, Timestamp};
use proto::site as wire;

use super::lease::{LeaseKey, SavedLease, SiteLease};
use super::waiters::Waiter;
use super::{SiteLimits, allowance_id};
use crate::time::Now;
use crate::wait_list::{NOBODY, WaitList};

/// Counters wait out a smaller step of the clock.
const CLOCK_STEP: Duration = Duration::from_secs(5);
/// Counters are rewound for this long after a step, because a request may have read the clock before it.
const REWIND_FOR: Duration = Duration::from_secs(60);

/// What the driver has to do.
#[derive(Debug, Default)]
pub struct Step {
    /// `Ok`: the request may try again.
    pub wakes: Vec<(u64, Result<(), LeaseDenial>)>,
    /// A call to the hub, which [`SiteLeases::finish_round`] must answer.
    pub claims: Option<Vec<wire::Claim>>,
    /// True if counters have returned to an earlier window, and lack the fleet's usage of it.
    pub has_rewound: bool,
}

#[derive(Debug)]
pub struct SiteLeases {
    pub(super) table: Arc<CounterTable>,
    pub(super) limits: SiteLimits,
    pub(super) terms: wire::Terms,
    pub(super) leases: BTreeMap<LeaseKey, SiteLease>,
    pub(super) allowance_key: LeaseKey,
    /// The budgets that apply to every request.
    pub(super) common: Vec<Arc<Counter>>,
    /// The leases that requests have used lately.
    pub(super) active: BTreeSet<LeaseKey>,
    /// Others that need a claim.
    pub(super) due: VecDeque<LeaseKey>,
    pub(super) unsaved: BTreeSet<LeaseKey>,
    pub(super) missing: u64,
    pub(super) waiters: BTreeMap<u64, Waiter>,
    /// None of them is empty.
    pub(super) wait_lists: BTreeMap<LeaseKey, WaitList>,
    /// The claims of the running round.
    pub(super) pending: Option<Vec<wire::Claim>>,
    pub(super) finished_rounds: u64,
    pub(super) next_schedule: Duration,
    pub(super) next_sweep: Duration,
    pub(super) next_refresh: Duration,
    /// That of the last response.
    pub(super) hub_time: Option<Timestamp>,
    last_step: Timestamp,
    rewind_until: Duration,
}

impl SiteLeases {
    /// Continues from the saved leases. `table` must have the usage of the site's records already.
    #[must_use]
    pub fn new(
        table: Arc<CounterTable>,
        limits: SiteLimits,
        terms: wire::Terms,
        saved: Vec<(LeaseKey, SavedLease)>,
        now: Now,
    ) -> Self {
        let leases = saved.into_iter().filter_map(|((counter, period), saved)| {
            let mut lease = SiteLease::new(table.counter(&counter.parse().ok()?), period, saved);
            lease.resume(now);
            Some(((Arc::clone(lease.counter.text()), period), lease))
        });
        Self {
            leases: leases.collect(),
            table,
            limits,
            terms,
            allowance_key: (
                allowance_id().to_string().into(),
                allowance_id().epoch(now.wall),
            ),
            common: Vec::new(),
            active: BTreeSet::new(),
            due: VecDeque::new(),
            unsaved: BTreeSet::new(),
            missing: 0,
            waiters: BTreeMap::new(),
            wait_lists: BTreeMap::new(),
            pending: None,
            finished_rounds: 0,
            next_schedule: Duration::ZERO,
            next_sweep: Duration::ZERO,
            next_refresh: Duration::ZERO,
            hub_time: None,
            last_step: now.wall,
            rewind_until: Duration::ZERO,
        }
    }

    pub fn set_limits(&mut self, limits: SiteLimits) {
        self.limits = limits;
        self.next_schedule = Duration::ZERO;
    }

    pub fn set_terms(&mut self, terms: wire::Terms) {
        if self.terms != terms {
            self.terms = terms;
            self.claim_all_again();
        }
    }

    /// Does what is due. `save` writes leases to the disk, or removes them, and returns true on success.
    pub fn step(
        &mut self,
        is_online: bool,
        now: Now,
        save: impl FnOnce(Vec<(LeaseKey, Option<SavedLease>)>) -> bool,
    ) -> Step {
        let before = std::mem::replace(&mut self.last_step, now.wall);
        if before.since(now.wall) > CLOCK_STEP {
            self.begin_rewinding(now);
        }
        let mut has_rewound = false;
        if now.mono >= self.next_schedule || now.wall.since(before) > CLOCK_STEP {
            has_rewound = now.mono < self.rewind_until && self.rewind(now);
            self.schedule(now);
        }
        for counter in self.table.take_changed(usize::MAX) {
            if self
                .leases
                .contains_key(&(Arc::clone(counter.text()), counter.period(now.wall)))
            {
                self.activate(counter.id(), now);
            }
        }
        let mut wakes = self.deny_waiters(is_online, now);
        let mut claims = if is_online && self.pending.is_none() {
            self.begin_round(now)
        } else {
            None
        };
        for key in &self.active {
            let waiting = self.wait_lists.get(key).unwrap_or(&NOBODY);
            if self.leases.get_mut(key).is_some_and(|lease| {
                lease.is_counting(now)
                    && lease.move_mark(waiting, self.terms.allowance_nano_usd, now)
            }) {
                self.unsaved.insert(key.clone());
            }
        }
        if self.unsaved.is_empty() || save(self.unsaved_leases()) {
            self.unsaved.clear();
            self.active.retain(|key| {
                self.leases.get_mut(key).is_some_and(|lease| {
                    lease.admit_up_to(lease.saved.high_water_mark, now);
                    !lease.is_idle(now)
                })
            });
            wakes.extend(self.wake_covered(now));
        } else if claims.take().is_some() {
            self.finish_round(None, now);
        }
        Step {
            wakes,
            claims,
            has_rewound,
        }
    }

    pub(super) fn confirm_time(&mut self, hub_time: Timestamp, now: Now) {
        // Usage that an earlier process has stored with a wrong clock has moved counters ahead too.
        if self.hub_time.replace(hub_time).is_none() {
            self.begin_rewinding(now);
        }
    }

    fn begin_rewinding(&mut self, now: Now) {
        self.rewind_until = now.mono + REWIND_FOR;
        self.next_schedule = Duration::ZERO;
    }

    /// Takes the counters that are ahead back to the present. Returns true if there were any.
    fn rewind(&mut self, now: Now) -> bool {
        let mut counters = self.table.counters();
        counters.retain(|(_, counter)| counter.rewind(now.wall));
        for (_, counter) in &counters {
            let [first, last] =
                [i64::MIN, i64::MAX].map(|period| (Arc::clone(counter.text()), period));
            self.leases
                .range_mut(first..=last)
                .for_each(|(_, lease)| lease.is_resumed = false);
        }
        !counters.is_empty()
    }

    pub(super) fn current(&self, counter: &Counter, now: Now) -> Option<&SiteLease> {
        self.leases
            .get(&(Arc::clone(counter.text()), counter.period(now.wall)))
    }

    /// The part of the site's allowance that this installation has.
    pub(super) fn allowance_share(&self) -> u64 {
        let share = self
            .leases
            .get(&self.allowance_key)
            .map_or(u64::MAX, |lease| lease.share);
        share.min(self.terms.allowance_nano_usd)
    }

    /// The number of leases that `offline_for` needs beyond the most that a site keeps.
    #[must_use]
    pub fn missing_leases(&self) -> u64 {
        self.missing
    }

    /// What the site can still spend offline, as far as the budgets of all its requests go.
    #[must_use]
    pub fn allowance_left(&self, now: Now) -> u64 {
        self.common
            .iter()
            .map(|counter| {
                self.current(counter, now).map_or(0, |lease| {
                    lease.ceiling().saturating_sub(lease.settled(now))
                })
            })
            .min()
            .unwrap_or(0)
            .min(self.terms.allowance_nano_usd)
    }

    /// Returns what to save after the last request. The leases stay with the site for its next start.
    #[must_use]
    pub fn close(mut self, now: Now) -> Vec<(LeaseKey, Option<SavedLease>)> {
        for (key, lease) in self
            .leases
            .iter_mut()
            .filter(|(_, lease)| lease.is_counting(now) && lease.saved.high_water_mark > 0)
        {
            lease.admit_up_to(0, now);
            // Only jobs at providers still hold reservations, and the next process makes these again.
            lease.saved.high_water_mark = lease.settled(now);
            self.unsaved.insert(key.clone());
        }
        self.unsaved_leases()
    }

    fn unsaved_leases(&self) -> Vec<(LeaseKey, Option<SavedLease>)> {
        self.unsaved
            .iter()
            .map(|key| (key.clone(), self.leases.get(key).map(|lease| lease.saved)))
            .collect()
    }

    pub(super) fn activate(&mut self, id: &CounterId, now: Now) -> LeaseKey {
        let counter = self.table.counter(id);
        let key = (Arc::clone(counter.text()), counter.period(now.wall));
        let lease = self
            .leases
            .entry(key.clone())
            .or_insert_with(|| SiteLease::new(counter, key.1, SavedLease::default()));
        self.limits
            .apply(self.limits.budget(id, now).as_ref(), lease, key.1, now);
        lease.used_at = now.mono;
        self.active.insert(key.clone());
        key
    }
}
