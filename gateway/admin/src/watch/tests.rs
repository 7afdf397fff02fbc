//! The decision on seeded traffic, repeated as a node repeats it during a watch.

use std::ops::Range;

use cluster_store::{Traffic, TrafficResult, TrafficRow};
use policy::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::decision::{Verdict, judge};
use super::reach::{ChangeReach, EVERYBODY, Effect};

/// Five minutes, in steps of five seconds.
const STEPS: usize = 60;

/// An edit of the provider `edited`, which may do anything to any key.
fn wide_reach() -> ChangeReach {
    ChangeReach {
        effects: [(
            EVERYBODY.to_owned(),
            [Effect::Limits, Effect::Acceptance, Effect::Routing].into(),
        )]
        .into(),
        upstreams: ["edited".to_owned()].into(),
        ..ChangeReach::default()
    }
}

fn row(key: &str, provider: &str, result: TrafficResult, requests: u64) -> TrafficRow {
    TrafficRow {
        key: key.to_owned(),
        model: "chat".to_owned(),
        provider: provider.to_owned(),
        rule: String::new(),
        served_model: "chat".to_owned(),
        result,
        requests,
    }
}

fn served(key: &str, requests: u64) -> TrafficRow {
    row(key, "other", TrafficResult::Served, requests)
}

fn refused(key: &str, cause: &str, requests: u64) -> TrafficRow {
    row(key, "", TrafficResult::Refused(cause.to_owned()), requests)
}

fn verdict(reach: &ChangeReach, before: &[TrafficRow], after: &[TrafficRow]) -> Verdict {
    let [before, after] = [before, after].map(|rows| Traffic {
        period: Timestamp(0)..Timestamp(60_000),
        rows: rows.to_vec(),
    });
    judge(reach, &before, &after, |key| {
        vec![EVERYBODY.to_owned(), format!("key {key}")]
    })
}

fn is_harm(reach: &ChangeReach, before: &[TrafficRow], after: &[TrafficRow]) -> bool {
    matches!(verdict(reach, before, after), Verdict::Harm(_))
}

/// Returns the seconds until a change is undone that refuses the share `harm` of the first key's
/// requests. All keys have background errors, and those of the provider `other` an outage.
fn seconds_until_undone(seed: u64, harm: f64) -> Option<usize> {
    let mut random = StdRng::seed_from_u64(seed);
    let outage_start = random.random_range(STEPS - 5..2 * STEPS);
    let outage = outage_start..outage_start + random.random_range(6..STEPS);
    let mut keys = Vec::new();
    for key in 0..random.random_range(2..16_usize) {
        let rate: u32 = if key == 0 {
            20
        } else {
            1 << random.random_range(0..6_u32)
        };
        let errors = random.random_range(0.0..0.1);
        let refusals = random.random_range(0.0..0.1);
        // Served, failed and refused requests.
        let mut steps = vec![[0_u64; 3]; 2 * STEPS];
        for (step, counts) in steps.iter_mut().enumerate() {
            for _ in 0..random.random_range(0..=rate) {
                if random.random_bool(refusals)
                    || key == 0 && step >= STEPS && random.random_bool(harm)
                {
                    counts[2] += 1;
                } else if key % 2 == 1 && outage.contains(&step) || random.random_bool(errors) {
                    counts[1] += 1;
                } else {
                    counts[0] += 1;
                }
            }
        }
        keys.push(steps);
    }
    let rows = |period: Range<usize>| {
        let mut rows = Vec::new();
        for (key, steps) in keys.iter().enumerate() {
            let sum = |column: usize| -> u64 {
                steps[period.clone()]
                    .iter()
                    .map(|counts| counts[column])
                    .sum()
            };
            let provider = ["edited", "other"][key % 2];
            let name = key.to_string();
            rows.push(row(&name, provider, TrafficResult::Served, sum(0)));
            rows.push(row(&name, provider, TrafficResult::Failed(502), sum(1)));
            rows.push(refused(&name, "rate_limit", sum(2)));
        }
        rows.retain(|row| row.requests > 0);
        rows
    };
    let before = rows(0..STEPS);
    let reach = wide_reach();
    let end = (STEPS + 1..=2 * STEPS).find(|&end| {
        [STEPS, STEPS.max(end - 4)]
            .into_iter()
            .any(|start| is_harm(&reach, &before, &rows(start..end)))
    });
    end.map(|end| (end - STEPS) * 5)
}

#[test]
fn at_most_one_of_100_harmless_changes_is_undone() {
    let undone = Vec::from_iter((0..300).filter(|seed| seconds_until_undone(*seed, 0.0).is_some()));
    assert!(undone.len() <= 3, "seeds {undone:?}");
}

#[test]
fn harm_to_half_of_one_keys_requests_is_found_within_a_minute() {
    for seed in 0..100 {
        assert!(
            seconds_until_undone(seed, 0.5).is_some_and(|seconds| seconds <= 55),
            "seed {seed}"
        );
    }
}

#[test]
fn harm_to_many_quiet_keys_adds_up() {
    let before = Vec::from_iter((0..30).map(|key| served(&key.to_string(), 2)));
    let after = Vec::from_iter((0..30).map(|key| refused(&key.to_string(), "forbidden", 1)));
    assert!(is_harm(&wide_reach(), &before, &after));
    assert_eq!(
        verdict(&wide_reach(), &before[..2], &after[..2]),
        Verdict::TooLittleTraffic
    );
}

#[test]
fn an_announcement_covers_only_its_owner_and_cause() {
    let mut reach = wide_reach();
    reach.announce("key a", &["budget"]);
    let before = [served("a", 100), served("b", 100)];
    assert!(!is_harm(&reach, &before, &[refused("a", "budget", 50)]));
    assert!(is_harm(&reach, &before, &[refused("a", "forbidden", 50)]));
    assert!(is_harm(&reach, &before, &[refused("b", "budget", 50)]));
}

#[test]
fn an_unchanged_provider_counts_only_if_requests_were_moved_to_it() {
    for (provider, expected) in [("other", false), ("", false), ("third", true)] {
        let after = [row("a", provider, TrafficResult::Failed(502), 50)];
        assert_eq!(
            is_harm(&wide_reach(), &[served("a", 100)], &after),
            expected,
            "{provider}"
        );
    }
}

#[test]
fn a_silent_key_is_harmed_only_if_refusals_without_a_key_rise() {
    let reach = ChangeReach {
        effects: [("key a".to_owned(), [Effect::Validity].into())].into(),
        ended_keys: ["removed".to_owned()].into(),
        ..ChangeReach::default()
    };
    let before = [served("a", 100), served("removed", 100)];
    assert!(!is_harm(
        &reach,
        &before,
        &[refused("", "unauthenticated", 110)]
    ));
    assert!(is_harm(
        &reach,
        &before,
        &[refused("", "unauthenticated", 200)]
    ));
}

#[test]
fn a_rise_beyond_the_reach_of_the_change_is_reported_and_not_undone() {
    let reach = ChangeReach {
        effects: [("key a".to_owned(), [Effect::Limits].into())].into(),
        ..ChangeReach::default()
    };
    let before = [served("a", 100), served("b", 100)];
    for failure in [
        refused("b", "rate_limit", 50),
        row("a", "other", TrafficResult::Failed(502), 50),
        refused("", "unauthenticated", 50),
    ] {
        let found = verdict(&reach, &before, &[served("a", 100), failure]);
        assert!(matches!(found, Verdict::Rise(_)), "{found:?}");
    }
}

#[test]
fn the_own_limit_of_a_key_counts_only_if_it_is_tighter() {
    let before = [served("a", 100)];
    let after = [served("a", 50), refused("a", "own_rate_limit", 50)];
    let mut reach = wide_reach();
    reach.own_budgets.insert("key a".to_owned());
    let found = verdict(&reach, &before, &after);
    assert!(
        matches!(found, Verdict::NoHarm { left_out: 50, .. }),
        "{found:?}"
    );
    reach.own_rate_limits.insert("key a".to_owned());
    assert!(is_harm(&reach, &before, &after));
}

#[test]
fn a_move_to_a_failing_model_of_the_same_provider_is_harm() {
    let after = [TrafficRow {
        served_model: "retired".to_owned(),
        ..row("a", "other", TrafficResult::Failed(502), 50)
    }];
    assert!(is_harm(&wide_reach(), &[served("a", 100)], &after));
}

#[test]
fn the_baseline_leaves_out_the_time_of_undone_applies() {
    let parts = super::task::periods_between(10..100, vec![50..60, 0..20, 55..70, 120..130]);
    assert_eq!(parts, [20..50, 70..100]);
}

#[test]
fn a_new_rule_is_not_blamed_for_a_failover_that_it_did_not_decide() {
    let reach = ChangeReach {
        effects: [(EVERYBODY.to_owned(), [Effect::Acceptance].into())].into(),
        new_rules: ["new".to_owned()].into(),
        ..ChangeReach::default()
    };
    for (rule, expected) in [("", false), ("new", true)] {
        let after = [TrafficRow {
            rule: rule.to_owned(),
            ..row("a", "fallback", TrafficResult::Failed(502), 50)
        }];
        assert_eq!(is_harm(&reach, &[served("a", 100)], &after), expected);
    }
}
