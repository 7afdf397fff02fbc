//! What happens to requests that a node cannot serve at once.

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

/// A provider that answers each request once the test allows it.
fn held() -> (Upstream, SyncSender<()>) {
    let (allow, allowed): (SyncSender<()>, Receiver<()>) = sync_channel(100);
    let allowed = Mutex::new(allowed);
    let upstream = Upstream::start(move |exchange| {
        let next = allowed.lock().unwrap().recv();
        if next.is_ok() {
            exchange.json(200, &chat_completion("pong", 1, 1));
        }
    });
    (upstream, allow)
}

/// Sends a request without reading the answer.
fn send(node: &Node, key: &str) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(key));
    connection
}

fn waiting(node: &Node) -> f64 {
    node.metric("tyr_queued_requests", "")
}

#[test]
fn a_full_limit_lets_requests_wait_in_turn() {
    let (upstream, allow) = held();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more =
        "governance: {global: {rate_limits: [{concurrent: 1, queue: {max: 3, timeout: 60s}}]}}\n"
            .into();
    let node = Node::start(&conf);
    let mut first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    // One key has two requests in the queue, the other has one.
    let mut queue = Vec::new();
    for (number, key) in [KEY, KEY, OTHER_KEY].into_iter().enumerate() {
        queue.push(send(&node, key));
        eventually("it waits", || {
            (waiting(&node) == (number + 1) as f64).then_some(())
        });
    }
    let refused = node.post(CHAT, &chat("gpt-4o-mini", 5));
    assert_eq!(refused.status(), 429, "{}", refused.text());
    assert_eq!(upstream.count(), 1);
    allow.send(()).unwrap();
    assert_eq!(first.answer().status(), 200);
    // Either key may be next, but the other key overtakes the second request of the first one.
    for places in [&[0, 2][..], &[1]] {
        places.iter().for_each(|_| allow.send(()).unwrap());
        for &place in places {
            assert_eq!(queue[place].answer().status(), 200, "{place}");
        }
    }
    assert_eq!((upstream.count(), waiting(&node)), (4, 0.0));
}

#[test]
fn a_request_that_has_waited_obeys_the_current_configuration() {
    let queue = "rate_limits: [{concurrent: 1, queue: {max: 3, timeout: 60s}}]\n";
    let budget = "budgets: [{limit_usd: 0.000000001, every: 1d, enforcement: strict}]";
    for (change, status) in [("active: false", 403), (budget, 429), ("tags: {a: b}", 200)] {
        let (upstream, allow) = held();
        let conf =
            |more: &str| Conf::for_upstream(upstream.address).limited(&format!("{queue}{more}"));
        let node = Node::start(&conf(""));
        let mut first = send(&node, KEY);
        eventually("it runs", || (upstream.count() == 1).then_some(()));
        let queued = [send(&node, KEY), send(&node, KEY)];
        eventually("they wait", || (waiting(&node) == 2.0).then_some(()));
        node.write_conf(&conf(change));
        assert_eq!(node.admin("POST", "/api/reload").status(), 200);
        let sent = if status == 200 { 3 } else { 1 };
        (0..sent).for_each(|_| allow.send(()).unwrap());
        assert_eq!(first.answer().status(), 200);
        for mut connection in queued {
            assert_eq!(connection.answer().status(), status, "{change}");
        }
        assert_eq!(upstream.count(), sent);
    }
}

#[test]
fn a_request_that_has_waited_is_routed_again() {
    let (upstream, allow) = held();
    let mut conf = Conf::for_upstream(upstream.address)
        .limited("rate_limits: [{concurrent: 1, queue: {max: 3, timeout: 5m}}]");
    let node = Node::start(&conf);
    let mut first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    let mut queued = send(&node, KEY);
    eventually("it waits", || (waiting(&node) == 1.0).then_some(()));
    conf.keys = conf.keys.replace("{name: openai}, ", "");
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    (0..2).for_each(|_| allow.send(()).unwrap());
    assert_eq!(
        [first.answer().status(), queued.answer().status()],
        [200, 403]
    );
    assert_eq!(upstream.count(), 1);
}

#[test]
fn waiting_requests_follow_every_change_of_their_limit() {
    let (upstream, allow) = held();
    let conf = |most: u32, more: &str| {
        let limit = format!("{{concurrent: {most}, queue: {{max: 9, timeout: 60s}}}}");
        Conf::for_upstream(upstream.address).limited(&format!("rate_limits: [{limit}]\n{more}"))
    };
    let node = Node::start(&conf(1, ""));
    let mut all: Vec<Connection> = (0..5).map(|_| send(&node, KEY)).collect();
    for (most, more, running, queued) in [
        (1, "", 1, 4.0),
        (2, "", 2, 3.0),
        (4, "", 4, 1.0),
        (5, "active: false", 4, 0.0),
    ] {
        node.write_conf(&conf(most, more));
        assert_eq!(node.admin("POST", "/api/reload").status(), 200);
        eventually("the queue follows", || {
            ((upstream.count(), waiting(&node)) == (running, queued)).then_some(())
        });
    }
    (0..4).for_each(|_| allow.send(()).unwrap());
    let mut statuses: Vec<u16> = all.iter_mut().map(|it| it.answer().status()).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 200, 200, 403]);
}

#[test]
fn a_key_cannot_fill_a_queue_against_another() {
    for slots in [
        "rate_limits: [{concurrent: 2, queue: {max: 2, timeout: 5m}}]",
        "capacity: 2\nqueue: {max: 2, timeout: 5m}",
    ] {
        let (upstream, allow) = held();
        let mut conf = Conf::for_upstream(upstream.address);
        conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, slots)
            + &provider(
                "anthropic",
                "anthropic",
                upstream.address,
                OPENAI_SECRET,
                "",
            );
        let node = Node::start(&conf);
        let [first, second, third, mut newest] =
            [(1, 0.0), (2, 0.0), (2, 1.0), (2, 2.0)].map(|expected| {
                let connection = send(&node, KEY);
                eventually("it runs or waits", || {
                    ((upstream.count(), waiting(&node)) == expected).then_some(())
                });
                connection
            });
        let mut other = Connection::open(node.data);
        other.ask(&Ask::post(CHAT, &chat("gpt-4o-mini", 777)).bearer(OTHER_KEY));
        assert_eq!(newest.answer().status(), 429, "{slots}");
        // The key without a running request overtakes the other one.
        allow.send(()).unwrap();
        let body = eventually("the slot is taken", || Some(upstream.seen().get(2)?.json()));
        assert!(body.to_string().contains("777"), "{slots}: {body}");
        (0..3).for_each(|_| allow.send(()).unwrap());
        for mut connection in [first, second, third, other] {
            assert_eq!(connection.answer().status(), 200, "{slots}");
        }
    }
}

#[test]
fn a_client_that_leaves_gives_up_its_place_in_the_queue() {
    let (upstream, allow) = held();
    let lines = "rate_limits: [{concurrent: 1, queue: {max: 1, timeout: 600s}}]\n";
    let node = Node::start(&Conf::for_upstream(upstream.address).limited(lines));
    let _first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    let impatient = send(&node, KEY);
    eventually("it waits", || (waiting(&node) == 1.0).then_some(()));
    impatient.leave();
    eventually("it has left", || (waiting(&node) == 0.0).then_some(()));
    let mut next = send(&node, KEY);
    eventually("the next waits", || (waiting(&node) == 1.0).then_some(()));
    (0..2).for_each(|_| allow.send(()).unwrap());
    assert_eq!((next.answer().status(), upstream.count()), (200, 2));
}

#[test]
fn a_request_waits_no_longer_than_the_queue_allows() {
    let (upstream, _allow) = held();
    let lines = "rate_limits: [{concurrent: 1, queue: {max: 3, timeout: 100ms}}]\n";
    let node = Node::start(&Conf::for_upstream(upstream.address).limited(lines));
    let _first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    let refused = node.post(CHAT, &chat("gpt-4o-mini", 5));
    assert_eq!(refused.status(), 429, "{}", refused.text());
    assert_eq!(
        refused.header("x-tyr-limit"),
        Some("virtual_key/demo/concurrent")
    );
    let text = refused.text();
    assert!(text.contains("has timed out in its queue"), "{text}");
}

#[test]
fn requests_without_a_client_leave_room_for_others() {
    let (upstream, allow) = held();
    let conf = Conf::for_upstream(upstream.address)
        .limited("budgets: [{limit_usd: 100, every: 1d, enforcement: strict}]")
        .server("max_requests: 2");
    let node = Node::start(&conf);
    let mut sent = 0;
    for round in 1..=2 {
        let clients = [send(&node, KEY), send(&node, KEY)];
        sent += 2;
        eventually("both run", || (upstream.count() == sent).then_some(()));
        clients.into_iter().for_each(Connection::leave);
        // One is cancelled.
        node.records_exactly(sent - 1);
        let mut next = send(&node, KEY);
        sent += 1;
        eventually("it runs", || (upstream.count() == sent).then_some(()));
        (0..3).for_each(|_| allow.send(()).unwrap());
        assert_eq!(next.answer().status(), 200);
        let records = node.records_exactly(sent);
        let cancelled = records.iter().filter(|record| record.basis != "reported");
        assert_eq!(cancelled.count(), round, "{records:?}");
    }
}

#[test]
fn too_many_requests_are_refused_and_running_ones_live() {
    let (upstream, allow) = held();
    let conf = Conf::for_upstream(upstream.address).server("max_requests: 1");
    let node = Node::start(&conf);
    let mut first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    let refused = node.post(CHAT, &chat("gpt-4o-mini", 5));
    assert_eq!(refused.status(), 503, "{}", refused.text());
    assert_eq!(refused.header("retry-after"), Some("1"));
    let body: Value = refused.json();
    assert_eq!(body["error"]["code"], "overloaded");
    assert_eq!(node.readyz(), Some(200));
    allow.send(()).unwrap();
    assert_eq!(first.answer().status(), 200);
}

#[test]
fn a_refusal_for_overload_keeps_the_connection() {
    let (upstream, allow) = held();
    let conf = Conf::for_upstream(upstream.address).server("max_requests: 1");
    let node = Node::start(&conf);
    let mut first = send(&node, KEY);
    eventually("it runs", || (upstream.count() == 1).then_some(()));
    let mut second = send(&node, KEY);
    assert_eq!(second.answer().status(), 503);
    second.ask(&Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(KEY));
    assert_eq!(second.answer().status(), 503);
    // A large body is not worth reading.
    let large = json!({"model": "gpt-4o-mini", "user": "x".repeat(100_000)});
    second.ask(&Ask::post(CHAT, &large).bearer(KEY));
    assert_eq!(second.answer().header("connection"), Some("close"));
    allow.send(()).unwrap();
    assert_eq!(first.answer().status(), 200);
}

#[test]
fn a_thread_that_stays_late_refuses_a_part_of_the_requests() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address).server("threads: 1");
    conf.server
        .retain(|line| !line.starts_with("max_thread_delay"));
    let node = Node::start(&conf.server("max_thread_delay: 1ms"));
    // More work for the node than for its client.
    let messages = vec![json!({"role": "user", "content": "a"}); 500];
    let ask = Ask::post(CHAT, &json!({"model": "gpt-4o-mini", "messages": messages})).bearer(KEY);
    let mut clients: Vec<_> = (0..100).map(|_| send(&node, KEY)).collect();
    let (mut served, mut refused) = (0, 0);
    let mut count = |client: &mut Connection| {
        let answer = client.answer();
        match answer.status() {
            200 => served += 1,
            _ => {
                assert_eq!(answer.header("retry-after"), Some("1"));
                assert!(answer.text().contains("is overloaded"), "{}", answer.text());
                refused += 1;
            }
        }
        refused > 0
    };
    // Each client sends its next request after an answer, so the queue never gets short.
    let deadline = Instant::now() + SOON;
    for number in (0..clients.len()).cycle() {
        let is_overloaded = count(&mut clients[number]);
        clients[number].ask(&ask);
        if is_overloaded {
            break;
        }
        assert!(Instant::now() < deadline, "no request is refused");
    }
    for client in &mut clients {
        count(client);
    }
    assert_eq!(upstream.count(), served, "no refused request is sent");
    let counted = node.metric("tyr_refusals_total", "reason=\"overloaded\"");
    assert_eq!(counted, f64::from(refused));
    assert_eq!(node.ask(&ask).status(), 200, "the load has ended");
}

#[test]
fn a_node_without_memory_refuses_new_requests() {
    let upstream = Upstream::chat();
    let conf = Conf::for_upstream(upstream.address).server("max_memory: 1MiB");
    let node = Node::start(&conf);
    let refused = eventually("its memory is known", || {
        let answer = node.post(CHAT, &chat("gpt-4o-mini", 5));
        (answer.status() == 503).then_some(answer)
    });
    assert_eq!(refused.json()["error"]["code"], "overloaded");
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_eq!(node.readyz(), Some(200));
}
