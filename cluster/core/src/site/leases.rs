//! All leases of a site and the requests that wait for them, as a state machine without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use policy::{
    Cell, CounterId, CounterTable, Enforcement, LeaseDenial, LeaseNeed, Limit, NodeRefusal,
    ScopeKind, Snapshot, Timestamp, Unit,
};
use proto::site as wire;

use super::lease::{LeaseKey, SavedLease, SiteLease, Waiting};
use super::{ALLOWANCE_LIMIT, allowance_id};
use crate::time::Now;

/// Most claims in one call.
pub const CLAIMS_MAX: usize = 200;
/// Most periods of one budget that are leased in advance, and most such leases in total.
const PERIODS_MAX: i64 = 200;
const LEASES_MAX: usize = 20_000;
/// How often periods are added and removed, and how often idle leases are checked.
const PLAN_EVERY: Duration = Duration::from_secs(10);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How long an amount stays set aside for a request that was woken and does not report back.
const SET_ASIDE_FOR: Duration = Duration::from_millis(500);

/// The limits in effect at a site.
#[derive(Clone, Debug)]
pub struct SiteLimits {
    pub policy: Snapshot,
    /// The entities of its own file, whose limits the hub does not know.
    pub local: BTreeSet<(ScopeKind, Arc<str>)>,
}

/// What the driver has to do.
#[derive(Debug, Default)]
pub struct Step {
    /// `Ok`: the request may try again.
    pub wakes: Vec<(u64, Result<(), LeaseDenial>)>,
    /// A call to the hub, which [`SiteLeases::finish_round`] must answer. Even an empty one renews
    /// the allowance.
    pub claims: Option<Vec<wire::Claim>>,
}

#[derive(Debug)]
struct Waiter {
    /// It waits for the first.
    needs: Vec<(LeaseKey, u64)>,
    deadline: Duration,
    /// The first round that begins after its arrival.
    round: u64,
    is_woken: bool,
}

#[derive(Debug)]
pub struct SiteLeases {
    table: Arc<CounterTable>,
    limits: SiteLimits,
    terms: wire::Terms,
    leases: BTreeMap<LeaseKey, SiteLease>,
    /// Those that requests have used lately.
    active: BTreeSet<LeaseKey>,
    unsaved: BTreeSet<LeaseKey>,
    waiters: BTreeMap<u64, Waiter>,
    /// The claims of the running round.
    pending: Option<Vec<wire::Claim>>,
    finished_rounds: u64,
    next_plan: Duration,
    next_sweep: Duration,
}

fn is_leased(limit: &Limit) -> bool {
    limit.id.unit == Unit::Usd && limit.enforcement == Enforcement::Strict && !limit.shadow
}

impl SiteLimits {
    fn budgets(&self) -> Vec<CounterId> {
        let keys: Vec<_> = self.policy.keys().collect();
        let scopes = self
            .policy
            .base_scopes()
            .chain(keys.iter().flat_map(|key| key.scopes()));
        scopes
            .flat_map(|scope| &scope.limits)
            .filter(|limit| is_leased(limit))
            .map(|limit| limit.id.clone())
            .collect()
    }

    fn apply(&self, lease: &mut SiteLease, period: i64, now: Now) {
        let id = lease.counter.id();
        let start = id
            .period
            .map_or(now.wall, |it| it.start(period).max(now.wall));
        let limit = self
            .policy
            .limit(id, now.wall)
            .filter(is_leased)
            .map(|it| it.amount_at(start));
        lease.is_local = self.local.contains(&(id.scope, Arc::clone(&id.entity)));
        lease.is_stale |= std::mem::replace(&mut lease.limit, limit) != limit;
    }

    /// Returns true if a limit applies to every request of the site.
    fn applies_to_all(&self, id: &CounterId) -> bool {
        match id.scope {
            ScopeKind::Customer => self
                .policy
                .teams()
                .all(|team| team.customer.as_ref() == Some(&id.entity)),
            ScopeKind::Team => self.policy.teams().count() == 1,
            scope => scope == ScopeKind::Global,
        }
    }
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
        let (mut leases, mut unsaved) = (BTreeMap::new(), BTreeSet::new());
        for (key, saved) in saved {
            let Ok(id) = key.0.parse() else { continue };
            let mut lease = SiteLease::new(table.counter(&id), key.1, saved);
            if saved.high_water_mark > 0 {
                let amount = saved
                    .high_water_mark
                    .saturating_sub(lease.settled(now))
                    .max(saved.unrecorded);
                table.restore(&[Cell {
                    counter: key.0.to_string(),
                    epoch: key.1,
                    amount,
                    expires_at: Timestamp::NEVER,
                }]);
                lease.saved.unrecorded = amount;
                unsaved.insert(key.clone());
            }
            leases.insert(key, lease);
        }
        Self {
            table,
            limits,
            terms,
            leases,
            unsaved,
            active: BTreeSet::new(),
            waiters: BTreeMap::new(),
            pending: None,
            finished_rounds: 0,
            next_plan: Duration::ZERO,
            next_sweep: Duration::ZERO,
        }
    }

    pub fn set_limits(&mut self, limits: SiteLimits) {
        (self.limits, self.next_plan) = (limits, Duration::ZERO);
    }

    pub fn set_terms(&mut self, terms: wire::Terms) {
        if self.terms != terms {
            self.terms = terms;
            self.claim_all_again();
        }
    }

    /// The store may have lost claims, or the shares of the sites have changed.
    pub fn claim_all_again(&mut self) {
        self.leases
            .values_mut()
            .for_each(|lease| lease.is_stale = true);
        self.next_plan = Duration::ZERO;
    }

    /// Another holder lacks a lease of this budget.
    pub fn recall(&mut self, counter: &str, now: Now) {
        let Ok(id) = counter.parse::<CounterId>() else {
            return;
        };
        if let Some(lease) = self.leases.get_mut(&(counter.into(), id.epoch(now.wall))) {
            lease.recall(now);
            self.next_sweep = Duration::ZERO;
        }
    }

    /// A request waits for the first of these leases; answered in [`Step::wakes`].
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

    /// Does what is due. `save` writes leases to the disk, or removes them, and returns true on success.
    pub fn step(
        &mut self,
        is_online: bool,
        now: Now,
        save: impl FnOnce(Vec<(LeaseKey, Option<SavedLease>)>) -> bool,
    ) -> Step {
        if now.mono >= self.next_plan {
            self.plan(now);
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
        let waiting = self.waiting();
        let mut claims = if is_online && self.pending.is_none() {
            self.begin_round(&waiting, now)
        } else {
            None
        };
        for key in &self.active {
            let waiting = waiting.get(key).copied().unwrap_or_default();
            if self.leases.get_mut(key).is_some_and(|it| {
                it.is_current(now) && it.move_mark(waiting, self.terms.allowance_nano_usd, now)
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
        Step { wakes, claims }
    }

    /// Applies the response to [`Step::claims`]; `None` if the call has failed.
    pub fn finish_round(&mut self, grants: Option<Vec<wire::Grant>>, now: Now) {
        let (allowance, mut grants) = (allowance_id().to_string(), grants.map(Vec::into_iter));
        for claim in self.pending.take().into_iter().flatten() {
            let grant = grants
                .as_mut()
                .and_then(|grants| match claim.counter == allowance {
                    true => Some(wire::Grant {
                        amount: claim.wanted.max(claim.needed),
                        limit: ALLOWANCE_LIMIT,
                        share: u64::MAX,
                        ..wire::Grant::default()
                    }),
                    false => grants.next(),
                });
            let key = (claim.counter.as_str().into(), claim.period);
            match (self.leases.get_mut(&key), grant) {
                (Some(lease), Some(grant)) => {
                    lease.accept(&claim, &grant, now);
                    self.unsaved.insert(key);
                }
                (Some(lease), None) => lease.is_stale = true,
                (None, _) => {}
            }
        }
        self.finished_rounds += u64::from(grants.is_some());
    }

    /// What the site can still spend offline, as far as the budgets of all its requests go.
    #[must_use]
    pub fn allowance_left(&self, now: Now) -> u64 {
        let common = self.leases.values().filter(|it| {
            self.limits.applies_to_all(it.counter.id()) && it.limit.is_some() && it.is_current(now)
        });
        common
            .map(|it| it.ceiling().saturating_sub(it.settled(now)))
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
            .filter(|(_, it)| it.is_current(now) && it.saved.high_water_mark > 0)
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
            .map(|key| (key.clone(), self.leases.get(key).map(|it| it.saved)))
            .collect()
    }

    fn activate(&mut self, id: &CounterId, now: Now) -> LeaseKey {
        let counter = self.table.counter(id);
        let key = (Arc::clone(counter.text()), counter.period(now.wall));
        let lease = self
            .leases
            .entry(key.clone())
            .or_insert_with(|| SiteLease::new(counter, key.1, SavedLease::default()));
        self.limits.apply(lease, key.1, now);
        lease.used_at = now.mono;
        self.active.insert(key.clone());
        key
    }

    /// Removes the leases of past periods, and adds those up to the end of `offline_for`, nearest first.
    fn plan(&mut self, now: Now) {
        (self.next_plan, self.next_sweep) = (now.mono + PLAN_EVERY, now.mono);
        let mut budgets = self.limits.budgets();
        // End users are known only by their requests.
        let of_users = self.leases.values().filter(|it| {
            it.counter.id().scope == ScopeKind::User && it.limit.is_some() && it.total(now) > 0
        });
        budgets.extend(of_users.map(|it| it.counter.id().clone()));
        let horizon = now
            .wall
            .plus(Duration::from_millis(self.terms.offline_for_ms));
        for ahead in 0..PERIODS_MAX {
            budgets.retain(|id| id.epoch(now.wall) + ahead <= id.epoch(horizon));
            for id in &budgets {
                if self.leases.len() < LEASES_MAX {
                    let (counter, period) = (self.table.counter(id), id.epoch(now.wall) + ahead);
                    self.leases
                        .entry((Arc::clone(counter.text()), period))
                        .or_insert_with(|| SiteLease::new(counter, period, SavedLease::default()));
                }
            }
        }
        self.leases.retain(|key, lease| {
            self.limits.apply(lease, key.1, now);
            let is_returned = lease.limit.is_none()
                && !lease.is_stale
                && self.pending.is_none()
                && lease.saved.unrecorded == 0;
            let is_kept = !is_returned && key.1 >= lease.counter.period(now.wall);
            self.unsaved.extend((!is_kept).then(|| key.clone()));
            is_kept
        });
    }

    fn waiting(&self) -> BTreeMap<LeaseKey, Waiting> {
        let mut all = BTreeMap::<_, Waiting>::new();
        for waiter in self.waiters.values() {
            for (key, amount) in &waiter.needs {
                let waiting = all.entry(key.clone()).or_default();
                waiting.total = waiting.total.saturating_add(*amount);
                waiting.least = waiting
                    .least
                    .into_iter()
                    .chain((!waiter.is_woken).then_some(*amount))
                    .min();
            }
        }
        all
    }

    fn begin_round(
        &mut self,
        waiting: &BTreeMap<LeaseKey, Waiting>,
        now: Now,
    ) -> Option<Vec<wire::Claim>> {
        let is_sweep = now.mono >= self.next_sweep;
        let others = self
            .leases
            .keys()
            .take_while(|_| is_sweep)
            .filter(|key| !self.active.contains(*key));
        let not_awaited = self
            .active
            .iter()
            .chain(others)
            .filter(|key| !waiting.contains_key(*key));
        let keys: Vec<_> = waiting.keys().chain(not_awaited).cloned().collect();
        let allowance = self.terms.allowance_nano_usd;
        let claims = keys.into_iter().filter_map(|key| {
            let waiting = waiting.get(&key).copied().unwrap_or_default();
            let lease = self.leases.get_mut(&key).filter(|it| {
                key.1 >= it.counter.period(now.wall) && it.needs_claim(waiting, allowance, now)
            })?;
            self.unsaved.insert(key);
            Some(lease.claim(waiting, allowance, now))
        });
        let claims: Vec<_> = claims.take(CLAIMS_MAX).collect();
        if is_sweep && claims.len() < CLAIMS_MAX {
            self.next_sweep = now.mono + SWEEP_EVERY;
        }
        self.pending = (!claims.is_empty()).then_some(claims);
        let (claims, own) = (self.pending.as_ref()?, allowance_id().to_string());
        Some(
            claims
                .iter()
                .filter(|claim| claim.counter != own)
                .cloned()
                .collect(),
        )
    }

    /// Refuses the requests that the hub has no lease for, or cannot be asked for.
    fn deny_waiters(&mut self, is_online: bool, now: Now) -> Vec<(u64, Result<(), LeaseDenial>)> {
        let mut denied = Vec::new();
        self.waiters.retain(|id, waiter| {
            let is_late = now.mono >= waiter.deadline;
            let Some((key, amount)) = waiter.needs.first().filter(|_| !waiter.is_woken) else {
                return !is_late;
            };
            let Some(lease) = self.leases.get(key).filter(|it| it.is_current(now)) else {
                // Its period has ended meanwhile.
                denied.push((*id, Ok(())));
                return false;
            };
            let left = lease.unused(now);
            let cause = match amount.saturating_sub(left) {
                0 if is_late => {
                    denied.push((*id, Err(LeaseDenial::UNAVAILABLE)));
                    return false;
                }
                0 => return true,
                missing
                    if lease.is_local
                        || lease.shortage.is_some() && self.finished_rounds >= waiter.round =>
                {
                    (Some(missing) <= lease.shortage).then_some(NodeRefusal::LeasedElsewhere)
                }
                _ if is_late || !is_online => Some(NodeRefusal::SiteOffline),
                _ => return true,
            };
            denied.push((*id, Err(LeaseDenial { left, cause })));
            false
        });
        denied
    }

    fn wake_covered(&mut self, now: Now) -> Vec<(u64, Result<(), LeaseDenial>)> {
        let (mut set_aside, mut woken) = (BTreeMap::<_, u64>::new(), Vec::new());
        for (id, waiter) in &mut self.waiters {
            let Some((key, amount)) = waiter.needs.first() else {
                continue;
            };
            let taken = set_aside.entry(key.clone()).or_default();
            if self
                .leases
                .get(key)
                .is_some_and(|it| it.unused(now).saturating_sub(*taken) >= *amount)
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
