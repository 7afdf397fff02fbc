//! What one node learns of a provider, the others know.

use std::net::SocketAddr;
use std::time::Instant;

use super::Check;
use crate::harness::client::chat;
use crate::harness::{Conf, Upstream, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

#[test]
fn a_limited_key_is_asked_once_by_all_nodes() {
    let check = Check::begin("cooldowns");
    let limited = Upstream::start(|exchange| exchange.fail(429, &[("retry-after", "60")]));
    let port = limited.address.port();
    let mut plan = Plan::limited("");
    plan.also = vec![limited.address];
    plan.conf = Box::new(move |mock| {
        let provider = SocketAddr::from((mock.ip(), port));
        counting(Conf::for_upstream(provider), "")
    });
    let fleet = Fleet::start(3, plan);
    assert_eq!(fleet.nodes[0].ask(&chat(2)).status(), 429);
    let begun = Instant::now();
    for node in &fleet.nodes {
        eventually("the cooldown is known", || {
            let health = node.admin("GET", "/api/health/providers").json();
            let cooldown = &health["providers"][0]["keys"][0]["cooldowns"][0];
            (cooldown["reason"] == "rate_limited").then_some(())
        });
    }
    check.measured(
        format!(
            "all nodes know a cooldown after {} ms",
            begun.elapsed().as_millis()
        ),
        "200 ms",
    );
    for node in &fleet.nodes {
        let answer = node.ask(&chat(2));
        assert_eq!(answer.status(), 429);
        assert!(answer.header("retry-after").is_some());
    }
    assert_eq!(limited.count(), 1);
}
