use std::sync::Arc;

use proptest::prelude::*;

use crate::money::{NanoUsd, Tokens};
use crate::testing::{CHOICES, NOW, World, admitted, candidates, rejected};
use crate::{
    AdmissionState, Candidate, ClaimOutcome, CounterTable, Demand, PerMillion, Reservation,
    admit_after,
};

const DOLLAR: u64 = 1_000_000_000;

/// A request without a prompt for `most` tokens, of which it needs 8,000, at `price` dollars a million.
fn asking(most: u64, price: u64) -> Demand {
    let cost = |tokens: u64| NanoUsd(tokens * price * 1_000);
    let mut demand = Demand {
        tokens: Tokens(400).into(),
        cost: cost(400),
        worst_tokens: Tokens(most).into(),
        worst_cost: cost(most),
        worst_output: most,
        strict_tokens: Tokens(most).into(),
        strict_cost: cost(most),
        output_price: PerMillion(price * DOLLAR),
        ..Demand::default()
    };
    demand.ceiling = Some(demand.ceiling_above(8_000));
    demand
}

fn agent() -> Demand {
    asking(128_000, 20)
}

fn bound(reservation: &Reservation, demand: &Demand) -> Option<u64> {
    reservation
        .lowered_output(demand)
        .map(|lowered| lowered.tokens)
}

#[test]
fn each_request_gets_a_quarter_of_what_is_left_unless_it_runs_alone() {
    let world = World::new(&[("key", &["4 usd/1d"])]);
    let running = Vec::from_iter(std::iter::from_fn(|| {
        world.ask(&agent()).into_result().ok()
    }));
    let bounds = Vec::from_iter(running.iter().map(|it| bound(&it.reservation, &agent())));
    // The first reserves $1 less the slack of $0.40, which leaves $3.40 to the second.
    assert_eq!(bounds[..3], [None, Some(42_500), Some(31_875)]);
    assert_eq!(bounds.last(), Some(&Some(8_000)));
    assert!(rejected(world.ask(&agent())).is_due_to_reservations());
    let limit = running[1]
        .reservation
        .lowered_output(&agent())
        .unwrap()
        .limit;
    assert_eq!(&*limit, "virtual_key/demo/usd/1d/calendar");
}

#[test]
fn only_eventual_budgets_and_long_token_windows_lower_a_ceiling() {
    for (limit, is_lowered) in [
        ("6 usd/1d", true),
        ("100 usd/1d", false),
        ("6 usd/1d strict", false),
        ("6 usd/1d shadow", false),
        ("300000 tokens/1d", true),
        ("300000 tokens/1h", false),
        ("2 concurrent", false),
    ] {
        let world = World::new(&[("key", &[limit])]);
        let [_first, second] = [(); 2].map(|()| admitted(world.ask(&agent())));
        assert_eq!(bound(&second, &agent()).is_some(), is_lowered, "{limit}");
    }
    let fixed = Demand {
        ceiling: None,
        ..agent()
    };
    let world = World::new(&[("key", &["6 usd/1d"])]);
    let [_first, second] = [(); 2].map(|()| admitted(world.ask(&fixed)));
    assert_eq!(bound(&second, &fixed), None);
}

#[test]
fn a_retry_and_a_reported_prompt_keep_the_allowance() {
    let world = World::new(&[("key", &["4 usd/1d"])]);
    let [first, mut second] = [(); 2].map(|()| admitted(world.ask(&agent())));
    let levels = world.levels(NOW);
    second.reserve_attempt(&agent(), NOW).unwrap();
    second.correct(&agent(), NOW);
    assert_eq!(world.levels(NOW), levels);
    assert_eq!(
        [&first, &second].map(|it| bound(it, &agent())),
        [None, Some(42_500)]
    );
}

#[test]
fn a_request_runs_alone_only_if_its_claim_has_met_no_other() {
    let table = Arc::new(CounterTable::tracking());
    table.set_nodes(2);
    table.require_claims(true);
    let world = World::with(&table, &[("key", &["8 usd/1d"])], |_| {});
    let ask = |state: &AdmissionState| {
        admit_after(
            state,
            &world.snapshot,
            &world.key,
            None,
            &candidates(&agent()),
            NOW,
        )
    };
    for (left, expected) in [(None, None), (Some(4 * DOLLAR), Some(50_000))] {
        let mut state = AdmissionState::default();
        // The amount is within this node's own part, and is claimed anyway.
        let needs = state.claims.next_claim(&mut rejected(ask(&state))).unwrap();
        let contended = Vec::from_iter(left.map(|left| (Arc::clone(&needs[0].counter), left)));
        state
            .claims
            .record(needs, ClaimOutcome::Confirmed { contended });
        assert_eq!(bound(&admitted(ask(&state)), &agent()), expected);
    }
}

proptest! {
    /// Whichever model serves each request, all but the first cost at most the budget and its slack.
    #[test]
    fn lowered_requests_stay_within_the_budget_at_any_fallback(
        dollars in 1_u64..40,
        models in prop::array::uniform3((8_000_u64..200_000, 1_u64..100, any::<bool>())),
        served_by in prop::collection::vec(0_usize..3, 200),
    ) {
        let world = World::new(&[("key", &[&format!("{dollars} usd/1d")])]);
        let choices = Vec::from_iter(CHOICES.into_iter().zip(models).map(|(model, (most, price, is_ceiling))| {
            let mut demand = asking(most, price);
            demand.ceiling = demand.ceiling.filter(|_| is_ceiling);
            Candidate { model, demand }
        }));
        let admit = || crate::admit(&world.snapshot, &world.key, None, &choices, NOW).into_result().ok();
        let running = Vec::from_iter(std::iter::from_fn(admit).take(served_by.len()));
        let cost = |(admitted, choice): (&crate::Admitted, &usize)| {
            let demand = &choices[*choice].demand;
            let tokens = bound(&admitted.reservation, demand).unwrap_or(demand.worst_output);
            tokens * demand.output_price.0 / 1_000_000
        };
        let billed: u64 = running.iter().zip(&served_by).skip(1).map(cost).sum();
        prop_assert!(billed <= dollars * DOLLAR * 11 / 10, "{billed}");
    }
}
