//! Idle connections to a provider that a NAT gateway or a firewall has broken unnoticed.

use std::cell::Cell;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::harness::api::chat;
use crate::harness::conf::{OPENAI_SECRET, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Conf, Exchange, Node, Upstream};

const CONNECTIONS: usize = 8;

fn status(node: &Node) -> u16 {
    let answer = node.post("/v1/chat/completions", &chat("gpt-4o-mini", 5));
    answer.status()
}

/// A node with idle connections, on which the next request meets `fault`. New connections work.
fn start(fault: fn(&mut Exchange)) -> (Node, Upstream) {
    // Each connection has a thread.
    thread_local!(static IS_BROKEN: Cell<bool> = const { Cell::new(false) });
    let (all_open, requests) = (Barrier::new(CONNECTIONS), AtomicUsize::new(0));
    let upstream = Upstream::start(move |exchange| {
        if IS_BROKEN.get() {
            return fault(exchange);
        }
        if requests.fetch_add(1, Ordering::Relaxed) < CONNECTIONS {
            IS_BROKEN.set(true);
            all_open.wait();
        }
        exchange.json(200, &chat_completion("pong", 5, 5));
    });
    let mut conf = Conf::for_upstream(upstream.address);
    let lines = "timeouts: {first_byte: 3s}\nretries: {max: 1}";
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, lines)
        + &provider("anthropic", "anthropic", upstream.address, "unused", "");
    let node = Node::start(&conf);
    std::thread::scope(|scope| {
        for _ in 0..CONNECTIONS {
            scope.spawn(|| assert_eq!(status(&node), 200));
        }
    });
    (node, upstream)
}

#[test]
fn the_retry_after_a_reset_uses_a_new_connection() {
    let (node, upstream) = start(Exchange::hang_up);
    assert_eq!(status(&node), 200);
    assert_eq!(upstream.count(), CONNECTIONS + 2);
}

#[test]
fn the_request_after_a_timeout_uses_a_new_connection() {
    let (node, _upstream) = start(|exchange| {
        exchange.left_within(Duration::from_secs(20));
    });
    assert_eq!([status(&node), status(&node)], [504, 200]);
}
