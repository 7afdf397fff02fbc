use super::super::percent::highest_usage_percent;
use super::{DemandEstimator, RouteRequest, request};
use crate::model::{Dialect, ModelId};
use crate::scope::Unit;
use crate::testing::{CHOICES, NOW, World, demand};

/// Uses `amount` of every limit of the world, settled or held.
fn fill(world: &World, amounts: &[u64], settled: bool) {
    for (limit, amount) in world.limits().zip(amounts) {
        let reservation = limit.counter().reserve(*amount, u64::MAX, NOW).unwrap();
        if settled {
            let _ = limit.counter().settle(reservation, *amount, NOW);
        } else {
            // Held for the rest of the test.
            std::mem::forget(reservation);
        }
    }
}

fn percent(world: &World, choices: &[ModelId], unit: Unit, demand: DemandEstimator<'_>) -> f64 {
    let request = RouteRequest {
        user_scope: world.user.as_ref(),
        demand,
        ..request("gpt", Dialect::OpenAi, 0)
    };
    highest_usage_percent(&world.snapshot, &world.key, &request, choices, unit)
}

/// With these amounts of the limits used, the percentages of tokens are
/// `expected` for a request open to `choices`.
#[track_caller]
fn check(limits: &[(&'static str, &[&str])], used: &[u64], choices: &[ModelId], expected: f64) {
    let world = World::new(limits);
    fill(&world, used, true);
    let found = percent(&world, choices, Unit::Tokens, DemandEstimator::default());
    assert_eq!(found, expected, "{limits:?}");
}

#[test]
fn running_requests_count_only_on_limits_of_requests() {
    for (limit, reserved, expected) in [
        ("10 requests/1m", 9, 90.0),
        ("1000 tokens/1m", 1_000, 0.0),
        ("10 usd/1d", 10_000_000_000, 0.0),
        ("10 usd/1d strict", 10_000_000_000, 0.0),
    ] {
        let world = World::new(&[("key", &[limit])]);
        fill(&world, &[reserved], false);
        let unit = world.limits().next().unwrap().id.unit;
        let found = percent(&world, &CHOICES, unit, DemandEstimator(&|_| demand()));
        assert_eq!(found, expected, "{limit}");
    }
}

#[test]
fn the_fullest_scope_counts() {
    check(&[], &[], &CHOICES, 0.0);
    for place in ["key", "team", "customer", "user", "global"] {
        check(&[(place, &["1000 tokens/1m"])], &[990], &CHOICES, 99.0);
    }
    let common: &[(_, &[_])] = &[
        ("key", &["100 tokens/1m", "1000 tokens/1h"]),
        ("team", &["100 tokens/1m"]),
        ("global", &["1000 tokens/1m"]),
    ];
    check(common, &[10, 700, 20, 300], &CHOICES, 70.0);
    check(common, &[10, 70, 20, 450], &[], 45.0);
}

#[test]
fn other_units_and_shadows_do_not_count() {
    check(
        &[("key", &["10 requests/1m", "100 tokens/1m", "5 concurrent"])],
        &[9, 30, 5],
        &CHOICES,
        30.0,
    );
    check(
        &[("key", &["100 tokens/1m shadow", "100 tokens/1h"])],
        &[90, 30],
        &CHOICES,
        30.0,
    );
    check(&[("key", &["0 tokens/1m"])], &[0], &CHOICES, 100.0);
}

#[test]
fn of_several_choices_the_emptiest_counts() {
    let [gpt, azure, _] = CHOICES;
    let limits: &[(_, &[_])] = &[
        ("openai", &["100 tokens/1m"]),
        ("azure/gpt", &["100 tokens/1m"]),
        ("gpt", &["100 tokens/1m"]),
        ("demo/azure", &["100 tokens/1m"]),
    ];
    check(limits, &[90, 40, 10, 0], &[gpt], 90.0);
    check(limits, &[90, 40, 10, 0], &[azure], 40.0);
    check(limits, &[90, 40, 10, 0], &[gpt, azure], 40.0);
    check(limits, &[90, 40, 60, 0], &[gpt, azure], 60.0);
    check(limits, &[90, 40, 60, 80], &[gpt, azure], 80.0);
    check(limits, &[90, 40, 60, 95], &[gpt, azure], 90.0);
}

#[test]
fn a_limit_without_room_for_the_request_is_full() {
    const DOLLAR: u64 = 1_000_000_000;
    // The request is likely to use 150 tokens, and may use 500. Each costs a cent.
    for (limit, used, expected) in [
        ("1000 tokens/1m strict", 500, 50.0),
        ("1000 tokens/1m strict", 501, 100.0),
        ("1000 tokens/1m strict", 1_200, 120.0),
        ("400 tokens/1m strict", 0, 100.0),
        ("1000 tokens/1m strict clamp", 800, 80.0),
        ("1000 tokens/1m strict clamp", 900, 100.0),
        ("1000 tokens/1m", 850, 85.0),
        ("1000 tokens/1m", 851, 100.0),
        ("100 tokens/1m", 0, 0.0),
        ("10 usd/1d strict", 5 * DOLLAR, 50.0),
        ("10 usd/1d strict", 6 * DOLLAR, 100.0),
        ("10 usd/1d strict shadow", 6 * DOLLAR, 0.0),
        ("10 usd/1d", 9 * DOLLAR, 100.0),
    ] {
        for place in ["team", "openai"] {
            let world = World::new(&[(place, &[limit])]);
            fill(&world, &[used], true);
            let unit = world.limits().next().unwrap().id.unit;
            let found = percent(&world, &CHOICES[..1], unit, DemandEstimator(&|_| demand()));
            assert_eq!(found, expected, "{used} of {limit} at {place}");
        }
    }
}

#[test]
fn a_common_limit_needs_room_for_the_largest_choice_and_another_for_its_own() {
    let only_first = |id| {
        if id == CHOICES[0] {
            demand()
        } else {
            crate::Demand::default()
        }
    };
    for (place, expected) in [("team", 100.0), ("gpt", 60.0)] {
        let world = World::new(&[(place, &["1000 tokens/1m strict"])]);
        fill(&world, &[600], true);
        let found = percent(
            &world,
            &CHOICES[..2],
            Unit::Tokens,
            DemandEstimator(&only_first),
        );
        assert_eq!(found, expected, "{place}");
    }
}
