//! Nodes that are cut off from each other: they go on serving, by quotas where limits are shared, and
//! together they agree again.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::{Check, bound, limits, scale};
use crate::harness::client::chat;
use crate::harness::eventually;
use crate::harness::node::readiness;
use crate::harness::pressure::{Pressure, count, most_within};
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::wait::{SOON, look_for};
use crate::isolated::harness::fleet::{Fleet, Plan};
use crate::isolated::harness::network::Network;

/// How long after a partition until all totals agree.
const AGREED: Duration = Duration::from_secs(5);

/// Presses three nodes, cuts them apart, and heals: `most` in any window throughout, and then the
/// same totals everywhere.
#[track_caller]
fn part(name: &str, cut: impl Fn(&Network)) {
    let check = Check::begin("partition");
    let scale = scale();
    let mut plan = Plan::limited(&limits());
    plan.cluster = vec!["partition: share".to_owned()];
    let fleet = Fleet::start(3, plan);
    let targets: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.data).collect();
    let pace = Duration::from_secs_f64(
        3.0 * scale.window_length.as_secs_f64() / (4.0 * scale.limit as f64),
    );
    let pressure = Pressure::start(&targets, &chat(2), pace);
    let mut told = 0;
    let watch = |told: &mut u64, time: Duration| {
        look_for(time, || {
            let bounds = fleet.nodes.iter().map(|node| bound(node, "requests"));
            *told = (*told).max(bounds.max().unwrap_or(0));
        });
    };
    watch(&mut told, scale.window_length);
    cut(&fleet.network);
    watch(&mut told, scale.partition);
    // One more window under pressure, healed.
    fleet.network.heal();
    watch(&mut told, scale.window_length);
    let heard = pressure.stop();
    fleet.await_whole();
    let most = most_within(&heard, scale.window_length);
    let agreed = fleet.agree(SOON);
    check.measured(
        format!(
            "{name} for {:?}: {most} in the fullest {}",
            scale.partition, scale.window
        ),
        format!("{} + {told}", scale.limit),
    );
    assert_eq!(count(&heard, 0), 0, "every request has an answer");
    assert_eq!(
        agreed.on.requests,
        count(&heard, 200),
        "what the provider served"
    );
    assert!(
        most <= scale.limit + told,
        "{name}: {most} of {} in a window, bound {told}",
        scale.limit
    );
}

#[test]
fn parted_nodes_keep_to_their_quotas_and_agree_again() {
    part("two and one", |network| network.cut(&[2]));
}

#[test]
fn nodes_that_cannot_speak_to_one_another_keep_to_their_quotas() {
    part("each alone", |network| {
        network.cut(&[0]);
        network.cut_one_way(1, 2);
        network.cut_one_way(2, 1);
    });
}

#[test]
fn a_node_that_is_heard_and_hears_nothing_keeps_to_its_quota() {
    part("one way", |network| {
        network.cut_one_way(0, 2);
        network.cut_one_way(1, 2);
    });
}

/// Used on both sides while they are apart; what is measured is the time from the healing until
/// all count the same.
#[test]
fn totals_agree_soon_after_a_partition() {
    let check = Check::begin("partition");
    let fleet = Fleet::start(3, Plan::limited(""));
    let targets: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.data).collect();
    fleet.network.cut(&[2]);
    let heard = Pressure::start(&targets, &chat(2), Duration::from_millis(20))
        .after(50 * scale().partition.as_secs());
    fleet.network.heal();
    let agreed = fleet.agree(SOON);
    check.measured(
        format!(
            "{} requests on two sides; all agree {:?} after the healing",
            agreed.on.requests, agreed.nodes
        ),
        format!("{AGREED:?}"),
    );
    assert_eq!(agreed.on.requests, count(&heard, 200));
    assert_timing!(
        agreed.nodes < AGREED * scale().patience,
        "{:?}",
        agreed.nodes
    );
}

#[test]
fn a_change_counts_the_node_that_it_cannot_reach() {
    let fleet = Fleet::start(3, Plan::limited(""));
    fleet.network.cut(&[2]);
    let node = &fleet.nodes[0];
    eventually("a member is down", || {
        let cluster = node.admin("GET", "/api/cluster").json();
        let mut members = cluster["members"].as_array()?.iter();
        members.any(|it| it["state"] == "down").then_some(())
    });
    let answer = node.admin("POST", "/api/virtual-keys/demo/revoke");
    assert_eq!(answer.json()["applied_on"], "2/3", "{}", answer.text());
}

/// Each side goes on with all that was left of the limit, and says by how much that may be passed; the provider is the judge of what both took.
#[test]
fn without_postgres_each_side_goes_on_with_what_was_left() {
    let check = Check::begin("available");
    const LIMIT: u64 = 120;
    const BEFORE: u64 = 30;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d}}]");
    let mut fleet = Fleet::start(3, Plan::limited(&limit));
    for round in 0..BEFORE as usize {
        assert_eq!(fleet.nodes[round % 3].ask(&chat(1)).status(), 200);
    }
    fleet.agree(SOON);
    // That covers only the team. A node that missed the end of a request would count it twice for the
    // key: as a reservation, and as usage from Postgres.
    for node in &fleet.nodes {
        eventually("it knows that all requests have ended", || {
            (node.standing_of("demo", "requests")["used"] == BEFORE).then_some(())
        });
    }
    fleet.network.cut(&[2]);
    for node in &fleet.nodes {
        let parted = || readiness(node).1.iter().any(|part| part == "partition");
        eventually("it says that nodes are missing", || parted().then_some(()));
    }
    // The sides would learn of each other's usage through it.
    fleet.database.server.crash();
    let spend = |nodes: &[usize]| {
        let to: Vec<SocketAddr> = nodes.iter().map(|node| fleet.nodes[*node].data).collect();
        Pressure::start(&to, &chat(2), Duration::from_millis(20))
    };
    let sides = [spend(&[0, 1]), spend(&[2])];
    // Only what is close to its end may be divided within a side, and nothing gives a share.
    let mut modes = BTreeSet::new();
    look_for(scale().partition, || {
        for node in &fleet.nodes {
            let mode = node.standing_of("demo", "requests")["mode"].clone();
            modes.insert(mode.as_str().expect("a word").to_owned());
        }
    });
    let bounds = || [0, 1, 2].map(|node| bound(&fleet.nodes[node], "requests"));
    let told = bounds();
    let [larger, smaller] = sides.map(|side| count(&side.after(LIMIT), 200));
    let both = BEFORE + larger + smaller;
    fleet.database.server.resume();
    fleet.network.heal();
    fleet.await_whole();
    let agreed = fleet.agree(SOON);
    let after = bounds();
    check.measured(
        format!("available: {BEFORE} before the cut, then two nodes {larger} and one {smaller}: {both} of {LIMIT}, {told:?} told as what may pass it, {after:?} after the healing; modes {modes:?}; all agree after {:?}", agreed.nodes),
        format!("{} on each side; {AGREED:?}", LIMIT - BEFORE),
    );
    assert_eq!(agreed.on.requests, both, "to the unit");
    // The two of a side pass the limit by what may be under way at most.
    let rest = LIMIT - BEFORE;
    assert_eq!(smaller, rest);
    assert!(larger >= rest, "{larger} of {rest}");
    assert_timing!(larger <= rest + 10, "{larger} of {rest}");
    assert!(modes.iter().all(|mode| mode == "live"), "{modes:?}");
    for bound in told.into_iter().chain(after) {
        assert!(
            both <= LIMIT + bound,
            "{both} of {LIMIT}, bounds {told:?}, then {after:?}"
        );
        assert!(
            bound <= 3 * rest,
            "a bound that allows anything promises nothing: {bound}"
        );
    }
    for node in &fleet.nodes {
        assert_eq!(node.ask(&chat(1)).status(), 429, "it is one limit again");
    }
}

also_timed!(
    totals_agree_soon_after_a_partition,
    without_postgres_each_side_goes_on_with_what_was_left
);
