//! Runs the rounds of all fair limits of a node, and keeps the demand that other nodes report.
//!
//! One background task owns the balancer: the cluster's core, or a timer on a single node or at a
//! site. Nodes need not agree on anything. Each computes the shares from the reports that it has, and
//! a lost report only makes them less exact.
//!
//! For example, a limit per minute has a round every 600 ms. If a peer stops reporting and is not known to be
//! partitioned, its demand is dropped after 3 s, and the remaining tenants get its share.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::gate::{FairGate, MAX_TENANTS};
use super::rates::{self, Expiry, Window};
use super::round::{Round, TenantState};
use super::slots;
use super::tenant::{Tenant, TenantShare};
use crate::counter::{Counter, CounterId, CounterTable};
use crate::limit::Limit;
use crate::time::Timestamp;
use crate::window::Period;

const ROUNDS_PER_WINDOW: u32 = 100;
const SLOT_INTERVAL: Duration = Duration::from_millis(100);
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between two recomputations of a limit's shares, for each team or key that shares the limit.
/// It bounds the CPU time and traffic when there are many.
const INTERVAL_PER_TENANT: Duration = Duration::from_millis(1);

const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// During a partition, the usage of the other side arrives through the store, this many seconds late.
const STORE_DELAY: f64 = 1.5;

/// Caps `STORE_DELAY` at this fraction of the window, when room is kept free for usage on unreachable nodes
/// that has not arrived yet.
const MAX_UNSEEN: f64 = 0.15;

/// An idle tenant is forgotten after two windows, but not before this many seconds.
const MIN_RETENTION: f64 = 30.0;

/// The demand of one tenant (a team or key) for one limit on one node, per window or in concurrent requests.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TenantDemand {
    pub weight: u32,
    /// The amount of both admitted and refused requests.
    pub demand: f64,
    /// The amount of admitted requests only.
    pub used: f64,
    /// The largest recent reservation.
    pub largest_request: f64,
    /// True if the tenant would use more than it gets.
    pub is_backlogged: bool,
}

/// The demand for one limit on one node. It replaces that node's previous report.
#[derive(Clone, Debug, PartialEq)]
pub struct DemandReport {
    pub counter: Arc<str>,
    /// The demand of at most [`MAX_TENANTS`] tenants. All amounts are finite and not negative.
    pub tenants: Arc<[(Tenant, TenantDemand)]>,
}

/// Divides the fair limits of a counter table, which must have a limit source.
#[derive(Debug)]
pub struct FairBalancer {
    table: Arc<CounterTable>,
    limits: BTreeMap<Arc<str>, LimitBalance>,
}

/// The balancer's state of one fair limit. Times are on the monotonic clock.
#[derive(Debug, Default)]
struct LimitBalance {
    counter: Weak<Counter>,
    tenants: BTreeMap<Tenant, TenantState>,
    /// The fraction of the shares that the provider's quota allows; `None` if it allows all.
    quota_fraction: Option<f64>,
    /// The last report of each peer.
    reports: BTreeMap<u128, PeerReport>,
    last_round: Option<Duration>,
}

#[derive(Debug)]
struct PeerReport {
    tenants: Arc<[(Tenant, TenantDemand)]>,
    expires_at: Duration,
    is_unreachable: bool,
}

impl FairBalancer {
    /// How often to call [`FairBalancer::run_rounds`].
    pub const TICK: Duration = Duration::from_millis(50);

    #[must_use]
    pub fn new(table: Arc<CounterTable>) -> Self {
        Self {
            table,
            limits: BTreeMap::new(),
        }
    }

    /// Keeps a peer's demand report for the next computations of shares, if the limit is fair on this node
    /// too.
    pub fn merge(&mut self, peer: u128, report: DemandReport, now: Timestamp, monotonic: Duration) {
        if !self.limits.contains_key(&report.counter)
            && let Ok(id) = report.counter.parse()
            && let Some(limit) = fair_limit(&self.table, &id, now)
        {
            limit.fair_gate();
            self.adopt_new_counters();
        }
        if let Some(balance) = self.limits.get_mut(&report.counter) {
            let report = PeerReport {
                tenants: report.tenants,
                expires_at: monotonic + REPORT_LIFETIME,
                is_unreachable: false,
            };
            balance.reports.insert(peer, report);
        }
    }

    /// Keeps the reports of peers that are cut off and may still serve. Otherwise each side of a
    /// partition would lend the shares of the other side's tenants.
    pub fn keep_reports(&mut self, is_unreachable: impl Fn(u128) -> bool, monotonic: Duration) {
        for (peer, report) in self
            .limits
            .values_mut()
            .flat_map(|balance| &mut balance.reports)
        {
            report.is_unreachable = is_unreachable(*peer);
            if report.is_unreachable {
                report.expires_at = monotonic + REPORT_LIFETIME;
            }
        }
    }

    /// Runs a round, which recomputes the shares, for each fair limit that is due. Returns the demand reports
    /// for the other nodes.
    ///
    /// `blocked` returns the amount of a limit that looks free but is leased to unreachable nodes.
    pub fn run_rounds(
        &mut self,
        now: Timestamp,
        monotonic: Duration,
        blocked: impl Fn(&Counter) -> u64,
    ) -> Vec<DemandReport> {
        self.table.fair.balanced_at.store(now.0, Relaxed);
        self.adopt_new_counters();
        let mut reports = Vec::new();
        self.limits.retain(|_, balance| {
            let Some(counter) = balance.counter.upgrade() else {
                return false;
            };
            if let Some(elapsed) = balance.begin_round(counter.id(), monotonic)
                && let Some(limit) = fair_limit(&self.table, counter.id(), now)
            {
                balance.measure(&limit, elapsed);
                reports.extend(balance.report(&counter));
                balance.read_quota(&limit, now);
                balance.divide(&limit, blocked(&counter), elapsed, now);
                balance.publish_shares(limit.fair_gate());
            }
            true
        });
        reports
    }

    fn adopt_new_counters(&mut self) {
        while let Some(counter) = self.table.fair.new_counters.pop() {
            if let Some(live) = counter.upgrade() {
                let balance = LimitBalance {
                    counter,
                    ..LimitBalance::default()
                };
                self.limits.insert(Arc::clone(live.text()), balance);
            }
        }
    }
}

fn fair_limit(table: &CounterTable, id: &CounterId, now: Timestamp) -> Option<Limit> {
    table.configured_limit(id, now).filter(|limit| limit.fair)
}

fn window_seconds(limit: &Limit) -> Option<f64> {
    limit.id.period.map(|period| period.longest().as_secs_f64())
}

impl LimitBalance {
    /// Starts the next recomputation of the shares if it is due, and returns the seconds since the last one.
    fn begin_round(&mut self, id: &CounterId, monotonic: Duration) -> Option<f64> {
        let interval = id
            .period
            .map_or(SLOT_INTERVAL, |period| period.longest() / ROUNDS_PER_WINDOW)
            .max(INTERVAL_PER_TENANT * self.tenants.len() as u32)
            .min(LONGEST_INTERVAL);
        let elapsed = self
            .last_round
            .map_or(interval, |last| monotonic.saturating_sub(last));
        if elapsed < interval {
            return None;
        }
        self.last_round = Some(monotonic);
        self.reports
            .retain(|_, report| monotonic < report.expires_at);
        Some(elapsed.as_secs_f64())
    }

    /// Measures the demand of each team or key on this node, and forgets those that have been idle for long.
    fn measure(&mut self, limit: &Limit, elapsed: f64) {
        let window = window_seconds(limit);
        let retention = MIN_RETENTION.max(2.0 * window.unwrap_or(0.0));
        let accounts = limit.fair_gate().accounts.pin();
        for (tenant, account) in &accounts {
            let state = self.tenants.entry(tenant.clone()).or_default();
            state.account.get_or_insert_with(|| Arc::clone(account));
            let sample = state.take_sample(elapsed);
            match window {
                Some(length) => rates::measure(state, &sample, elapsed / length),
                None => slots::measure(state, elapsed),
            }
            // The gate and the tenant's state each hold one reference. Further references belong to running
            // requests.
            if state.idle_for > retention && Arc::strong_count(account) == 2 {
                accounts.remove(tenant);
                self.tenants.remove(tenant);
            }
        }
    }

    fn read_quota(&mut self, limit: &Limit, now: Timestamp) {
        let readings = &limit.fair_gate().quota;
        let fraction = |period: Period| readings.allowed_fraction(period.longest(), now);
        self.quota_fraction = limit.id.period.map(fraction).filter(|it| *it < 1.0);
    }

    fn report(&self, counter: &Counter) -> Option<DemandReport> {
        let tenants: Arc<[_]> = self
            .tenants
            .iter()
            .filter(|(_, state)| state.account.is_some())
            .map(|(tenant, state)| (tenant.clone(), state.local))
            .take(MAX_TENANTS)
            .collect();
        (!tenants.is_empty()).then(|| DemandReport {
            counter: Arc::clone(counter.text()),
            tenants,
        })
    }

    /// Sums each tenant's demand over all nodes, and removes the tenants that no node reports.
    fn sum_demand(&mut self) {
        for state in self.tenants.values_mut() {
            state.fleet = TenantDemand::default();
            state.backlogged_demand = 0.0;
            if state.account.is_some() {
                state.add_node(state.local);
            }
        }
        for (tenant, demand) in self.reports.values().flat_map(|report| &*report.tenants) {
            self.tenants
                .entry(tenant.clone())
                .or_default()
                .add_node(*demand);
        }
        self.tenants.retain(|_, state| state.fleet.weight > 0);
    }

    fn divide(&mut self, limit: &Limit, blocked: u64, elapsed: f64, now: Timestamp) {
        let room = limit.counter().room(limit.bound(now), now);
        if room.is_quota {
            // During a partition this node divides only its own quota, so only its own demand counts.
            self.reports.clear();
        }
        self.sum_demand();
        let mut blocked = blocked.saturating_add(self.unseen_usage(limit));
        let round = Round {
            amount: room.amount.saturating_sub(blocked) as f64,
            free: room.free.saturating_sub(blocked) as f64,
            elapsed,
            nodes: (self.reports.len() + 1) as f64,
        };
        if limit.id.period.is_none() {
            blocked = blocked.saturating_add(self.unseen_slots(&round));
        }
        let mut tenants: Vec<_> = self.tenants.values_mut().collect();
        let floors = if let Some(length) = window_seconds(limit) {
            let expiries = limit
                .counter()
                .expiries(room, now)
                .into_iter()
                .map(|(at, amount)| Expiry {
                    in_seconds: at.since(now).as_secs_f64(),
                    amount: amount as f64,
                })
                .collect();
            let foreign_usage = if self.reports.is_empty() {
                (room.amount - room.free).saturating_sub(limit.counter().own_total(now)) as f64
            } else {
                0.0
            };
            let window = Window {
                length,
                foreign_usage,
                quota_fraction: self.quota_fraction,
                expiries,
            };
            rates::divide(&round, &window, &mut tenants)
        } else {
            slots::divide(&round, limit.queue.is_some(), &mut tenants)
        };
        let gate = limit.fair_gate();
        gate.headroom
            .store(blocked.saturating_add(floors.headroom as u64), Relaxed);
        gate.lending_floor
            .store(blocked.saturating_add(floors.lending_floor as u64), Relaxed);
    }

    /// Estimates what unreachable peers have used and the counter does not show yet.
    fn unseen_usage(&self, limit: &Limit) -> u64 {
        let unreachable = self.reports.values().filter(|report| report.is_unreachable);
        let rate: f64 = unreachable
            .flat_map(|report| &*report.tenants)
            .map(|(_, demand)| demand.used)
            .sum();
        let windows = window_seconds(limit).map_or(0.0, |length| STORE_DELAY / length);
        (rate * windows.min(MAX_UNSEEN)) as u64
    }

    /// Returns the concurrent requests of unreachable peers that the counter has stopped counting. If both
    /// sides of a partition lent that capacity, the limit would be exceeded when the partition heals.
    fn unseen_slots(&self, round: &Round) -> u64 {
        if !self.reports.values().any(|report| report.is_unreachable) {
            return 0;
        }
        let reported: f64 = self.tenants.values().map(|state| state.fleet.used).sum();
        (reported - (round.amount - round.free)).max(0.0) as u64
    }

    fn publish_shares(&self, gate: &FairGate) {
        let shares = self.tenants.iter().map(|(tenant, state)| TenantShare {
            tenant: tenant.clone(),
            weight: state.fleet.weight,
            demand: state.fleet.demand.round() as u64,
            share: state.share.round() as u64,
            used: state.fleet.used.round() as u64,
            is_paced: state.is_paced,
            is_quota_low: self.quota_fraction.is_some(),
        });
        gate.shares.store(Arc::new(shares.collect()));
    }
}
