//! The part of a fair limit that requests touch: an account of atomics for each tenant.
//!
//! A tenant has credit while `taken` is below `allowed`. Requests write the first and rounds the
//! second. Any credit admits a request of any size, so small requests cannot starve large ones.
//!
//! | tenant | with credit | without credit |
//! |---|---|---|
//! | not paced | passes | borrows while more than `lending_floor` is free |
//! | paced | passes while more than `headroom` is free | is refused |
//!
//! Threads that race for the last credit may all pass, and the tenant repays that as debt. No atomic
//! here publishes other memory, so all accesses are relaxed.
//!
//! For example, a tenant with `allowed` 100 and `taken` 90 sends a request of 50. The request passes, and the
//! tenant has no credit until rounds raise `allowed` above 140.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use crossbeam_queue::SegQueue;

use super::provider_quota::QuotaReadings;
use super::rates::PROTECTED_RATE;
use super::tenant::{Caller, Tenant, TenantShare};
use crate::counter::Counter;
use crate::decision::Rejection;
use crate::demand::Demand;
use crate::limit::{Enforcement, Limit};
use crate::scope::Unit;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// The most tenants (teams or keys) that a node tracks for one limit. Further tenants have one share
/// together.
pub const MAX_TENANTS: usize = 4_096;

/// Without a balancer for this long, limits serve requests in the order of their arrival.
const BALANCER_TIMEOUT_MS: u64 = 5_000;

/// The largest amount that one request is charged to a share, so that sums cannot overflow.
const MAX_COST: u64 = 1 << 40;

/// A new team or key may use the limit divided by this number, until the balancer first computes its share.
const FIRST_CREDIT_PARTS: u64 = 16;

const SHORTEST_RETRY: Duration = Duration::from_millis(100);
const UNKNOWN_RETRY: Duration = Duration::from_secs(1);

/// Tells the balancer which counters have fair limits, and tells requests whether the balancer still runs.
#[derive(Debug, Default)]
pub(crate) struct FairRegistry {
    /// Counters with a new gate that the balancer has not adopted yet. Each counter is queued once.
    pub(super) new_counters: SegQueue<Weak<Counter>>,
    /// When the balancer last ran, in milliseconds since 1970.
    pub(super) balanced_at: AtomicU64,
}

/// The state of a fair limit that requests check: an account for each team or key, and the shares that the
/// balancer last computed.
#[derive(Debug, Default)]
pub(crate) struct FairGate {
    pub(super) accounts: papaya::HashMap<Tenant, Arc<Account>>,
    pub(super) headroom: AtomicU64,
    pub(super) lending_floor: AtomicU64,
    pub(super) quota: QuotaReadings,
    /// The shares from the last round, sorted by tenant.
    pub(super) shares: ArcSwap<Vec<TenantShare>>,
}

/// What one tenant (a team or key) has taken of a fair limit on this node, and how much it may take.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// The total amount of admitted requests, or the number of running requests on a `concurrent` limit.
    pub(super) taken: AtomicI64,
    pub(super) allowed: AtomicI64,
    /// The amount of the requests refused since the last round, minus the refused requests that were retried.
    pub(super) refused: AtomicI64,
    /// The largest reservation that was requested since the last round.
    pub(super) largest_request: AtomicU64,
    /// The credit that the tenant can expect to get in one window.
    pub(super) refill: AtomicU64,
    pub(super) weight: AtomicU32,
    pub(super) is_paced: AtomicBool,
}

/// The amount that one request wants to take from its tenant's share.
pub(crate) struct ShareClaim<'a> {
    limit: &'a Limit,
    gate: &'a FairGate,
    tenant: Tenant,
    account: Arc<Account>,
    /// The likely usage, even on a strict limit: shares divide what is used, not what is reserved.
    cost: u64,
}

/// A request's part of its tenant's share. Dropping it returns that part.
#[derive(Debug)]
pub(crate) struct ShareReservation {
    account: Arc<Account>,
    refund: i64,
}

/// What a refused request has added to its tenant's demand.
#[derive(Clone, Debug)]
pub struct UnmetDemand {
    account: Arc<Account>,
    cost: i64,
}

impl UnmetDemand {
    /// Removes the amount from the tenant's demand, because the request is retried and would count twice.
    pub fn retract(self) {
        self.account.refused.fetch_sub(self.cost, Relaxed);
    }
}

impl PartialEq for UnmetDemand {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.account, &other.account) && self.cost == other.cost
    }
}

impl Eq for UnmetDemand {}

impl Limit {
    /// Returns the tenants that have used a fair limit recently, in order.
    #[must_use]
    pub fn shares(&self) -> Vec<TenantShare> {
        if !self.fair {
            return Vec::new();
        }
        let counter = self.seen_counter();
        counter
            .fair_gate
            .get()
            .map_or_else(Vec::new, |gate| gate.shares.load().to_vec())
    }

    /// Returns how many requests of a tenant are running on this node under a fair `concurrent` limit.
    #[must_use]
    pub fn running(&self, tenant: &Tenant) -> u64 {
        let account = self
            .counter()
            .fair_gate
            .get()
            .and_then(|gate| gate.account(tenant));
        account.map_or(0, |account| account.taken.load(Relaxed).unsigned_abs())
    }

    /// Returns the state of this limit's fair shares. The first call creates it and announces it to the
    /// balancer.
    pub(super) fn fair_gate(&self) -> &FairGate {
        let counter = self.counter();
        counter.fair_gate.get_or_init(|| {
            self.table().fair.new_counters.push(Arc::downgrade(counter));
            let gate = Box::<FairGate>::default();
            if self.id.unit != Unit::Concurrent {
                gate.lending_floor.store(self.amount / 2, Relaxed);
            }
            gate
        })
    }
}

impl FairGate {
    fn account(&self, tenant: &Tenant) -> Option<Arc<Account>> {
        self.accounts.pin().get(tenant).cloned()
    }

    /// Adds an account for `tenant`. If there are too many, `tenant` is replaced by the shared overflow
    /// tenant.
    fn open_account(&self, tenant: &mut Tenant, limit: u64) -> Arc<Account> {
        if self.accounts.len() >= MAX_TENANTS {
            *tenant = Tenant::overflow();
        }
        let new_account = || {
            Arc::new(Account {
                allowed: AtomicI64::new(limit.div_ceil(FIRST_CREDIT_PARTS).cast_signed()),
                ..Account::default()
            })
        };
        Arc::clone(
            self.accounts
                .pin()
                .get_or_insert_with(tenant.clone(), new_account),
        )
    }
}

impl<'a> ShareClaim<'a> {
    /// Prepares to charge a request to the share of its team or key, and opens an account for them if needed.
    /// Returns `None` if no share applies to the request.
    pub(crate) fn new(
        limit: &'a Limit,
        caller: Caller<'_>,
        demand: &Demand,
        now: Timestamp,
    ) -> Option<Self> {
        let cost = cost(limit, demand, now)?;
        let gate = limit.fair_gate();
        let mut tenant = Tenant::of(caller.key, limit.id.scope);
        let account = gate
            .account(&tenant)
            .unwrap_or_else(|| gate.open_account(&mut tenant, limit.amount_at(now)));
        account
            .weight
            .store(tenant.weight(caller.snapshot), Relaxed);
        let size = match limit.enforcement {
            Enforcement::Eventual => limit.likely(demand),
            Enforcement::Strict => limit.worst_case(demand),
        };
        account.largest_request.fetch_max(size, Relaxed);
        Some(Self {
            limit,
            gate,
            tenant,
            account,
            cost,
        })
    }

    /// Like `new`, but records nothing. Returns `None` for a tenant without an account.
    pub(crate) fn preview(
        limit: &'a Limit,
        key: &VirtualKey,
        demand: &Demand,
        now: Timestamp,
    ) -> Option<Self> {
        let cost = cost(limit, demand, now)?;
        let gate: &FairGate = limit.counter().fair_gate.get()?;
        let tenant = Tenant::of(key, limit.id.scope);
        let account = gate.account(&tenant)?;
        Some(Self {
            limit,
            gate,
            tenant,
            account,
            cost,
        })
    }

    /// Returns true if the tenant's share refuses the request.
    pub(crate) fn exceeds_share(&self, now: Timestamp) -> bool {
        let is_down_to = |floor: &AtomicU64| {
            let floor = floor.load(Relaxed);
            floor > 0 && self.limit.counter().room(self.limit.bound(now), now).free <= floor
        };
        let is_refused = if self.account.is_paced.load(Relaxed) {
            self.credit() <= 0 || is_down_to(&self.gate.headroom)
        } else {
            self.credit() <= 0 && is_down_to(&self.gate.lending_floor)
        };
        is_refused
            && self
                .limit
                .table()
                .fair
                .balanced_at
                .load(Relaxed)
                .abs_diff(now.0)
                < BALANCER_TIMEOUT_MS
    }

    /// Charges the request to the tenant.
    pub(crate) fn reserve(self) -> ShareReservation {
        let refund = self.cost.cast_signed();
        self.account.taken.fetch_add(refund, Relaxed);
        ShareReservation {
            account: self.account,
            refund,
        }
    }

    /// Counts the request as unmet demand, unless it is likely to get a lease and come back.
    pub(crate) fn record_refusal(self, rejection: &mut Rejection) {
        if rejection.shortfall.is_none() || rejection.remaining < rejection.requested {
            let cost = self.cost.cast_signed();
            self.account.refused.fetch_add(cost, Relaxed);
            rejection.unmet_demand = Some(UnmetDemand {
                account: self.account,
                cost,
            });
        }
    }

    /// Returns the share and usage of the team or key as the balancer last computed them, or an estimate if
    /// it has not done so yet.
    pub(crate) fn share(&self, now: Timestamp) -> TenantShare {
        let shares = self.gate.shares.load();
        if let Ok(index) = shares.binary_search_by(|share| share.tenant.cmp(&self.tenant)) {
            return shares[index].clone();
        }
        let used = self.account.taken.load(Relaxed).unsigned_abs();
        TenantShare {
            tenant: self.tenant.clone(),
            weight: self.account.weight.load(Relaxed),
            demand: used.saturating_add(self.cost),
            share: self.limit.amount_at(now) / (shares.len() as u64 + 1),
            used,
            is_paced: false,
            is_quota_low: false,
        }
    }

    /// Returns the time until the tenant has credit again.
    pub(crate) fn retry_after(&self, now: Timestamp) -> Duration {
        // The wait can be computed only for a paced tenant, which is throttled to its share. Any other tenant
        // gets new credit when the balancer next runs.
        let is_paced = self.account.is_paced.load(Relaxed);
        let refill = self.account.refill.load(Relaxed);
        let Some(period) = self.limit.id.period.filter(|_| refill > 0 && is_paced) else {
            return UNKNOWN_RETRY;
        };
        let debt = self.credit().min(0).unsigned_abs() + 1;
        // After a burst, token buckets are not refilled until the window has spare capacity again.
        let room = self.limit.counter().room(self.limit.bound(now), now);
        let missing = self
            .gate
            .lending_floor
            .load(Relaxed)
            .saturating_sub(room.free);
        let pause = missing as f64 / (room.amount.max(1) as f64 * PROTECTED_RATE);
        let windows = (pause + debt as f64 / refill as f64).min(1.0);
        period.longest().mul_f64(windows).max(SHORTEST_RETRY)
    }

    fn credit(&self) -> i64 {
        self.account
            .allowed
            .load(Relaxed)
            .wrapping_sub(self.account.taken.load(Relaxed))
    }
}

/// Returns the amount to charge to a share. Returns `None` if the limit is not fair, does not apply, or is
/// strict and too small to ever admit the request.
fn cost(limit: &Limit, demand: &Demand, now: Timestamp) -> Option<u64> {
    if !limit.fair {
        return None;
    }
    let requested = limit.worst_case(demand);
    let amount = limit.amount_at(now);
    if requested == 0 || (requested > amount && limit.enforcement == Enforcement::Strict) {
        return None;
    }
    Some(limit.likely(demand).min(amount).min(MAX_COST))
}

impl ShareReservation {
    /// Refunds the request's estimated usage to the tenant.
    pub(crate) fn release(&mut self) {
        self.account
            .taken
            .fetch_sub(std::mem::take(&mut self.refund), Relaxed);
    }

    /// Replaces the usage that is charged to the tenant by a better estimate.
    pub(crate) fn correct(&mut self, estimate: u64) {
        let estimate = estimate.min(MAX_COST).cast_signed();
        let before = std::mem::replace(&mut self.refund, estimate);
        self.account.taken.fetch_add(estimate - before, Relaxed);
    }

    /// Replaces the estimate by the real usage.
    pub(crate) fn settle(mut self, used: u64) {
        self.refund -= used.min(MAX_COST).cast_signed();
    }
}

impl Drop for ShareReservation {
    fn drop(&mut self) {
        self.release();
    }
}
