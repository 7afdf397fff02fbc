//! What a request reserves on a limit: its worst case, less a bounded discount.
//!
//! The *worst case* is the uncached prompt and the whole output bound. The *likely* use has the expected
//! cache reads and the predicted output. Reserving the worst case would refuse coding agents, which use
//! a twentieth of it, and reserving the likely use would let a burst of long responses exceed any limit.
//! So a request gets the difference as a *discount*, but the discounts of all running requests total at
//! most the *slack* of the limit. The slack is therefore the most by which the limit can be exceeded.
//!
//! For example, a budget of $20 has a slack of $2. Of requests that may cost $2 and probably cost $0.50,
//! the first reserves $0.50, the second $1.50 and all others $2, so at most 11 run at once.
//!
//! A prefix that the provider is known to have cached is *trusted*: its saving needs no slack. If the cache is
//! lost after all, the limit is exceeded by that saving. On a budget, the savings therefore total at most its
//! amount. A limit on tokens needs no such cap, because its excess soon leaves the window.
//!
//! The worst case of the last requests does not fit into what a limit has left. So that the limit is
//! usable to its end, a request that runs alone gets whatever discount it needs, down to its likely use.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::counter::Counter;
use crate::demand::Demand;
use crate::limit::{Enforcement, Limit};
use crate::scope::Unit;
use crate::time::Timestamp;

/// An eventual budget may be exceeded by its amount divided by this number. That margin is its slack.
const BUDGET_PARTS: u64 = 10;

/// An eventual token limit may be exceeded by its amount divided by this number. This slack is larger than a
/// budget's, because excess tokens soon leave the window.
const TOKEN_LIMIT_PARTS: u64 = 4;

/// The assumed speed of a model. Output that it cannot write within one window counts in later ones.
const OUTPUT_TOKENS_PER_SECOND: u64 = 100;

/// Sums the discounts on one counter: the parts of their worst-case usage that this node's running requests
/// have not reserved.
#[derive(Debug, Default)]
pub(crate) struct Discounts {
    total: AtomicU64,
    peak: AtomicU64,
    /// The savings of known prefixes, which are not part of `total`.
    trusted: AtomicU64,
    trusted_peak: AtomicU64,
}

/// The amount that one request reserves on one limit. Dropping it frees its discount for other requests.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    /// The reserved amount: the most that the request can use, less the part that it need not reserve.
    pub(crate) amount: u64,
    pub(crate) discount: u64,
    /// The amount that is not reserved because the provider has a prefix of the prompt cached.
    trusted: u64,
    /// The amount that the output may use, if that is less than the request's `max_tokens` allows.
    pub(crate) allowance: Option<u64>,
    /// True if no other request had a reservation, so that this one keeps its `max_tokens`.
    pub(crate) is_alone: bool,
    /// The amount that the expected cache reads save, in the limit's unit.
    cache_saving: u64,
    /// The counter to which the discount is returned on drop; `None` without a discount or a
    /// trusted saving.
    counter: Option<Arc<Counter>>,
}

impl Limit {
    /// The most that `demand` can use of this limit; 0 = the limit does not apply.
    pub(crate) fn worst_case(&self, demand: &Demand) -> u64 {
        match (self.id.unit, self.enforcement) {
            (Unit::Concurrent, _) if demand.is_part => 0,
            (Unit::Requests | Unit::Concurrent, _) => demand.requests,
            (Unit::Tokens, Enforcement::Strict) => demand.strict_tokens[self.count],
            (Unit::Usd, Enforcement::Strict) => demand.strict_cost.0,
            (Unit::Tokens, Enforcement::Eventual) => demand.worst_tokens[self.count]
                .saturating_sub(self.output_of_later_windows(demand))
                .max(demand.tokens[self.count]),
            (Unit::Usd, Enforcement::Eventual) => demand.worst_cost.max(demand.cost).0,
        }
    }

    pub(super) fn output_of_later_windows(&self, demand: &Demand) -> u64 {
        let seconds = self.id.period.map_or(0, |it| it.longest().as_secs());
        let in_window = seconds
            .max(1)
            .saturating_mul(OUTPUT_TOKENS_PER_SECOND)
            .saturating_mul(demand.choices);
        let later = demand.worst_output.saturating_sub(in_window);
        later.saturating_mul(demand.quota.output_weight(self.count))
    }

    /// What `demand` is expected to use of this limit.
    pub(crate) fn likely(&self, demand: &Demand) -> u64 {
        let uncached = match self.id.unit {
            Unit::Tokens => demand.tokens[self.count],
            Unit::Usd => demand.cost.0,
            Unit::Requests | Unit::Concurrent => return self.worst_case(demand),
        };
        // A reservation of 0 would pass even a limit that is used up.
        uncached - self.cache_saving(demand).min(uncached.saturating_sub(1))
    }

    fn cache_saving(&self, demand: &Demand) -> u64 {
        match self.id.unit {
            _ if demand.cached.0 == 0 => 0,
            Unit::Tokens if demand.quota.exempts_cache_reads(self.count) => demand.cached.0,
            Unit::Usd => demand.cached.0.saturating_mul(demand.cache_saving.0) / 1_000_000,
            _ => 0,
        }
    }

    /// Returns the part of `worst` that the known prefix of `demand` saves, down to the likely use.
    fn known_saving(&self, demand: &Demand, worst: u64) -> u64 {
        let prefix = demand.known_prefix;
        let saving = match self.id.unit {
            _ if prefix.tokens.0 == 0 => return 0,
            Unit::Tokens if demand.quota.exempts_cache_reads(self.count) => prefix.tokens.0,
            Unit::Usd => prefix.saving.0,
            _ => 0,
        };
        saving.min(self.wanted_discount(demand, worst))
    }

    /// The smallest reservation with which `demand` is admitted. A request that is larger than a
    /// whole eventual limit is admitted while that limit is unused.
    pub(crate) fn least(&self, demand: &Demand, now: Timestamp) -> u64 {
        let worst = self.worst_case(demand);
        match self.enforcement {
            Enforcement::Strict => worst,
            Enforcement::Eventual => self.likely(demand).min(self.ceiling(now)).max(1).min(worst),
        }
    }

    /// Computes the amount to reserve for `demand`. It is less than the worst case as long as this node's
    /// part of the slack lasts, which is the margin by which the limit may be exceeded.
    pub(crate) fn hold(&self, demand: &Demand, allowance: Option<u64>, now: Timestamp) -> Hold {
        let mut hold = Hold::whole(self.worst_case_within(demand, allowance));
        hold.allowance = allowance;
        let wanted = self.wanted_discount(demand, hold.amount);
        if wanted == 0 {
            return hold;
        }
        hold.cache_saving = self.cache_saving(demand);
        let counter = self.counter();
        let discounts = &counter.discounts;
        let saving = self.known_saving(demand, hold.amount);
        if let Some((before, granted)) = take(&discounts.trusted, saving, || self.own_trust(now)) {
            discounts.trusted_peak.fetch_max(before + granted, Relaxed);
            hold.counter = Some(Arc::clone(counter));
            hold.amount -= granted;
            hold.trusted = granted;
        }
        let wanted = wanted - hold.trusted;
        if let Some((before, granted)) = take(&discounts.total, wanted, || self.own_slack(now)) {
            hold.note_discount(counter, before, granted);
        }
        hold
    }

    /// Returns the amount that `demand` would reserve now, without taking a discount from the slack.
    pub(crate) fn preview_hold(&self, demand: &Demand, now: Timestamp) -> u64 {
        let worst = self.worst_case_within(demand, self.output_allowance(demand, || None, now));
        let counter = self.seen_counter();
        let left = |most: u64, given: &AtomicU64| most.saturating_sub(given.load(Relaxed));
        let trust = left(self.own_trust(now), &counter.discounts.trusted);
        let worst = worst - self.known_saving(demand, worst).min(trust);
        let slack = left(self.own_slack(now), &counter.discounts.total);
        let amount = worst - self.wanted_discount(demand, worst).min(slack);
        self.amount_if_alone(demand, amount, now)
    }

    /// Returns the amount that an attempt with `demand` needs, for a request that was admitted with `hold`.
    /// Another model has another cache, so a failover loses the saving of a known prefix.
    pub(crate) fn needed_for_attempt(&self, demand: &Demand, hold: &Hold) -> u64 {
        let worst = self.worst_case_within(demand, hold.allowance);
        let trusted = self.known_saving(demand, worst).min(hold.trusted);
        (worst - trusted).saturating_sub(hold.discount)
    }

    /// Returns `amount` if another request has a reservation. Otherwise lowers it to what the limit has left,
    /// but not below the smallest reservation with which `demand` is admitted.
    pub(crate) fn amount_if_alone(&self, demand: &Demand, amount: u64, now: Timestamp) -> u64 {
        let counter = self.seen_counter();
        let level = counter.level(now);
        if level.reserved > 0 {
            return amount;
        }
        let left = self.left(&counter, &level, now);
        amount.min(left.max(self.least(demand, now)))
    }

    fn wanted_discount(&self, demand: &Demand, worst: u64) -> u64 {
        match self.enforcement {
            Enforcement::Eventual => worst.saturating_sub(self.likely(demand).max(1)),
            Enforcement::Strict => 0,
        }
    }

    /// Returns this node's part of the margin by which the limit may be exceeded. All nodes have equal parts,
    /// so they need no messages to use it.
    fn own_slack(&self, now: Timestamp) -> u64 {
        slack(self.id.unit, self.amount_at(now)) / self.table().nodes()
    }

    /// Returns the most that the known prefixes of this node's running requests may save together.
    fn own_trust(&self, now: Timestamp) -> u64 {
        match self.id.unit {
            Unit::Usd => self.amount_at(now) / self.table().nodes(),
            _ => u64::MAX,
        }
    }
}

/// Adds as much of `wanted` to `total` as keeps it within `most`. Returns the earlier total and the added
/// amount; `None` if nothing was added.
fn take(total: &AtomicU64, wanted: u64, most: impl FnOnce() -> u64) -> Option<(u64, u64)> {
    let most = (wanted > 0).then(most)?;
    let granted = |total: u64| wanted.min(most.saturating_sub(total));
    let add = |total| (granted(total) > 0).then(|| total + granted(total));
    let before = total.fetch_update(Relaxed, Relaxed, add).ok()?;
    Some((before, granted(before)))
}

fn slack(unit: Unit, amount: u64) -> u64 {
    match unit {
        Unit::Usd => amount / BUDGET_PARTS,
        Unit::Tokens => amount / TOKEN_LIMIT_PARTS,
        Unit::Requests | Unit::Concurrent => 0,
    }
}

impl Hold {
    /// Creates a hold that reserves the full `amount`, and so uses none of the limit's slack.
    pub(crate) fn whole(amount: u64) -> Self {
        Self {
            amount,
            discount: 0,
            trusted: 0,
            allowance: None,
            is_alone: false,
            cache_saving: 0,
            counter: None,
        }
    }

    /// Lowers the reserved amount to `amount`. The difference counts as a discount (worst-case usage that is
    /// not reserved), even if the limit's slack is used up.
    pub(crate) fn lower_to(&mut self, amount: u64, counter: &Arc<Counter>) {
        let more = self.amount.saturating_sub(amount);
        if more > 0 {
            let before = counter.discounts.total.fetch_add(more, Relaxed);
            self.note_discount(counter, before, more);
        }
    }

    /// Lets a request that runs alone keep its `max_tokens`. It may then use `beyond` more than its
    /// allowance, which the limit's maximum overshoot must show.
    pub(crate) fn keep_max_tokens(&mut self, beyond: u64, counter: &Counter) {
        self.is_alone = true;
        let Discounts { total, peak, .. } = &counter.discounts;
        peak.fetch_max(total.load(Relaxed).saturating_add(beyond), Relaxed);
    }

    fn note_discount(&mut self, counter: &Arc<Counter>, total_before: u64, more: u64) {
        let peak = &counter.discounts.peak;
        peak.fetch_max(total_before.saturating_add(more), Relaxed);
        self.counter.get_or_insert_with(|| Arc::clone(counter));
        self.amount -= more;
        self.discount += more;
    }

    /// Returns the amount that was left unreserved because cache reads are expected.
    pub(crate) fn cache_discount(&self) -> u64 {
        self.cache_saving.min(self.discount + self.trusted)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(counter) = &self.counter {
            counter.discounts.total.fetch_sub(self.discount, Relaxed);
            if self.trusted > 0 {
                counter.discounts.trusted.fetch_sub(self.trusted, Relaxed);
            }
        }
    }
}

impl Counter {
    /// Returns the most overshoot that the discounts of all `nodes` can cause on a limit of `amount`. This is
    /// the slack plus any extra discount of a request that ran alone, or 0 until this node has given a
    /// discount. The savings of known prefixes are added, because a provider can lose its cache.
    #[must_use]
    pub fn discount_bound(&self, amount: u64, nodes: u64) -> u64 {
        let slack = slack(self.id().unit, amount);
        let discounts = match self.discounts.peak.load(Relaxed) {
            0 => 0,
            peak => slack.saturating_add(peak.saturating_sub(slack / nodes.max(1))),
        };
        let trusted = self.discounts.trusted_peak.load(Relaxed);
        discounts.saturating_add(trusted.saturating_mul(nodes.max(1)))
    }
}

#[cfg(test)]
mod tests;
