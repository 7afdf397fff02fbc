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
}

/// The amount that one request reserves on one limit. Dropping it frees its discount for other requests.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    /// The reserved amount: the most that the request can use, less the part that it need not reserve.
    pub(crate) amount: u64,
    pub(crate) discount: u64,
    /// The amount that the expected cache reads save, in the limit's unit.
    cache_saving: u64,
    /// The counter to which the discount is returned on drop; `None` without a discount.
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

    fn output_of_later_windows(&self, demand: &Demand) -> u64 {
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
    pub(crate) fn hold(&self, demand: &Demand, now: Timestamp) -> Hold {
        let mut hold = Hold::whole(self.worst_case(demand));
        let wanted = self.wanted_discount(demand, hold.amount);
        if wanted == 0 {
            return hold;
        }
        hold.cache_saving = self.cache_saving(demand);
        let (counter, allowed) = (self.counter(), self.own_slack(now));
        let granted = |total: u64| wanted.min(allowed.saturating_sub(total));
        let add = |total| (granted(total) > 0).then(|| total + granted(total));
        if let Ok(before) = counter.discounts.total.fetch_update(Relaxed, Relaxed, add) {
            hold.note_discount(counter, before, granted(before));
        }
        hold
    }

    /// Returns the amount that `demand` would reserve now, without taking a discount from the slack.
    pub(crate) fn preview_hold(&self, demand: &Demand, now: Timestamp) -> u64 {
        let worst = self.worst_case(demand);
        let given = self.seen_counter().discounts.total.load(Relaxed);
        let left = self.own_slack(now).saturating_sub(given);
        let amount = worst - self.wanted_discount(demand, worst).min(left);
        self.amount_if_alone(demand, amount, now)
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

    fn note_discount(&mut self, counter: &Arc<Counter>, total_before: u64, more: u64) {
        let peak = &counter.discounts.peak;
        peak.fetch_max(total_before.saturating_add(more), Relaxed);
        self.counter.get_or_insert_with(|| Arc::clone(counter));
        self.amount -= more;
        self.discount += more;
    }

    /// Returns the amount that was left unreserved because cache reads are expected.
    pub(crate) fn cache_discount(&self) -> u64 {
        self.cache_saving.min(self.discount)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(counter) = &self.counter {
            counter.discounts.total.fetch_sub(self.discount, Relaxed);
        }
    }
}

impl Counter {
    /// Returns the most overshoot that the discounts of all `nodes` can cause on a limit of `amount`. This is
    /// the slack plus any extra discount of a request that ran alone, or 0 until this node has given a
    /// discount.
    #[must_use]
    pub fn discount_bound(&self, amount: u64, nodes: u64) -> u64 {
        let slack = slack(self.id().unit, amount);
        match self.discounts.peak.load(Relaxed) {
            0 => 0,
            peak => slack.saturating_add(peak.saturating_sub(slack / nodes.max(1))),
        }
    }
}

#[cfg(test)]
mod tests;
