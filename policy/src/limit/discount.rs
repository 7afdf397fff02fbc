//! Discounts for cached prompts on eventual limits of tokens.
//!
//! Cache reads do not count in most limits, but only the provider knows whether it has a prompt cached.
//! So a request reserves its prompt less the part that is expected to be cached, until the provider
//! reports the real amount. If the caches are lost, all these discounts turn into overshoot. They are
//! therefore bounded: each node has an equal part of a quarter of the limit.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::counter::Counter;
use crate::demand::Demand;
use crate::limit::{Enforcement, Limit};
use crate::scope::Unit;
use crate::time::Timestamp;

/// The unconfirmed discounts of all nodes total at most one part in this many of a limit.
const LIMIT_PARTS: u64 = 4;

/// This node's unconfirmed discounts on one counter.
#[derive(Debug, Default)]
pub(crate) struct Discounts {
    total: AtomicU64,
    peak: AtomicU64,
}

/// The discount of one request. Dropping it makes room for others.
#[derive(Debug)]
pub(crate) struct Discount {
    counter: Arc<Counter>,
    pub(crate) amount: u64,
}

impl Limit {
    /// What `demand` is expected to use of this limit, with all expected cache reads deducted.
    pub(crate) fn likely(&self, demand: &Demand) -> u64 {
        match self.id.unit {
            Unit::Tokens => demand.tokens[self.count] - self.expected_cache_reads(demand),
            _ => self.requested(demand),
        }
    }

    /// Takes the discount that `demand` gets now; `None` if it gets none.
    pub(crate) fn take_discount(&self, demand: &Demand, now: Timestamp) -> Option<Discount> {
        let (wanted, allowed) = self.discount_terms(demand, now)?;
        let granted = |total: u64| wanted.min(allowed.saturating_sub(total));
        let counter = self.counter();
        let add = |total| (granted(total) > 0).then(|| total + granted(total));
        let before = counter
            .discounts
            .total
            .fetch_update(Relaxed, Relaxed, add)
            .ok()?;
        let amount = granted(before);
        counter.discounts.peak.fetch_max(before + amount, Relaxed);
        Some(Discount {
            counter: Arc::clone(counter),
            amount,
        })
    }

    /// Returns `demand` with the discount that it would get now. Takes nothing.
    pub(crate) fn preview_discount(&self, demand: &Demand, now: Timestamp) -> Demand {
        let Some((wanted, allowed)) = self.discount_terms(demand, now) else {
            return *demand;
        };
        let total = self.seen_counter().discounts.total.load(Relaxed);
        demand.discounted(wanted.min(allowed.saturating_sub(total)))
    }

    /// The discount that a request wants, and the total that this node may give.
    fn discount_terms(&self, demand: &Demand, now: Timestamp) -> Option<(u64, u64)> {
        let wanted = self.expected_cache_reads(demand);
        if wanted == 0 {
            return None;
        }
        let amount = self.amount_at(now);
        let allowed = amount / LIMIT_PARTS / self.table().nodes();
        // Otherwise one long conversation could not go on under a limit of less than twice its length.
        let runs_alone = demand.is_cache_confirmed && self.seen_counter().level(now).reserved == 0;
        Some((
            wanted,
            if runs_alone {
                allowed.max(wanted)
            } else {
                allowed
            },
        ))
    }

    fn expected_cache_reads(&self, demand: &Demand) -> u64 {
        let applies = demand.cached.0 > 0
            && self.id.unit == Unit::Tokens
            && self.enforcement == Enforcement::Eventual
            && demand.quota.exempts_cache_reads(self.count);
        if !applies {
            return 0;
        }
        // A reservation of 0 would pass even a limit that is used up.
        let most = demand.tokens[self.count].saturating_sub(1);
        demand.cached.0.min(most)
    }
}

impl Counter {
    /// By how much discounts may exceed a limit of `amount`; 0 until this node has given one.
    #[must_use]
    pub fn discount_bound(&self, amount: u64) -> u64 {
        match self.discounts.peak.load(Relaxed) {
            0 => 0,
            peak => peak.max(amount / LIMIT_PARTS),
        }
    }
}

impl Drop for Discount {
    fn drop(&mut self) {
        self.counter.discounts.total.fetch_sub(self.amount, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use crate::money::{NanoUsd, Tokens};
    use crate::testing::{NOW, World, admitted, rejected};
    use crate::{ActualUsage, CounterTable, Demand, TokenCount};

    use super::*;

    /// A prompt of 1,000 tokens, of which 900 are expected to be cached.
    fn cached() -> Demand {
        Demand {
            tokens: Tokens(1_000).into(),
            strict_tokens: Tokens(1_000).into(),
            cached: Tokens(900),
            ..Demand::default()
        }
    }

    #[test]
    fn only_eventual_limits_without_cache_reads_give_a_discount() {
        for (limit, count, reserved) in [
            ("8000 tokens/1m", TokenCount::Uncached, 100),
            ("8000 tokens/1m", TokenCount::Input, 100),
            ("8000 tokens/1m", TokenCount::Provider, 100),
            ("8000 tokens/1m", TokenCount::All, 1_000),
            ("8000 tokens/1m", TokenCount::Output, 1_000),
            ("8000 tokens/1m strict", TokenCount::Uncached, 1_000),
        ] {
            let world = World::changed(&[("openai", &[limit])], |it| it.count = count);
            let _running = admitted(world.ask(&cached()));
            assert_eq!(world.levels(NOW), [(0, reserved)], "{limit} {count:?}");
        }
    }

    #[test]
    fn unconfirmed_discounts_stay_within_the_nodes_part_of_the_reported_bound() {
        let table = Arc::new(CounterTable::new());
        table.set_nodes(2);
        let world = World::with(&table, &[("key", &["8000 tokens/1m"])], |_| {});
        let bound = || world.limits().next().unwrap().standing(NOW).overshoot_bound;
        assert_eq!(bound(), None);
        let mut running = [(); 3].map(|()| admitted(world.ask(&cached())));
        assert_eq!(world.levels(NOW), [(0, 100 + 900 + 1_000)]);
        assert_eq!(bound(), Some(2_000));
        // Output raises a reservation, and leaves its discount.
        running[0]
            .top_up(Tokens(1_050).into(), NanoUsd(0), NOW)
            .unwrap();
        assert_eq!(world.levels(NOW), [(0, 150 + 900 + 1_000)]);
        // The provider's report replaces the estimate, up or down, and frees the discount.
        running[0].correct_tokens(Tokens(1_000).into(), NOW);
        running[2].correct_tokens(Tokens(50).into(), NOW);
        let next = admitted(world.ask(&cached()));
        assert_eq!(world.levels(NOW), [(0, 1_000 + 900 + 50 + 100)]);
        drop((running, next));
        let _later = admitted(world.ask(&cached()));
        assert_eq!(world.levels(NOW), [(0, 100)]);
    }

    #[test]
    fn a_confirmed_cache_is_trusted_while_nothing_else_is_reserved() {
        let world = World::new(&[("key", &["1600 tokens/1m"])]);
        let first_turn = ActualUsage {
            tokens: Tokens(1_200).into(),
            ..ActualUsage::default()
        };
        drop(admitted(world.ask(&cached())).settle(&first_turn, NOW));
        assert_eq!(rejected(world.ask(&cached())).requested, 600);
        let confirmed = Demand {
            is_cache_confirmed: true,
            ..cached()
        };
        let _running = admitted(world.ask(&confirmed));
        assert_eq!(rejected(world.ask(&confirmed)).requested, 1_000);
        let standing = world.limits().next().unwrap().standing(NOW);
        assert_eq!(standing.overshoot_bound, Some(900));
    }
}
