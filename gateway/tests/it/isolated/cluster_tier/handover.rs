//! A new process takes over a node of a cluster in place.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use super::loopback::Few;
use crate::harness::client::{self, Ask, chat};
use crate::harness::conf::KEY;
use crate::harness::pressure::Pressure;
use crate::harness::wait::within;
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::{WHOLE, members, up_in};

#[test]
fn a_new_process_takes_its_place_in_the_cluster() {
    let mut few = Few::start(2, "rate_limits: [{requests: 1000, every: 1h}]");
    let used = |node: &Node| node.standing_of("demo", "requests")["used"].clone();
    let seen = |few: &Few, count: u64| {
        for node in &few.nodes {
            eventually("every node has seen all of them", || {
                (used(node) == count).then_some(())
            });
        }
    };
    for round in 0..20 {
        assert_eq!(few.nodes[round % 2].ask(&chat(1)).status(), 200);
    }
    seen(&few, 20);
    let boot = |node: &Node| members(node)[0]["boot"].clone();
    let before = boot(&few.nodes[1]);
    let new = few.nodes[0].successor(&["--upgrade"]);
    let mut old = std::mem::replace(&mut few.nodes[0].process, new);
    old.signal("QUIT");
    let status = old.wait(WHOLE).expect("the old process ends");
    assert!(status.success(), "{status}");
    let whole = within(WHOLE, || {
        let ready = few.nodes.iter().all(|node| node.readyz() == Some(200));
        let changed = boot(&few.nodes[1]) != before;
        (ready && changed && up_in(&few.nodes[1]).len() == 2).then_some(())
    });
    assert!(whole.is_some(), "{}", few.nodes[1].shown("/api/cluster"));
    // What the old process had counted is known to the new one, once.
    seen(&few, 20);
    for round in 0..10 {
        assert_eq!(few.nodes[round % 2].ask(&chat(1)).status(), 200);
    }
    seen(&few, 30);
}

/// A limit that is spent stays spent for a process that takes over, from its first request on: it
/// accepts nothing before it knows what was counted.
#[test]
fn a_new_process_admits_nothing_of_a_limit_that_is_spent() {
    let mut few = Few::start(2, "rate_limits: [{requests: 30, every: 1h}]");
    let spent = within(WHOLE, || {
        let refused = |node: &Node| node.ask(&chat(1)).status() == 429;
        few.nodes.iter().all(refused).then_some(())
    });
    spent.expect("the limit is spent");
    let data = few.nodes[0].data;
    let stop = AtomicBool::new(false);
    let press = || {
        let (mut refused, mut other) = (0_u64, Vec::new());
        while !stop.load(Ordering::Relaxed) {
            let ask = chat(1).header("connection", "close");
            match client::ask(data, &ask).status() {
                429 => refused += 1,
                status => other.push(status),
            }
        }
        (refused, other)
    };
    let served = few.mock.stats()["requests"].clone();
    std::thread::scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(press));
        let new = few.nodes[0].successor(&["--upgrade"]);
        let mut old = std::mem::replace(&mut few.nodes[0].process, new);
        old.signal("QUIT");
        let status = old.wait(WHOLE).expect("the old process ends");
        assert!(status.success(), "{status}");
        // The new one alone.
        let alone = within(WHOLE, || (few.nodes[0].readyz() == Some(200)).then_some(()));
        alone.expect("the new process is ready");
        for _ in 0..20 {
            assert_eq!(few.nodes[0].ask(&chat(1)).status(), 429);
        }
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            let (refused, other) = client.join().expect("no connect was refused");
            assert!(refused > 0);
            assert!(other.is_empty(), "{other:?} beside {refused} refusals");
        }
    });
    assert_eq!(few.mock.stats()["requests"], served, "nothing was admitted");
}

/// Postgres is lost before the open request ends, so only the disk learns that its lease is returned.
#[test]
fn a_handover_releases_what_open_requests_did_not_use() {
    // The queues give up before the open request ends.
    let limits = "rate_limits: [{tokens: 3000, every: 1h, enforcement: strict, queue: {timeout: 5s}}, \
                  {tokens: 3000, every: 1d, enforcement: strict, queue: {timeout: 5s}}]";
    let mut few = Few::start(2, limits);
    let ask = |max_tokens: u64, mock: &str| {
        let body = json!({"model": "gpt-4o-mini", "max_tokens": max_tokens,
            "messages": [{"role": "user", "content": "hi"}]});
        let ask = Ask::post("/v1/chat/completions", &body).bearer(KEY);
        ask.header("x-mock", mock)
    };
    let data = few.nodes[0].data;
    std::thread::scope(|scope| {
        let slow = ask(1000, "tokens=2 ttft=10000");
        scope.spawn(move || {
            let served = || (client::ask(data, &slow).status() == 200).then_some(());
            within(WHOLE, served).expect("the open request is served");
        });
        let arrived = within(WHOLE, || (few.mock.requests() == 1).then_some(()));
        arrived.expect("the provider has the request");
        let new = few.nodes[0].successor(&["--upgrade"]);
        let mut old = std::mem::replace(&mut few.nodes[0].process, new);
        old.signal("QUIT");
        let serves = || few.nodes[0].process.log().contains("has caught up");
        within(WHOLE, || serves().then_some(())).expect("the new process serves");
        for (max_tokens, status) in [(1900, 200), (2400, 429)] {
            let answer = few.nodes[1].ask(&ask(max_tokens, "tokens=2"));
            assert_eq!(answer.status(), status, "{}", answer.text());
        }
        few.database.server.crash();
        assert!(old.wait(WHOLE).expect("the old process ends").success());
    });
    few.database.server.resume();
    // A node without a lease notices the restart only when it asks for one. This fits in any case.
    let small = ask(500, "tokens=2");
    let served = within(WHOLE, || {
        (few.nodes[1].ask(&small).status() == 200).then_some(())
    });
    served.expect("the second node gets a lease");
    few.nodes[1].await_log(&["the store was restarted or replaced"]);
    // It fits only without the reservation.
    let large = ask(2400, "tokens=2");
    for node in &few.nodes {
        let served = within(WHOLE, || (node.ask(&large).status() == 200).then_some(()));
        assert!(served.is_some(), "{}", node.ask(&large).text());
    }
}

/// Both processes admit requests for some seconds, and the slow ones have no record meanwhile.
#[test]
fn a_strict_limit_holds_during_a_handover() {
    let limit = "rate_limits: [{requests: 64, every: 12h, enforcement: strict}]";
    let mut few = Few::start(2, limit);
    let slow = chat(1).header("x-mock", "ttft=9000");
    let slow = slow.header("connection", "close");
    let press = |to: &[SocketAddr]| Pressure::start(to, &slow, Duration::from_millis(100));
    let [first, second] = [0, 1].map(|index| few.nodes[index].data);
    let before = press(&[first; 10]);
    eventually("the provider has them", || {
        (few.mock.requests() >= 10).then_some(())
    });
    let new = few.nodes[0].successor(&["--upgrade"]);
    let mut old = std::mem::replace(&mut few.nodes[0].process, new);
    old.signal("QUIT");
    let left = within(WHOLE, || {
        old.log().contains("left the cluster").then_some(())
    });
    left.expect("the old process leaves");
    let during = press(&[[first; 30], [second; 30]].concat());
    assert!(old.wait(WHOLE).expect("the old process ends").success());
    drop((before.stop(), during.stop()));
    let refuses = |node: &Node| node.ask(&chat(1)).status() == 429;
    let spent = within(WHOLE, || few.nodes.iter().all(refuses).then_some(()));
    spent.expect("the limit is spent");
    assert_eq!(few.mock.requests(), 64);
}

#[test]
fn a_strict_limit_of_concurrent_requests_holds_during_a_handover() {
    let mut few = Few::start(2, "rate_limits: [{concurrent: 8, enforcement: strict}]");
    let slow = chat(1).header("x-mock", "ttft=11000");
    let slow = slow.header("connection", "close");
    let pressure = Pressure::start(&[few.nodes[0].data; 12], &slow, Duration::from_millis(100));
    let in_flight = || few.mock.stats()["in_flight"].as_u64().expect("a number");
    eventually("the node uses all slots", || {
        (in_flight() == 8).then_some(())
    });
    let new = few.nodes[0].successor(&["--upgrade"]);
    let mut old = std::mem::replace(&mut few.nodes[0].process, new);
    old.signal("QUIT");
    let exited = within(WHOLE, || {
        assert!(in_flight() <= 8);
        old.wait(Duration::ZERO)
    });
    assert!(exited.expect("the old process ends").success());
    let whole = within(WHOLE, || (in_flight() == 8).then_some(()));
    whole.expect("the new process has all slots");
    drop(pressure.stop());
}
