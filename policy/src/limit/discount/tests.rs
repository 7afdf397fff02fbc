use proptest::prelude::*;

use super::*;
use crate::money::{NanoUsd, Tokens};
use crate::testing::{NOW, World, admitted, rejected};
use crate::{ActualUsage, AdmissionDecision, CounterTable, PerMillion, Reservation, TokenCount};

const CENT: u64 = 10_000_000;

/// A prompt of 1,000 tokens, of which 900 are expected to be cached.
fn cached() -> Demand {
    Demand {
        tokens: Tokens(1_000).into(),
        strict_tokens: Tokens(1_000).into(),
        cached: Tokens(900),
        ..Demand::default()
    }
}

/// A request with these costs, in cents.
fn costing(likely: u64, worst: u64) -> Demand {
    Demand {
        cost: NanoUsd(likely * CENT),
        worst_cost: NanoUsd(worst * CENT),
        strict_cost: NanoUsd(worst * CENT),
        ..Demand::default()
    }
}

fn spend(reservation: Reservation, cents: u64) {
    let usage = ActualUsage {
        cost: NanoUsd(cents * CENT),
        ..ActualUsage::default()
    };
    drop(reservation.settle(&usage, NOW));
}

fn fill(world: &World, demand: &Demand) -> Vec<Reservation> {
    std::iter::from_fn(|| Some(world.ask(demand).into_result().ok()?.reservation)).collect()
}

#[test]
fn only_eventual_limits_without_cache_reads_discount_them() {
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
    let world = World::new(&[("key", &["100 usd/1d"])]);
    let turn = Demand {
        cached: Tokens(900),
        cache_saving: PerMillion(CENT * 100_000),
        ..costing(100, 300)
    };
    let _running = admitted(world.ask(&turn));
    assert_eq!(world.levels(NOW), [(0, 10 * CENT)]);
}

#[test]
fn a_burst_reserves_its_worst_cases_less_the_slack() {
    for (limit, served) in [("20 usd/1d", 11), ("20 usd/1d strict", 10)] {
        let world = World::new(&[("key", &[limit])]);
        assert_eq!(fill(&world, &costing(50, 200)).len(), served, "{limit}");
    }
}

#[test]
fn output_counts_as_far_as_a_model_writes_it_in_one_window() {
    let long = Demand {
        tokens: Tokens(1_000).into(),
        worst_tokens: Tokens(33_000).into(),
        strict_tokens: Tokens(33_000).into(),
        worst_output: 32_000,
        ..Demand::default()
    };
    for (limit, count, worst) in [
        ("99000 tokens/1m", TokenCount::Uncached, 7_000),
        ("99000 tokens/1h", TokenCount::Uncached, 33_000),
        ("99000 tokens/1m", TokenCount::Input, 33_000),
        ("99000 tokens/1m strict", TokenCount::Uncached, 33_000),
    ] {
        let world = World::changed(&[("key", &[limit])], |it| it.count = count);
        let found = world.limits().next().unwrap().worst_case(&long);
        assert_eq!(found, worst, "{limit} {count:?}");
    }
}

#[test]
fn discounts_stay_within_the_nodes_part_of_the_reported_bound() {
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
    let reported = |tokens| Demand {
        tokens: Tokens(tokens).into(),
        ..Demand::default()
    };
    running[0].correct(&reported(1_000), NOW);
    running[2].correct(&reported(50), NOW);
    let next = admitted(world.ask(&cached()));
    assert_eq!(world.levels(NOW), [(0, 1_000 + 900 + 50 + 100)]);
    drop((running, next));
    let _later = admitted(world.ask(&cached()));
    assert_eq!(world.levels(NOW), [(0, 100)]);
}

#[test]
fn a_reported_prompt_lowers_a_strict_reservation_and_never_raises_it() {
    let world = World::new(&[("key", &["10 usd/1d strict"])]);
    let mut running = admitted(world.ask(&costing(50, 500)));
    for (worst, reserved) in [(900, 500), (120, 120)] {
        running.correct(&costing(50, worst), NOW);
        assert_eq!(world.levels(NOW), [(0, reserved * CENT)]);
    }
}

#[test]
fn a_request_that_runs_alone_is_admitted_if_its_likely_use_fits() {
    let world = World::new(&[("key", &["10 usd/1d"])]);
    spend(admitted(world.ask(&costing(900, 900))), 900);
    let too_large = rejected(world.ask(&costing(101, 500)));
    assert_eq!(too_large.requested, 101 * CENT);
    assert!(!too_large.is_due_to_reservations());
    let mut running = admitted(world.ask(&costing(10, 500)));
    // It may use all that is left, also after its prompt is known, so others wait for its end.
    running.correct(&costing(10, 400), NOW);
    assert_eq!(world.levels(NOW), [(900 * CENT, 100 * CENT)]);
    assert!(rejected(world.ask(&costing(10, 500))).is_due_to_reservations());
    let standing = world.limits().next().unwrap().standing(NOW);
    assert_eq!(standing.overshoot_bound, Some(400 * CENT));
}

proptest! {
    /// Requests arrive and end in any order, and use anything up to their worst case.
    #[test]
    fn a_budget_is_exceeded_by_a_tenth_or_by_one_request_and_is_usable_to_its_end(
        nodes in 1_u64..5,
        steps in prop::collection::vec((1_u64..40, 0_u64..300, 0_u64..=100, any::<bool>()), 1..200),
    ) {
        let table = Arc::new(CounterTable::new());
        table.set_nodes(nodes);
        let world = World::with(&table, &[("key", &["10 usd/1d"])], |_| {});
        let (mut running, mut largest) = (Vec::new(), 0);
        for (likely, more, percent, ends_one) in steps {
            let (used, reserved) = world.levels(NOW)[0];
            match world.ask(&costing(likely, likely + more)) {
                AdmissionDecision::Admit(it) => {
                    largest = largest.max(likely + more);
                    running.push((it.reservation, (likely + more) * percent / 100));
                }
                AdmissionDecision::Reject(_) => {
                    prop_assert!(reserved > 0 || used + likely * CENT > 1_000 * CENT);
                }
            }
            if ends_one && !running.is_empty() {
                let (reservation, cents) = running.remove(0);
                spend(reservation, cents);
            }
        }
        running.into_iter().for_each(|(reservation, cents)| spend(reservation, cents));
        prop_assert!(world.levels(NOW)[0].0 <= (1_000 + largest.max(100)) * CENT);
    }
}

/// A turn whose prompt costs $1 without its cache, and 5 cents with it. It has 100,000 tokens.
fn known_turn() -> Demand {
    let prefix = crate::KnownPrefix {
        tokens: Tokens(99_000),
        saving: NanoUsd(95 * CENT),
    };
    Demand {
        tokens: Tokens(100_000).into(),
        worst_tokens: Tokens(100_000).into(),
        cached: prefix.tokens,
        cache_saving: PerMillion(10 * 100 * CENT),
        known_prefix: prefix,
        ..costing(100, 100)
    }
}

#[test]
fn a_known_prefix_needs_no_slack_but_saves_at_most_a_budget() {
    let unknown = Demand {
        known_prefix: crate::KnownPrefix::default(),
        ..known_turn()
    };
    for (limit, demand, served) in [
        ("50000 tokens/1m", known_turn(), 50),
        ("50000 tokens/1m", unknown, 1),
        // The budget, its slack and the trusted savings pay for $10.50 of uncached prompts.
        ("5 usd/1d", known_turn(), 10),
        ("5 usd/1d", unknown, 5),
        ("5 usd/1d strict", known_turn(), 5),
    ] {
        let world = World::new(&[("key", &[limit])]);
        assert_eq!(fill(&world, &demand).len(), served, "{limit}");
        assert_eq!(
            fill(&world, &demand).len(),
            served,
            "{limit} returns its savings"
        );
    }
}

#[test]
fn a_longer_response_keeps_the_saving_of_its_prefix_and_a_failover_loses_it() {
    let world = World::new(&[("key", &["500000 tokens/1m"])]);
    let mut running = admitted(world.ask(&known_turn()));
    let grown = Tokens(100_256).into();
    running.top_up(grown, NanoUsd::ZERO, NOW).unwrap();
    assert_eq!(world.levels(NOW), [(0, 1_256)]);
    let elsewhere = Demand {
        known_prefix: crate::KnownPrefix::default(),
        ..known_turn()
    };
    running.reserve_attempt(&elsewhere, NOW).unwrap();
    assert_eq!(world.levels(NOW), [(0, 100_000)]);
}
