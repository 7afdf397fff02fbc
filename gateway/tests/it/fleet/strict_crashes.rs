//! Strict limits when no other node knows what a node has used.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use super::Check;
use crate::harness::conf::KEY;
use crate::harness::fleet::{Plan, chat, up_in};
use crate::harness::pressure::Pressure;
use crate::harness::{Ask, Fleet, api, eventually};

const LIMIT: u64 = 90;
const IN_FLIGHT: u64 = 20;
const PACE: Duration = Duration::from_millis(10);

fn start() -> Fleet {
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 12h, enforcement: strict}}]");
    Fleet::start(3, Plan::limited(&limit))
}

fn cut_off_last_node(fleet: &Fleet) {
    fleet.network.cut(&[2]);
    eventually("the node has lost the others", || {
        (up_in(&fleet.nodes[2]).len() == 1).then_some(())
    });
}

/// Kills a node that is cut off while the provider works on its requests, so they have no record.
fn kill_with_requests_in_flight(fleet: &mut Fleet) {
    cut_off_last_node(fleet);
    let mut body = api::chat("gpt-4o-mini", 2);
    body["metadata"] = json!({"mock": "ttft=120000"});
    let slow = Ask::post("/v1/chat/completions", &body).bearer(KEY);
    let to = [fleet.nodes[2].data; IN_FLIGHT as usize];
    let pressure = Pressure::start(&to, &slow, PACE);
    eventually("the provider has the requests", || {
        (fleet.mock.requests() >= IN_FLIGHT).then_some(())
    });
    fleet.nodes[2].process.kill();
    drop(pressure.stop());
    fleet.network.heal();
}

/// Asks all nodes for more than the limit. The killed one may have used all of its share.
fn use_up(fleet: &Fleet, check: &Check, what: &str) {
    let least = LIMIT / 3 * 2 + IN_FLIGHT;
    fleet.await_whole();
    let to: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.data).collect();
    let pressure = Pressure::start(&to, &chat(2), PACE);
    eventually("the shares of the others are used", || {
        (fleet.mock.requests() >= least).then_some(())
    });
    drop(pressure.for_a(Duration::from_secs(2)));
    let served = fleet.mock.requests();
    check.measured(
        format!("strict, a node cut off and killed, {what}: {served} served"),
        format!("{least} to {LIMIT}"),
    );
    assert!(served <= LIMIT, "{served}");
}

/// The requests in flight have no record, so the limit seems to have room.
fn await_blocked_rest(fleet: &Fleet) {
    for node in &fleet.nodes {
        eventually("refusals name the blocked rights", || {
            let text = node.ask(&chat(2)).text();
            text.contains("is blocked, because a node may have used it")
                .then_some(())
        });
    }
}

#[test]
fn a_node_that_was_killed_while_it_was_cut_off_counts_its_requests_in_flight() {
    let check = Check::begin("strict");
    let mut fleet = start();
    kill_with_requests_in_flight(&mut fleet);
    fleet.nodes[2].launch_again();
    use_up(&fleet, &check, "back with its folder");
    await_blocked_rest(&fleet);
}

#[test]
fn a_killed_node_without_its_folder_forfeits_its_rights() {
    let check = Check::begin("strict");
    let mut fleet = start();
    kill_with_requests_in_flight(&mut fleet);
    fleet.nodes[2] = fleet.launch(2);
    use_up(&fleet, &check, "back without its folder");
    await_blocked_rest(&fleet);
}

#[test]
fn a_node_whose_disk_fails_announces_to_the_others_or_stops() {
    let _check = Check::begin("strict");
    let limit = "rate_limits: [{requests: 9000, every: 12h, enforcement: strict}]";
    let mut fleet = Fleet::prepare(3, Plan::limited(limit));
    // A node writes its log as soon as it has met another one.
    let last = fleet.launch(2);
    let data = last.folder().join("data");
    let boot = eventually("the node has started", || {
        last.readyz()?;
        std::fs::read_to_string(data.join("boot")).ok()
    });
    let obstacle = data.join(format!("rights-{}.log.new", boot.trim()));
    std::fs::create_dir(&obstacle).unwrap();
    fleet.nodes = vec![fleet.launch(0), fleet.launch(1), last];
    fleet.await_whole();
    let node = &fleet.nodes[2];
    let is_served = || (node.ask(&chat(2)).status() == 200).then_some(());
    // More than it may use without an announcement.
    for _ in 0..200 {
        eventually("the node serves", is_served);
    }
    let log = node.process.log();
    assert_eq!(log.matches("cannot write the log of strict").count(), 1);
    cut_off_last_node(&fleet);
    while is_served().is_some() {}
    let served = fleet.mock.requests();
    assert!(served < 2_000, "{served} of its share of 3000");
    std::fs::remove_dir(&obstacle).unwrap();
    eventually("the node serves again", is_served);
}
