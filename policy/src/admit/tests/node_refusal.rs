//! Refusals of a node of a cluster while the limit as a whole has room.

use super::*;
use crate::counter::{CounterTable, LimitMode, NodeAllowance, StrictDivision};
use crate::node_refusal::{NodeRefusal, UnreachableRights};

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

#[test]
fn the_last_part_of_a_limit_is_named() {
    let rejection = second("4 usd/1d", |_, world| {
        let limit = world.limits().next().expect("one limit");
        limit.counter().set_allowance(NodeAllowance {
            ceiling: 2_000_000_000,
            mode: LimitMode::GuardBand,
            ..NodeAllowance::default()
        });
    });
    assert_eq!(rejection.node_refusal, Some(NodeRefusal::GuardBand));
    assert_eq!(rejection.retry_after, Duration::from_secs(1));
    assert_eq!(
        rejection.to_string(),
        "virtual key 'demo': budget of $4.00 per 1d is nearly used up, and this node has used its \
         part of the rest; retry in a second ($0.00 used, $1.50 reserved), \
         resets at 2026-11-23T00:00:00Z"
    );
}

#[test]
fn a_strict_limit_names_this_nodes_part() {
    let divided = |table: &CounterTable, _: &World| table.divide(StrictDivision::even(3, 0));
    let rejection = second("3 requests/1h strict", divided);
    assert_eq!(
        rejection.node_refusal,
        Some(NodeRefusal::MissingRights { since: Some(SINCE) })
    );
    assert_eq!(rejection.retry_after, Duration::from_secs(1));
    assert_eq!(
        rejection.to_string(),
        "virtual key 'demo': this node has no allowance left for the strict limit of 3 requests per 1h, \
         and other nodes, which hold the rest, are unreachable since 2026-11-22T20:42:20Z; retry on \
         another node (0 used, 1 reserved), resets at 2026-11-22T21:44:00Z"
    );
    let named = |amount| {
        move |table: &CounterTable, world: &World| {
            divided(table, world);
            let counter = "virtual_key/demo/requests/1h/sliding";
            let counter = table.counter(&counter.parse().expect("a counter"));
            counter.set_unreachable_rights(Some(UnreachableRights {
                nodes: "eu-2, eu-3".to_owned(),
                amount,
                most_since: None,
                until: Some(Timestamp(SINCE.0 + 3_600_000)),
            }));
        }
    };
    let text = second("3 requests/1h strict", named(7)).to_string();
    assert!(text.contains("up to 3 requests of the rest"), "{text}");
    assert_eq!(
        second("3 requests/1h strict", named(2)).to_string(),
        "virtual key 'demo': this node has no allowance left for the strict limit of 3 requests per 1h, \
         and cannot reach eu-2, eu-3 (with up to 2 requests of the rest) since \
         2026-11-22T20:42:20Z; that returns by 2026-11-22T21:42:20Z; retry on another node \
         (0 used, 1 reserved), resets at 2026-11-22T21:44:00Z"
    );
    let rejection = second("3 concurrent strict", divided);
    assert_eq!(
        rejection.node_refusal,
        Some(NodeRefusal::StrictShare { part: 1, nodes: 3 })
    );
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &["900 tokens/1h strict"])], |_| {});
    table.divide(StrictDivision::even(3, 0));
    assert_eq!(
        rejected(world.ask(&demand())).to_string(),
        "virtual key 'demo': other nodes hold the rest of the strict limit of 900 tokens per 1h and \
         give some of it to this node; retry in a second (0 used), \
         resets at 2026-11-22T20:43:20Z"
    );
}

#[test]
fn a_strict_limit_whose_use_is_unknown_names_what_ends_that() {
    for limit in ["3 requests/1h strict", "9000 tokens/1h strict"] {
        let table = Arc::new(CounterTable::tracking());
        let world = World::with(&table, &[("key", &[limit])], |_| {});
        table.divide(StrictDivision::Unknown);
        table.set_unreachable_since(Some(SINCE));
        let rejection = rejected(world.ask(&demand()));
        assert_eq!(
            rejection.node_refusal,
            Some(NodeRefusal::UnknownUsage { since: Some(SINCE) })
        );
        assert_eq!(rejection.retry_after, Duration::from_secs(1));
        let text = rejection.to_string();
        assert!(
            text.ends_with(
                "it may use, because it reaches no node that knows it and the store has not \
                 responded since 2026-11-22T20:42:20Z; it refuses requests until the store or \
                 such a node responds"
            ),
            "{text}"
        );
    }
}

#[test]
fn a_node_whose_share_has_expired_is_not_promised_rights_in_a_second() {
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &["3 requests/1h strict"])], |_| {});
    table.divide(StrictDivision::even(3, 0));
    table.set_shares_valid_until(NOW);
    let refusal = rejected(world.ask(&demand())).node_refusal;
    assert_eq!(refusal, Some(NodeRefusal::UnknownUsage { since: None }));
}

#[test]
fn a_dead_node_that_holds_most_of_the_rest_is_unreachable() {
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &["3 requests/1h strict"])], |_| {});
    table.divide(StrictDivision::even(3, 0));
    let _held = admitted(world.ask(&demand()));
    let id = "virtual_key/demo/requests/1h/sliding".parse().unwrap();
    for (most_since, since) in [
        (None, None),
        (Some(SINCE), Some(SINCE)),
        (Some(NOW), Some(SINCE)),
        (None, None),
    ] {
        let rights = UnreachableRights {
            nodes: "eu-3".to_owned(),
            amount: 2,
            until: Some(NOW),
            most_since,
        };
        table.counter(&id).set_unreachable_rights(Some(rights));
        let refusal = rejected(world.ask(&demand())).node_refusal;
        assert_eq!(refusal, Some(NodeRefusal::MissingRights { since }));
    }
}

#[test]
fn a_rest_that_a_killed_node_may_have_used_is_not_promised_in_a_second() {
    let table = Arc::new(CounterTable::tracking());
    let world = World::with(&table, &[("key", &["3 requests/1h strict"])], |_| {});
    table.divide(StrictDivision::even(3, 0));
    let _held = admitted(world.ask(&demand()));
    let counter = table.counter(&"virtual_key/demo/requests/1h/sliding".parse().unwrap());

    counter.set_blocked_rights(1);
    let refusal = rejected(world.ask(&demand())).node_refusal;
    assert_eq!(refusal, Some(NodeRefusal::MissingRights { since: None }));

    counter.set_blocked_rights(2);
    let rejection = rejected(world.ask(&demand()));
    assert_eq!(rejection.node_refusal, Some(NodeRefusal::BlockedRights));
    assert!(rejection.retry_after.as_secs() >= 3_600, "{rejection:?}");
    let text = rejection.to_string();
    assert!(text.contains("may have used it before it failed"), "{text}");
}
