//! Admission beside waiting requests, on this node and on others.

use super::*;
use crate::counter::{NodeClaims, RecentService, Seniority, StandingClaim};
use crate::fair::Tenant;
use crate::limit::LimitQueue;
use crate::testing::{candidates, limit};

/// A claim of a key without a team, whose request began to wait at the time `arrived_at`.
fn claim(key: &str, amount: u64, arrived_at: u64) -> StandingClaim {
    StandingClaim {
        ticket: 0,
        amount,
        arrived_at: Timestamp(arrived_at),
        team: Tenant {
            kind: ScopeKind::VirtualKey,
            name: key.into(),
        },
        of_team: RecentService::default(),
        key: key.into(),
        of_key: RecentService::default(),
    }
}

fn world(limit: &str, delays_other_keys: bool, remote: Vec<StandingClaim>) -> World {
    let remote: NodeClaims = remote.into();
    World::changed(&[("global", &[limit])], |limit| {
        let queue = LimitQueue::new(9, Duration::from_secs(5));
        limit.queue = Some(LimitQueue {
            delays_other_keys,
            ..queue
        });
        limit
            .counter()
            .set_remote_standing_claims(vec![Arc::clone(&remote)]);
    })
}

/// Admits requests until one is refused.
fn fill(world: &World, state: &AdmissionState) -> (usize, Rejection) {
    let mut running = Vec::new();
    loop {
        match admit_after(
            state,
            &world.snapshot,
            &world.key,
            None,
            &candidates(&demand()),
            NOW,
        ) {
            AdmissionDecision::Admit(admitted) => running.push(admitted),
            AdmissionDecision::Reject(rejection) => return (running.len(), rejection),
        }
    }
}

#[test]
fn waiting_requests_hold_back_what_they_need_and_at_most_half() {
    for (limit, is_configured, key, claimed, expected, is_behind) in [
        ("10 requests/1m", true, "other", 1, 9, true),
        ("10 concurrent", true, "other", 3, 7, true),
        ("10 concurrent", true, "other", 9, 5, true),
        ("1 concurrent", true, "other", 1, 0, true),
        ("5000 tokens/1m strict", true, "other", 1_500, 7, true),
        ("5000 tokens/1m strict", true, "other", 4_900, 5, true),
        ("5000 tokens/1m strict", false, "demo", 1_500, 7, true),
        ("5000 tokens/1m strict", false, "other", 1_500, 10, false),
    ] {
        let world = world(limit, is_configured, vec![claim(key, claimed, 1)]);
        let (count, rejection) = fill(&world, &AdmissionState::default());
        assert_eq!(
            (count, rejection.is_behind_queue),
            (expected, is_behind),
            "{limit}, {key}, {claimed}"
        );
        assert!(rejection.would_wait() && !rejection.is_provisional());
        assert_eq!(
            rejection.to_string().contains("have waited longer"),
            is_behind
        );
    }
}

#[test]
fn a_budget_keeps_at_most_half_of_its_unspent_rest() {
    let world = world("100 usd/1d strict", true, vec![claim("other", u64::MAX, 1)]);
    let spent = ActualUsage {
        cost: NanoUsd(60_000_000_000),
        ..Default::default()
    };
    drop(admitted(world.ask(&demand())).settle(&spent, NOW));
    // Each request reserves $5, and half of the rest is $20.
    assert_eq!(fill(&world, &AdmissionState::default()).0, 4);
}

#[test]
fn a_request_that_has_waited_elsewhere_yields_only_to_earlier_ones() {
    let world = world(
        "10 concurrent",
        true,
        vec![claim("a", 1, 10), claim("b", 2, 30)],
    );
    let mut state = AdmissionState::default();
    state.claims.seniority = Some(Seniority {
        ticket: 7,
        arrived_at: Timestamp(20),
    });
    assert_eq!(fill(&world, &state).0, 9);
}

#[test]
fn a_request_in_its_turn_yields_to_the_team_that_has_received_less() {
    let served = |load, at, claim| StandingClaim {
        of_team: RecentService {
            load,
            served_at: Timestamp(at),
        },
        ..claim
    };
    let (early, late) = (claim("a", 1, 10), claim("b", 1, 20));
    for (own, remote, ahead) in [
        (vec![early.clone()], vec![late.clone()], 0),
        (vec![late.clone()], vec![early.clone()], 1),
        (vec![served(1, 0, early.clone())], vec![late.clone()], 1),
        (vec![served(0, 30, early.clone())], vec![late.clone()], 1),
        // Its team has running requests on the other node.
        (
            vec![early.clone()],
            vec![late.clone(), served(1, 0, claim("a", 2, 15))],
            1,
        ),
        // A more deserving request waits behind it.
        (
            vec![served(2, 0, early.clone()), claim("c", 1, 40)],
            vec![served(1, 0, late.clone())],
            0,
        ),
    ] {
        let table = Arc::new(crate::CounterTable::new());
        let limit = limit(&table, ScopeKind::Global, "global", "1 concurrent");
        let counter = limit.counter();
        let seniority = Seniority {
            ticket: 0,
            arrived_at: own[0].arrived_at,
        };
        let case = format!("{own:?} beside {remote:?}");
        counter.set_own_standing_claims(own);
        counter.set_remote_standing_claims(vec![remote.into()]);
        assert_eq!(
            counter.claimed_ahead(Some(seniority), None),
            ahead,
            "{case}"
        );
    }
}
