//! Weighted max-min fairness, by water-filling.
//!
//! At a water level, each tenant gets the level times its weight, or its demand if that is less. The
//! level rises until the capacity is used up.

/// What one tenant asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bid {
    pub(super) demand: f64,
    /// Greater than zero.
    pub(super) weight: f64,
}

/// The level at which one more bid is satisfied.
struct Step {
    level: f64,
    /// The demand of the bids of earlier steps.
    satisfied_demand: f64,
    /// The weight of all other bids.
    unsatisfied_weight: f64,
}

/// Returns the share of each bid: what it would get if it asked for everything, while the others
/// keep their demand. The smaller of demand and share is the max-min fair allocation.
///
/// A share does not depend on the tenant's own demand, so retries gain nothing.
pub(super) fn shares(capacity: f64, bids: &[Bid]) -> Vec<f64> {
    let steps = steps(bids);
    let total_demand: f64 = bids.iter().map(|bid| bid.demand).sum();
    let share_of = |bid: &Bid| {
        let first_full = steps.partition_point(|step| {
            let beyond_demand = (bid.weight * step.level - bid.demand).max(0.0);
            step.satisfied_demand + step.unsatisfied_weight * step.level + beyond_demand < capacity
        });
        let (others_demand, weight) = match steps.get(first_full) {
            None => (total_demand - bid.demand, bid.weight),
            Some(step) if bid.demand / bid.weight < step.level => (
                step.satisfied_demand - bid.demand,
                step.unsatisfied_weight + bid.weight,
            ),
            Some(step) => (step.satisfied_demand, step.unsatisfied_weight),
        };
        (capacity - others_demand).max(0.0) * bid.weight / weight
    };
    bids.iter().map(share_of).collect()
}

fn steps(bids: &[Bid]) -> Vec<Step> {
    let mut sorted: Vec<_> = bids
        .iter()
        .map(|bid| (bid.demand / bid.weight, bid))
        .collect();
    sorted.sort_by(|left, right| left.0.total_cmp(&right.0));
    let mut satisfied_demand = 0.0;
    let mut unsatisfied_weight = bids.iter().map(|bid| bid.weight).sum();
    let mut steps = Vec::with_capacity(bids.len());
    for (level, bid) in sorted {
        steps.push(Step {
            level,
            satisfied_demand,
            unsatisfied_weight,
        });
        satisfied_demand += bid.demand;
        unsatisfied_weight -= bid.weight;
    }
    steps.dedup_by_key(|step| step.level);
    steps
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ROUNDING: f64 = 1e-6;

    fn bids() -> impl Strategy<Value = Vec<Bid>> {
        let demand = prop_oneof![0..5_u32, 0..2_000_u32];
        let bid = (demand, 1..6_u32).prop_map(|(demand, weight)| Bid {
            demand: demand.into(),
            weight: weight.into(),
        });
        prop::collection::vec(bid, 1..12)
    }

    fn allocation(capacity: f64, bids: &[Bid]) -> Vec<f64> {
        let shares = shares(capacity, bids).into_iter().zip(bids);
        shares.map(|(share, bid)| share.min(bid.demand)).collect()
    }

    proptest! {
        #[test]
        fn nothing_is_wasted_or_given_twice(capacity in 0.0..5e3_f64, bids in bids()) {
            let demand: f64 = bids.iter().map(|bid| bid.demand).sum();
            let given: f64 = allocation(capacity, &bids).iter().sum();
            prop_assert!((given - demand.min(capacity)).abs() < ROUNDING);
        }

        #[test]
        fn a_share_is_at_least_the_part_by_weight(capacity in 0.0..5e3_f64, bids in bids()) {
            let weights: f64 = bids.iter().map(|bid| bid.weight).sum();
            for (share, bid) in shares(capacity, &bids).iter().zip(&bids) {
                prop_assert!(share + ROUNDING >= capacity * bid.weight / weights);
            }
        }

        #[test]
        fn nobody_gets_more_per_weight_than_an_unsatisfied_bid(capacity in 0.0..5e3_f64, bids in bids()) {
            let given = allocation(capacity, &bids);
            let levels = given.iter().zip(&bids).map(|(amount, bid)| amount / bid.weight);
            let highest = levels.fold(0.0, f64::max);
            for (amount, bid) in given.iter().zip(&bids) {
                prop_assert!(*amount >= bid.demand || amount / bid.weight + ROUNDING >= highest);
            }
        }

        #[test]
        fn a_share_ignores_own_demand_and_order(capacity in 0.0..5e3_f64, mut bids in bids(), demand in 0.0..1e5) {
            let before = shares(capacity, &bids)[0];
            bids[0].demand = demand;
            bids.reverse();
            prop_assert!((shares(capacity, &bids)[bids.len() - 1] - before).abs() < ROUNDING);
        }
    }
}
