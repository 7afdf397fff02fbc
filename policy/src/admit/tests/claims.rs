//! Admission beside peers: the own part of a limit, claims beyond it, and the wait for a cache.

use super::*;
use crate::counter::CounterTable;
use crate::limit::LimitQueue;
use crate::testing::candidates;

const CONFIRMED: ClaimOutcome = ClaimOutcome::Confirmed {
    contended: Vec::new(),
};

fn of_three_nodes(limits: &[(&'static str, &[&str])]) -> World {
    let table = Arc::new(CounterTable::tracking());
    table.set_nodes(3);
    table.require_claims(true);
    World::with(&table, limits, |_| {})
}

fn ask(world: &World, state: &AdmissionState) -> AdmissionDecision {
    admit_after(
        state,
        &world.snapshot,
        &world.key,
        None,
        &candidates(&demand()),
        NOW,
    )
}

/// Admits requests until one needs a claim.
fn own_part(world: &World, now: Timestamp) -> Vec<Reservation> {
    let ask = || world.ask_at(&demand(), now).into_result().ok();
    std::iter::from_fn(|| Some(ask()?.reservation)).collect()
}

/// Makes the claim that the next request needs, and lets it end as `outcome` says.
fn claim(world: &World, outcome: impl Fn(&ClaimNeed) -> ClaimOutcome) -> AdmissionState {
    let mut state = AdmissionState::default();
    let needs = state
        .claims
        .next_claim(&mut rejected(ask(world, &state)))
        .unwrap();
    let outcome = outcome(&needs[0]);
    state.claims.record(needs, outcome);
    state
}

#[test]
fn the_own_part_is_half_of_what_is_free_divided_by_the_nodes() {
    for (limit, remote, claimed, part) in [
        ("60 requests/1m", 0, 0, 10),
        ("60 requests/1m", 30, 0, 5),
        ("60 requests/1m", 0, 15, 5),
        ("60 requests/1m", 0, 30, 0),
        ("5 requests/1m", 0, 0, 0),
        ("1800 tokens/1m", 0, 0, 2),
        ("9 usd/1d", 0, 0, 1),
    ] {
        let world = of_three_nodes(&[("key", &[limit])]);
        let counter = world.limits().next().unwrap().counter();
        counter.change_remote(counter.id().epoch(NOW), 0, remote, NOW);
        counter.set_claimed(claimed);
        let running = own_part(&world, NOW);
        assert_eq!(running.len(), part, "{limit} {remote} {claimed}");
        assert!(rejected(world.ask(&demand())).is_provisional());
    }
}

#[test]
fn only_acknowledgements_and_releases_renew_the_own_part() {
    let world = of_three_nodes(&[("key", &["60 requests/1m"])]);
    let counter = world.limits().next().unwrap().counter();
    drop(own_part(&world, NOW));
    let first = own_part(&world, NOW);
    let mark = counter.begin_publication().unwrap();
    assert_eq!((first.len(), own_part(&world, NOW).len()), (10, 0));
    counter.confirm(mark);
    let second = own_part(&world, NOW);
    assert_eq!(second.len(), 8);
    // Peers let usage leave the window by themselves, so that makes no room for unconfirmed usage.
    let later = NOW.plus(Duration::from_secs(70));
    second.into_iter().for_each(|it| drop(it.release(later)));
    assert_eq!(own_part(&world, later).len(), 2);
}

#[test]
fn a_published_release_is_no_longer_confirmed_usage() {
    let world = of_three_nodes(&[("key", &["60 requests/1m"])]);
    let counter = world.limits().next().unwrap().counter();
    let running = own_part(&world, NOW);
    counter.confirm(counter.begin_publication().unwrap());
    drop(running);
    counter.begin_publication();
    assert_eq!(own_part(&world, NOW).len(), 10);
}

#[test]
fn one_claim_has_all_eventual_limits_of_a_request_and_reserves_nothing() {
    let world = of_three_nodes(&[
        ("key", &["1 requests/1m", "1 requests/1h shadow"]),
        ("openai", &["9000 tokens/1m"]),
    ]);
    let needs = rejected(world.ask(&demand())).claim;
    let amounts = Vec::from_iter(needs.iter().map(|it| (it.limit, it.amount)));
    assert_eq!(amounts, [(1, 1), (9_000, 150)]);
    assert_eq!(world.levels(NOW), [(0, 0); 3]);
    for outcome in [CONFIRMED, ClaimOutcome::Unanswered] {
        let state = claim(&world, |_| outcome.clone());
        let _running = admitted(ask(&world, &state));
        assert!(!rejected(ask(&world, &state)).is_provisional());
    }
}

#[test]
fn a_denied_claim_refuses_or_takes_the_next_choice() {
    let denial = |need: &ClaimNeed| ClaimOutcome::Denied {
        counter: Arc::clone(&need.counter),
        left: 0,
    };
    let world = of_three_nodes(&[("key", &["2 requests/1m"])]);
    let rejection = rejected(ask(&world, &claim(&world, denial)));
    assert!(!rejection.is_provisional());
    assert!(
        rejection
            .to_string()
            .contains("is used up (0 used, 2 reserved)"),
        "{rejection}"
    );
    let world = of_three_nodes(&[("openai", &["2 requests/1m"])]);
    let admitted = ask(&world, &claim(&world, denial)).into_result().unwrap();
    assert_eq!(admitted.chosen, 1);
}

#[test]
fn a_failover_needs_a_claim_too() {
    let world = of_three_nodes(&[("azure", &["2 requests/1m"])]);
    let mut running = admitted(world.ask(&demand()));
    let (azure, claims) = (&candidates(&demand())[1], ClaimState::default());
    let moved = running.move_to(&world.snapshot, &world.key, azure, true, &claims, NOW);
    assert!(moved.unwrap_err().is_provisional());
    let retried = running.reserve_retry(&world.snapshot, &world.key, azure, &claims, NOW);
    assert!(retried.unwrap_err().is_provisional());
    assert_eq!(world.levels(NOW), [(0, 0)]);
}

#[test]
fn peers_are_asked_once_if_only_their_reservations_fill_a_limit() {
    for (limit, amount, held, is_asked) in [
        ("2 concurrent", 2, 2, true),
        ("200 tokens/1m", 200, 200, true),
        ("200 tokens/1m", 200, 100, false),
        ("2 requests/1m", 2, 2, false),
    ] {
        let world = of_three_nodes(&[("key", &[limit])]);
        let counter = world.limits().next().unwrap().counter();
        counter.change_remote(counter.id().epoch(NOW), 0, amount, NOW);
        counter.set_remote_held(held);
        assert_eq!(
            rejected(world.ask(&demand())).is_provisional(),
            is_asked,
            "{limit}"
        );
        if is_asked {
            let state = claim(&world, |_| CONFIRMED);
            assert!(!rejected(ask(&world, &state)).is_provisional());
        }
    }
}

#[test]
fn a_conversation_stays_with_its_first_choice_while_only_reservations_fill_it() {
    let timeout = Duration::from_secs(5);
    let queue = |it: &mut crate::Limit| it.queue = Some(LimitQueue::new(9, timeout));
    let world = World::changed(&[("openai", &["200 tokens/1m"])], queue);
    let staying = AdmissionState {
        stays_with_cache: true,
        ..AdmissionState::default()
    };
    let chosen = |state| ask(&world, state).into_result().map(|it| it.chosen);
    let running = admitted(world.ask(&demand()));
    assert!(chosen(&staying).unwrap_err().has_other_choices);
    let moving = AdmissionState::default();
    assert_eq!(chosen(&moving), Ok(1));
    let usage = crate::ActualUsage {
        tokens: demand().tokens,
        ..Default::default()
    };
    drop(running.settle(&usage, NOW));
    assert_eq!(chosen(&staying), Ok(1));
}
