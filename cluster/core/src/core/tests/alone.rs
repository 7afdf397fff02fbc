//! Nodes that do not hear the others: from their start, in a partition, and without the store.

use super::COUNTER;
use super::fleet::{Fleet, LIMIT};
use crate::config::PartitionPolicy;

/// More than any of the limits, asked on each node.
const ENOUGH: u64 = LIMIT + 10;

#[test]
fn nodes_that_never_hear_each_other_share_by_their_rows_in_the_store() {
    let mut fleet = Fleet::begun(3, |_| {});
    fleet.side = vec![0, 1, 2];
    fleet.pass(12_000);
    for node in 0..3 {
        assert_eq!(fleet.degraded(node), ["peers", "partition"]);
    }
    assert_eq!(fleet.admitted(ENOUGH), [30, 30, 30]);
    fleet.side = vec![0, 0, 0];
    fleet.pass(70_000);
    for node in 0..3 {
        assert!(fleet.degraded(node).is_empty(), "{node}");
    }
}

#[test]
fn a_heartbeat_without_the_cluster_secret_is_reported_and_ignored() {
    let mut fleet = Fleet::begun(2, |_| {});
    fleet.side = vec![0, 1];
    fleet.is_foreign[1] = true;
    fleet.pass(12_000);
    assert_eq!(fleet.degraded(0), ["peers", "foreign_heartbeats"]);
    assert_eq!(fleet.admitted(ENOUGH)[0], LIMIT);
    // A member of a build that does not authenticate its heartbeats is known by gossip.
    let mut fleet = Fleet::begun(2, |_| {});
    fleet.is_foreign[1] = true;
    fleet.pass(12_000);
    assert!(fleet.degraded(0).is_empty());
    fleet.side = vec![0, 1];
    fleet.pass(12_000);
    assert_eq!(fleet.degraded(0), ["peers", "partition"]);
}

#[test]
fn a_member_of_an_older_build_is_not_reported_while_it_joins() {
    let mut fleet = Fleet::begun(2, |_| {});
    fleet.side = vec![0, 1];
    fleet.is_foreign = vec![true, true];
    for step in 0..120 {
        if step == 6 {
            fleet.side = vec![0, 0];
        }
        fleet.pass(100);
        let degraded = [fleet.degraded(0), fleet.degraded(1)].concat();
        assert!(!degraded.contains(&"foreign_heartbeats"), "{step}");
    }
}

#[test]
fn two_islands_are_seen_though_each_is_whole() {
    let mut fleet = Fleet::begun(4, |config| config.configured_nodes = 2);
    fleet.side = vec![0, 0, 1, 1];
    fleet.pass(15_000);
    for node in 0..4 {
        assert_eq!(fleet.degraded(node), ["partition"], "{node}");
    }
    let admitted = fleet.admitted(ENOUGH);
    assert!(admitted.iter().sum::<u64>() <= LIMIT + 4, "{admitted:?}");
    assert!(admitted[0] + admitted[1] >= 44, "{admitted:?}");
}

#[test]
fn the_first_node_of_a_fleet_serves_alone_and_says_so() {
    let mut fleet = Fleet::begun(3, |_| {});
    fleet.off = vec![false, true, true];
    fleet.pass(5_000);
    assert_eq!(fleet.degraded(0), ["peers"]);
    assert_eq!(fleet.admitted(ENOUGH)[0], LIMIT);
    // A node that expects no others is not degraded.
    let mut single = Fleet::begun(1, |_| {});
    single.pass(1_000);
    assert!(single.degraded(0).is_empty());
    assert_eq!(single.admitted(ENOUGH), [LIMIT]);
}

#[test]
fn a_node_that_starts_anew_while_it_is_cut_off_has_no_fresh_budget() {
    let mut fleet = Fleet::whole(3);
    let before = fleet.admitted(5);
    assert_eq!(before, [5, 5, 5]);
    fleet.pass(2_000);
    fleet.side[2] = 1;
    fleet.pass(4_000);
    fleet.restart(2, 20);
    fleet.pass(20_000);
    for node in 0..2 {
        assert_eq!(fleet.degraded(node), ["partition"]);
    }
    assert_eq!(fleet.degraded(2), ["peers", "partition"]);
    let after = fleet.admitted(ENOUGH);
    // 15 were used before, and 75 left.
    assert_eq!(after, [25, 25, 25]);
}

#[test]
fn what_the_store_reports_of_the_other_side_does_not_lower_a_quota() {
    let mut fleet = Fleet::whole(3);
    let before = fleet.admitted(5);
    fleet.pass(2_000);
    fleet.side[2] = 1;
    let mut after = vec![0; 3];
    // Long enough for the others to be down, and for the store to be read because of that.
    for round in 0..60 {
        // Another node is silent for a moment; the known usage of the first one remains.
        fleet.side[0] = if round == 45 { 2 } else { 0 };
        for (sum, more) in after.iter_mut().zip(fleet.admitted(1)) {
            *sum += more;
        }
        fleet.pass(450);
    }
    let known = fleet.nodes[2]
        .table
        .counter(&COUNTER.parse().expect("a counter"));
    let known = known.total(fleet.nodes[2].now().wall);
    assert!(known > 25 + 15, "the store told of it: {known}");
    assert_eq!(before, [5, 5, 5]);
    assert_eq!((after[0] + after[1], after[2]), (50, 25), "{after:?}");
}

#[test]
fn who_goes_later_in_a_split_went_unnoticed_since_it_was_heard_last() {
    let mut fleet = Fleet::whole(3);
    fleet.side[1] = 1;
    fleet.pass(40_000);
    let first = fleet.nodes[0].core.partition.detection_delay();
    assert!(!first.is_zero() && first.as_secs() < 5, "{first:?}");
    fleet.side[2] = 2;
    fleet.pass(1_500);
    let partition = &fleet.nodes[0].core.partition;
    let lost =
        [1, 2].map(|node| partition.is_unreachable(fleet.nodes[node].core.local.config.me.node));
    assert_eq!(lost, [true; 2]);
    assert!(
        partition.detection_delay().as_secs() < 5,
        "{:?}",
        partition.detection_delay()
    );
}

#[test]
fn two_that_do_not_hear_each_other_count_what_a_third_tells_of_the_other() {
    let mut fleet = Fleet::whole(3);
    fleet.parted = Some((0, 2));
    fleet.pass(2_000);
    let mut after = vec![0; 3];
    for _ in 0..100 {
        for node in [0, 2] {
            let now = fleet.nodes[node].now().wall;
            after[node] += fleet.limits[node].admitted(1, now);
        }
        fleet.pass(500);
    }
    assert!(after[0] + after[2] <= LIMIT, "{after:?}");
    assert!(after[0] + after[2] >= LIMIT / 2, "{after:?}");
}

#[test]
fn what_the_other_side_took_is_no_answer_larger_than_its_hold() {
    let mut fleet = Fleet::whole(3);
    fleet.side[2] = 1;
    fleet.pass(4_000);
    let admitted = fleet.admitted(ENOUGH);
    assert_eq!((admitted[0] + admitted[1], admitted[2]), (60, 30));
    // Each side has used up its quota when the store reports the other's usage, and when they meet
    // again.
    fleet.pass(20_000);
    fleet.side[2] = 0;
    fleet.pass(5_000);
    assert!((0..3).all(|node| fleet.degraded(node).is_empty()));
    for node in &fleet.nodes {
        let counter_sync = &node.core.counter_sync;
        let slot = counter_sync.find(COUNTER).expect("it was asked");
        let tracked = counter_sync.counter(slot);
        let limited = tracked.and_then(|tracked| tracked.limit_state());
        assert_eq!(limited.expect("it has a limit").largest_overrun(), 0);
    }
}

#[test]
fn a_member_whose_row_is_young_is_not_given_up() {
    let mut fleet = Fleet::whole(2);
    for node in &mut fleet.nodes {
        node.core.local.config.forget_after = std::time::Duration::from_secs(40);
    }
    fleet.side[1] = 1;
    fleet.pass(120_000);
    assert_eq!(fleet.degraded(0), ["peers", "partition"]);
    assert_eq!(fleet.admitted(ENOUGH), [45, 45]);
    // Without the store, only `forget_after` decides.
    fleet.stored = vec![false, false];
    fleet.pass(70_000);
    assert_eq!(fleet.degraded(0), ["peers", "store"]);
    assert_eq!(fleet.admitted(ENOUGH)[0], LIMIT);
}

#[test]
fn a_dead_node_is_forgotten_and_only_a_listed_one_is_missed() {
    for (is_ephemeral, degraded) in [(true, &[][..]), (false, &["peers"][..])] {
        let mut fleet = Fleet::whole(2);
        let config = &mut fleet.nodes[0].core.local.config;
        config.forget_after = std::time::Duration::from_secs(40);
        config.are_nodes_ephemeral = is_ephemeral;
        let listed = |fleet: &Fleet| fleet.nodes[0].core.view(fleet.nodes[0].now()).members.len();
        fleet.side[1] = 1;
        fleet.pass(120_000);
        assert_eq!(listed(&fleet), 2, "its heartbeat is fresh");
        assert!(fleet.degraded(0).contains(&"partition"));
        fleet.stored[1] = false;
        fleet.pass(70_000);
        assert_eq!(listed(&fleet), 1);
        assert_eq!(fleet.degraded(0), degraded);
    }
}

#[test]
fn a_quota_lasts_though_the_others_declare_its_node_dead() {
    let mut fleet = Fleet::whole(3);
    fleet.side[2] = 1;
    fleet.stored[2] = false;
    fleet.pass(6_000);
    assert_eq!(fleet.admitted(10), [10, 10, 10]);
    let mut isolated = None;
    for _ in 0..50 {
        fleet.pass(500);
        if isolated.is_none() && fleet.degraded(2).contains(&"isolated") {
            isolated = Some(fleet.degraded(0));
        }
    }
    let others = isolated.expect("it says so");
    assert_eq!(others, ["partition"], "its quota is not reassigned yet");
    assert!(fleet.degraded(0).is_empty(), "now it is");
    let admitted = fleet.admitted(ENOUGH);
    assert_eq!(admitted[2], 20, "the rest of its quota");
    assert_eq!(
        admitted[0] + admitted[1],
        LIMIT - 20,
        "all that they know of"
    );
    for node in [0, 2] {
        let view = fleet.nodes[node].core.view(fleet.nodes[node].now());
        let bound = view.limits[0].overshoot_bound.expect("a bound");
        assert!(bound >= 30, "{node}: {bound}");
    }
}

#[test]
fn a_side_that_is_to_be_available_has_the_whole_and_tells_what_the_others_may_take() {
    let mut fleet = Fleet::begun(3, |config| config.partition = PartitionPolicy::Available);
    fleet.pass(8_000);
    assert_eq!(fleet.admitted(10), [10, 10, 10]);
    fleet.pass(2_000);
    fleet.side[2] = 1;
    fleet.stored[2] = false;
    fleet.pass(14_000);
    assert_eq!(fleet.degraded(0), ["partition"]);
    assert_eq!(fleet.degraded(2), ["peers", "store", "partition"]);
    let rest = LIMIT - 30;
    let admitted = fleet.admitted(ENOUGH);
    assert!(admitted[0] + admitted[1] >= rest, "{admitted:?}");
    assert_eq!(admitted[2], rest);
    let bound = |fleet: &Fleet, node: usize| {
        let view = fleet.nodes[node].core.view(fleet.nodes[node].now());
        assert_ne!(view.limits[0].mode, policy::LimitMode::Share);
        view.limits[0].overshoot_bound.expect("a bound")
    };
    fleet.pass(1_000);
    assert!((rest..2 * rest).contains(&bound(&fleet, 0)));
    assert!((2 * rest..3 * rest).contains(&bound(&fleet, 2)));
}

#[test]
fn the_last_of_two_nodes_serves_on_without_the_store() {
    // (what is configured, what it may use)
    let cases = [
        (PartitionPolicy::default(), LIMIT),
        (PartitionPolicy::Share, LIMIT / 2),
    ];
    for (partition, expected) in cases {
        let mut fleet = Fleet::begun(2, |config| config.partition = partition);
        fleet.pass(8_000);
        fleet.stored = vec![false; 2];
        fleet.pass(20_000);
        fleet.off[1] = true;
        for _ in 0..3 {
            fleet.pass(61_000);
            assert_eq!(fleet.admitted(ENOUGH)[0], expected, "{partition:?}");
        }
        let now = fleet.nodes[0].now().wall;
        let refusal = fleet.limits[0].refusal(now).expect("it is used up");
        let names_quota = refusal.contains("this node has used its quota");
        assert_eq!(
            names_quota,
            partition == PartitionPolicy::Share,
            "{refusal}"
        );
        assert!(!refusal.contains("this request needs"), "{refusal}");
    }
}

#[test]
fn one_that_is_to_be_available_and_knows_of_nobody_tells_what_all_others_may_take() {
    let mut fleet = Fleet::begun(3, |config| config.partition = PartitionPolicy::Available);
    fleet.side = vec![0, 1, 2];
    fleet.stored = vec![false; 3];
    fleet.pass(20_000);
    assert_eq!(fleet.admitted(ENOUGH), [LIMIT; 3]);
    fleet.pass(1_000);
    for node in &fleet.nodes {
        let view = node.core.view(node.now());
        let bound = view.limits[0].overshoot_bound.expect("a bound");
        assert!(bound >= 2 * LIMIT, "{bound}");
    }
}

#[test]
fn nobody_has_less_than_its_quota_while_the_store_is_away() {
    let mut fleet = Fleet::whole(3);
    fleet.stored = vec![false, false, false];
    fleet.pass(30_000);
    for node in 0..3 {
        assert_eq!(fleet.degraded(node), ["store"], "nobody is missing");
    }
    fleet.off[2] = true;
    fleet.pass(30_000);
    assert_eq!(fleet.degraded(0), ["store", "partition"]);
    let admitted = fleet.admitted(ENOUGH);
    assert_eq!(admitted[0] + admitted[1], 60, "{admitted:?}");
    fleet.off[1] = true;
    fleet.pass(30_000);
    let alone = fleet.degraded(0);
    assert_eq!(alone, ["peers", "store", "partition", "isolated"]);
    fleet.pass(60_000);
    assert_eq!(fleet.admitted(ENOUGH)[0], 30);
}

#[test]
fn the_lesser_side_does_not_take_the_part_of_one_that_may_go_on_without_the_store() {
    let mut fleet = Fleet::whole(3);
    // Only the third node reaches the store.
    fleet.side = vec![0, 0, 1];
    fleet.stored = vec![false, false, true];
    fleet.pass(60_000);
    let admitted = fleet.admitted(ENOUGH);
    let sides = (admitted[0] + admitted[1], admitted[2]);
    assert_eq!(sides, (60, 30), "{admitted:?}");
}

#[test]
fn one_that_starts_without_peers_and_store_has_its_quota() {
    let mut fleet = Fleet::whole(2);
    fleet.side[1] = 1;
    fleet.stored[1] = false;
    fleet.restart(1, 20);
    fleet.pass(40_000);
    assert!(fleet.degraded(1).contains(&"isolated"));
    let admitted = fleet.admitted(ENOUGH);
    assert_eq!(admitted, [LIMIT, LIMIT / 2]);
}

#[test]
fn a_crash_gives_its_part_to_the_others() {
    let mut fleet = Fleet::whole(3);
    fleet.off[2] = true;
    fleet.pass(40_000);
    assert!(fleet.degraded(0).is_empty());
    let admitted = fleet.admitted(ENOUGH);
    assert!(admitted[0] + admitted[1] >= LIMIT, "{admitted:?}");
}

#[test]
fn a_leader_without_the_store_stands_back_while_others_have_it() {
    let mut fleet = Fleet::whole(3);
    let leaders = |fleet: &Fleet| -> Vec<String> {
        let leaders = (0..3).filter_map(|node| fleet.leader(node));
        leaders.collect()
    };
    assert_eq!(leaders(&fleet), ["n1", "n1", "n1"]);
    fleet.stored[0] = false;
    fleet.pass(30_000);
    assert_eq!(leaders(&fleet), ["n2", "n2", "n2"]);
    fleet.stored = vec![false, false, false];
    fleet.pass(40_000);
    assert_eq!(leaders(&fleet), ["n1", "n1", "n1"], "what needs no term");
    fleet.stored = vec![false, true, true];
    fleet.pass(15_000);
    // A new link learns it too.
    fleet.restart(2, 20);
    fleet.pass(15_000);
    assert_eq!(leaders(&fleet), ["n2", "n2", "n2"]);
    fleet.stored[0] = true;
    fleet.pass(15_000);
    assert_eq!(leaders(&fleet), ["n1", "n1", "n1"]);
}

#[test]
fn what_tasks_found_is_asked_for_until_the_store_tells() {
    let mut fleet = Fleet::begun(1, |_| {});
    fleet.fail_outcomes = 2;
    fleet.pass(10_000);
    assert_eq!(fleet.asked_outcomes, 3);
}

#[test]
fn who_said_goodbye_is_missed_by_nobody() {
    let mut fleet = Fleet::whole(3);
    fleet.pass(4_000);
    fleet.leave(2);
    // A node that starts now knows the other one only from its row.
    fleet.restart(1, 20);
    for _ in 0..30 {
        fleet.pass(500);
        for node in 0..2 {
            let degraded = fleet.degraded(node);
            assert!(!degraded.contains(&"partition"), "{degraded:?}");
        }
    }
    assert!(fleet.degraded(1).is_empty());
}

#[test]
fn who_was_given_up_stays_so_when_another_goes_too() {
    let mut fleet = Fleet::whole(3);
    fleet.off[2] = true;
    fleet.pass(30_000);
    assert!(fleet.degraded(0).is_empty());
    // Two of three declared the third one dead. The last one keeps that decision.
    fleet.leave(1);
    fleet.pass(30_000);
    assert_eq!(fleet.degraded(0), ["peers"]);
    assert_eq!(fleet.admitted(ENOUGH)[0], LIMIT);
    fleet.restart(1, 20);
    fleet.pass(10_000);
    assert!(fleet.degraded(0).is_empty());
    // The third one was alive.
    fleet.off[2] = false;
    fleet.side[2] = 1;
    fleet.pass(10_000);
    assert_eq!(fleet.degraded(0), ["partition"]);
}
