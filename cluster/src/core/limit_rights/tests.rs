//! Which rights nodes give each other.

use proptest::prelude::*;

use super::balance::{Holder, hand_over, transfers};
use crate::origin::NodeKey;

const COUNTER: &str = "team/a/usd/1d/calendar";

fn holder(node: u128, free: u64, rate: f64, refused: u64) -> Holder {
    Holder {
        node: NodeKey(node),
        free,
        excess: 0,
        rate,
        refused,
        reachable: true,
    }
}

/// What each node has after all have given.
fn after(holders: &[Holder]) -> Vec<u64> {
    let mut free: Vec<u64> = holders.iter().map(|holder| holder.free).collect();
    for (index, holder) in holders.iter().enumerate() {
        for (to, amount) in transfers(COUNTER, holder.node, holders) {
            assert!(to != holder.node && amount > 0);
            free[index] = free[index].checked_sub(amount).expect("more than it has");
            let to = holders.iter().position(|holder| holder.node == to);
            free[to.expect("a holder")] += amount;
        }
    }
    free
}

#[test]
fn rights_go_where_the_limit_is_used() {
    // One of ten nodes has all requests.
    let mut holders: Vec<Holder> = (0..10).map(|node| holder(node, 100, 0.0, 0)).collect();
    assert_eq!(after(&holders), vec![100; 10], "the limit is not in use");
    holders[3] = holder(3, 30, 50.0, 0);
    let free = after(&holders);
    assert!(free[3] > 880, "{free:?}");
    assert_eq!(free.iter().sum::<u64>(), 930);
}

#[test]
fn a_node_with_enough_receives_nothing() {
    let holders = [holder(1, 100, 5.0, 0), holder(2, 60, 5.0, 0)];
    assert_eq!(after(&holders), [100, 60]);
    let holders = [holder(1, 130, 5.0, 0), holder(2, 30, 5.0, 0)];
    assert_eq!(after(&holders), [80, 80]);
}

#[test]
fn what_was_refused_comes_first() {
    // Requests of 10 do not fit any part, but two of them fit the whole.
    let holders = [
        holder(1, 8, 1.0, 10),
        holder(2, 8, 1.0, 10),
        holder(3, 8, 1.0, 10),
    ];
    let free = after(&holders);
    assert_eq!(
        free.iter().filter(|free| **free >= 10).count(),
        2,
        "{free:?}"
    );
    // A first request, and nobody has used the limit yet.
    let holders = [holder(1, 8, 0.0, 0), holder(2, 8, 0.0, 12)];
    assert!(after(&holders)[1] >= 12);
    // A node that came back with nothing.
    let holders = [holder(1, 20, 0.0, 0), holder(2, 0, 0.0, 0)];
    assert_eq!(after(&holders), [10, 10]);
    // More than there is.
    let holders = [holder(1, 8, 0.0, 0), holder(2, 8, 0.0, 17)];
    assert_eq!(after(&holders), [8, 8]);
}

#[test]
fn a_refusal_is_covered_although_the_nodes_disagree_on_the_rates() {
    // Each of two nodes takes itself for the busy one, and so the other for the one that should give.
    let seen = |first: f64, second: f64| {
        [
            holder(1, 170, first, 0),
            holder(2, 16, second, 0),
            holder(3, 4, 0.0, 10),
        ]
    };
    let by_first = transfers(COUNTER, NodeKey(1), &seen(1.0, 0.0));
    let by_second = transfers(COUNTER, NodeKey(2), &seen(1.0, 1.0));
    assert_eq!([by_first, by_second].concat(), [(NodeKey(3), 6)]);
}

#[test]
fn the_smallest_excess_is_covered() {
    let indebted = Holder {
        excess: 1,
        ..holder(2, 0, 0.0, 0)
    };
    assert_eq!(after(&[holder(1, 1, 0.0, 0), indebted]), [0, 1]);
}

#[test]
fn a_node_that_stops_gives_nearly_all_to_the_busiest() {
    let holders = [
        holder(1, 900, 1.0, 0),
        holder(2, 500, 3.0, 0),
        holder(3, 700, 2.0, 0),
    ];
    let give = |me: u128, holders: &[Holder]| hand_over(COUNTER, NodeKey(me), holders.to_vec());
    assert_eq!(give(1, &holders), Some((NodeKey(2), 867)));
    assert_eq!(give(2, &holders), Some((NodeKey(3), 467)));
    assert_eq!(give(1, &holders[..1]), None);
    let idle = holders.map(|holder| Holder {
        rate: 0.0,
        ..holder
    });
    assert!(give(3, &idle).is_some_and(|(_, amount)| amount > 600));
}

proptest! {
    #[test]
    fn nothing_is_lost_or_made(
        holders in prop::collection::vec((0_u64..1 << 50, 0.0_f64..1e6, 0_u64..1 << 50), 1..12),
    ) {
        let holders: Vec<Holder> = (0..)
            .zip(holders)
            .map(|(node, (free, rate, refused))| holder(node, free, rate, refused))
            .collect();
        let before: u64 = holders.iter().map(|holder| holder.free).sum();
        prop_assert_eq!(after(&holders).iter().sum::<u64>(), before);
    }
}
