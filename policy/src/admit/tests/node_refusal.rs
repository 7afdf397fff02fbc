//! Refusals of a node of a cluster while the limit as a whole has room.

use super::*;
use crate::counter::{CounterTable, LimitMode, NodeAllowance};
use crate::node_refusal::NodeRefusal;

/// Since when other nodes are unreachable.
const SINCE: Timestamp = Timestamp(NOW.0 - 60_000);

/// One request is admitted by `limit`; the next one is refused.
#[track_caller]
fn second(limit: &str, cluster: impl Fn(&CounterTable, &World)) -> Rejection {
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &[limit])], |_| {});
    cluster(&table, &world);
    table.set_unreachable_since(Some(SINCE));
    let held = admitted(world.ask(&demand()));
    let rejection = rejected(world.ask(&demand()));
    drop(held);
    rejection
}

#[test]
fn a_used_quota_is_named_and_asks_for_another_node() {
    let quota = |_: &CounterTable, world: &World| {
        let limit = world.limits().next().expect("one limit");
        let epoch = limit.id.epoch(NOW);
        limit.counter().change_remote(epoch, 0, 5, NOW);
        limit.counter().set_allowance(NodeAllowance {
            quota: Some(1),
            mode: LimitMode::Share,
            ..NodeAllowance::default()
        });
    };
    let of_table = |table: &CounterTable, _: &World| table.set_quota(1, 9);
    let rejection = second("9 requests/1h", quota);
    assert_eq!(
        rejection.node_refusal,
        Some(NodeRefusal::Quota { since: Some(SINCE) })
    );
    assert_eq!(rejection.retry_after, Duration::from_secs(1));
    assert_eq!((rejection.limit, rejection.remaining), (9, 0));
    assert_eq!(
        rejection.to_string(),
        "virtual key 'demo': other nodes are unreachable from this node since \
         2026-11-22T20:42:20Z; retry on another node, because this node has used its quota of the \
         limit of 9 requests per 1h (5 used, 1 reserved), resets at 2026-11-22T21:44:00Z"
    );
    // A limit that was not in use when the others became unreachable.
    let rejection = second("9 requests/1h", of_table);
    assert_eq!(
        rejection.node_refusal,
        Some(NodeRefusal::Quota { since: Some(SINCE) })
    );
    // If the limit itself is used up, the quota is not the reason.
    let rejection = second("1 requests/1h", |_, world| {
        let limit = world.limits().next().expect("one limit");
        limit.counter().set_allowance(NodeAllowance {
            quota: Some(1),
            ..NodeAllowance::default()
        });
    });
    assert_eq!(rejection.node_refusal, None);
}

fn leasing(limits: &[(&'static str, &[&str])]) -> World {
    World::with(&Arc::new(CounterTable::tracking()), limits, |_| {})
}

#[test]
fn a_request_without_leases_asks_for_all_of_them_at_once() {
    let world = leasing(&[
        ("team", &["3 requests/1h strict", "9 requests/1m"]),
        ("key", &["900 tokens/1h strict"]),
    ]);
    let shortfall = rejected(world.ask(&demand()))
        .shortfall
        .expect("it may wait");
    let mut amounts: Vec<u64> = shortfall.needs().map(|need| need.amount).collect();
    amounts.sort_unstable();
    assert_eq!(
        amounts,
        [1, demand().strict_tokens[crate::TokenCount::Uncached]]
    );
}

#[test]
fn only_settled_usage_of_other_nodes_refuses_without_asking() {
    let world = leasing(&[("key", &["900 tokens/1h strict"])]);
    let limit = world.limits().next().expect("one limit");
    limit
        .counter()
        .change_remote(limit.id.epoch(NOW), 0, 900, NOW);
    assert_eq!(rejected(world.ask(&demand())).shortfall, None);
    limit.counter().set_remote_held(900);
    assert!(rejected(world.ask(&demand())).shortfall.is_some());
}

#[test]
fn a_denied_lease_makes_the_rejection_final_and_names_the_cause() {
    let world = leasing(&[("key", &["900 tokens/1h strict"])]);
    let left = demand().prompt_tokens.0 + 7;
    for (cause, max_tokens, words) in [
        (None, Some(7), "and this request needs"),
        (Some(NodeRefusal::Stranded), Some(7), "`tyr cluster forget`"),
        (
            Some(NodeRefusal::LeasedElsewhere),
            None,
            "a node that does not respond",
        ),
        (Some(NodeRefusal::NoLease), None, "cannot get a lease"),
    ] {
        let mut denials = LeaseDenials::default();
        let limit = world.limits().next().expect("one limit");
        denials.add(limit.id.clone(), LeaseDenial { left, cause });
        let mut rejection = rejected(world.ask(&demand()));
        denials.apply(&mut rejection);
        assert!(rejection.to_string().contains(words), "{rejection}");
        assert_eq!(
            (rejection.shortfall, rejection.max_tokens_left),
            (None, max_tokens)
        );
        let strict_tokens = crate::money::Tokens(left).into();
        let mut clamped = rejected(world.ask(&Demand {
            strict_tokens,
            ..demand()
        }));
        denials.apply(&mut clamped);
        assert!(
            clamped.shortfall.is_some(),
            "a request that fits the rest asks again"
        );
    }
}

#[test]
fn a_shadow_limit_needs_no_lease() {
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &["3 requests/1h strict"])], |it| {
        it.shadow = true
    });
    let admitted = world.ask(&demand()).into_result().expect("admitted");
    assert_eq!(admitted.shadowed, []);
}

#[test]
fn a_pause_refuses_only_strict_limits_and_only_while_it_lasts() {
    use crate::node_refusal::StrictPause::{OtherDatabase, StandaloneNode};

    let table = Arc::new(CounterTable::new());
    let world = |limit| World::with(&table, &[("key", &[limit])], |_| {});
    let (strict, eventual) = (world("9 requests/1h strict"), world("9 requests/1d"));
    assert!(table.pause_strict_limits(OtherDatabase, true));
    assert!(table.pause_strict_limits(StandaloneNode, true));
    assert!(!table.pause_strict_limits(StandaloneNode, true));
    drop(admitted(eventual.ask(&demand())));
    for pause in [OtherDatabase, StandaloneNode] {
        let rejection = rejected(strict.ask(&demand()));
        assert_eq!(rejection.node_refusal, Some(NodeRefusal::Paused(pause)));
        assert!(rejection.to_string().contains(pause.reason()));
        assert!(table.pause_strict_limits(pause, false));
    }
    drop(admitted(strict.ask(&demand())));
}
