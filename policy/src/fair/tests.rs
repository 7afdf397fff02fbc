//! Fair limits on one node. The cluster's simulation has the figures under random load.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{FairBalancer, MAX_TENANTS, TenantShare};
use crate::testing::{self, NOW, World, candidates, demand};
use crate::{
    ActualUsage, CounterId, CounterTable, Limit, LimitSource, Rejection, Reservation, Timestamp,
    Tokens, VirtualKey, admit, preview,
};

mod provider_quota;

#[derive(Debug)]
struct Configured(Weak<Limit>);

impl LimitSource for Configured {
    fn limit(&self, _: &CounterId, _: Timestamp) -> Option<Limit> {
        self.0.upgrade().as_deref().cloned()
    }
}

/// A node whose first limit is fair. All keys belong to one team.
struct Node {
    world: World,
    limit: Arc<Limit>,
    balancer: FairBalancer,
    now: Timestamp,
}

fn key(name: &str) -> VirtualKey {
    VirtualKey {
        team: Some("red".into()),
        ..testing::key(name)
    }
}

impl Node {
    fn new(limits: &[(&'static str, &[&str])]) -> Self {
        Self::changed(limits, |_| {})
    }

    fn changed(limits: &[(&'static str, &[&str])], change: impl Fn(&mut Limit)) -> Self {
        let table = Arc::new(CounterTable::new());
        let world = World::with(&table, limits, change);
        let limit = Arc::new(world.limits().next().unwrap().clone());
        table.set_limit_source(Box::new(Configured(Arc::downgrade(&limit))));
        let mut node = Self {
            world,
            limit,
            balancer: FairBalancer::new(table),
            now: NOW,
        };
        node.pass(1);
        node
    }

    fn pass(&mut self, seconds: u64) {
        self.pass_tenths(seconds * 10);
    }

    fn pass_tenths(&mut self, tenths: u64) {
        for _ in 0..tenths {
            self.now = self.now.plus(Duration::from_millis(100));
            self.balancer
                .run_rounds(self.now, self.now.since(NOW), |_| 0);
        }
    }

    fn start(&self, name: &str) -> Result<Reservation, Box<Rejection>> {
        let decision = admit(
            &self.world.snapshot,
            &key(name),
            None,
            &candidates(&demand()),
            self.now,
        );
        decision.into_result().map(|admitted| admitted.reservation)
    }

    /// Returns how many of these requests are served.
    fn send(&self, name: &str, count: usize) -> usize {
        let usage = ActualUsage {
            requests: 1,
            tokens: Tokens(10).into(),
            ..ActualUsage::default()
        };
        let mut served = 0;
        for reservation in (0..count).flat_map(|_| self.start(name)) {
            let _ = reservation.settle(&usage, self.now);
            served += 1;
        }
        served
    }

    fn first_share(&self) -> TenantShare {
        self.limit.shares().remove(0)
    }
}

#[test]
fn a_share_is_lent_taken_back_and_lent_again() {
    let mut node = Node::new(&[("team", &["100 requests/10s fair"])]);
    for (chat_rate, batch_gets) in [(0, 270..=350), (1, 160..=210), (0, 260..=310)] {
        let mut batch = 0;
        for _ in 0..100 {
            batch += node.send("batch", 30);
            assert_eq!(node.send("chat", chat_rate), chat_rate);
            node.pass_tenths(3);
        }
        assert!(batch_gets.contains(&batch), "{batch} of {batch_gets:?}");
    }
}

#[test]
fn a_burst_leaves_room_and_its_retry_delay_is_enough() {
    let mut node = Node::new(&[("team", &["100 requests/1m fair"])]);
    assert_eq!(node.send("batch", 1_000), 50);
    node.pass(1);
    assert_eq!(node.send("chat", 5), 5);
    // The delay includes the headroom of a new tenant from the next round on.
    node.pass(1);
    let mut rejection = node.start("batch").unwrap_err();
    assert!(rejection.share.as_ref().unwrap().is_paced);
    // A dry run adds no demand.
    assert!(rejection.unmet_demand.take().is_some());
    let dry_run = preview(
        &node.world.snapshot,
        &key("batch"),
        None,
        &candidates(&demand()),
        node.now,
    );
    assert_eq!(dry_run.outcome.unwrap_err(), rejection);
    node.pass(rejection.retry_after.as_secs() + 1);
    assert_eq!(node.send("batch", 1), 1);
}

#[test]
fn a_paced_request_takes_the_next_choice() {
    let node = Node::new(&[("openai", &["100 requests/1m fair"])]);
    assert_eq!(node.send("batch", 200), 200);
    assert_eq!(node.world.levels(node.now), [(50, 0)]);
}

#[test]
fn demand_is_the_real_usage_that_own_limits_allow() {
    let mut node = Node::new(&[
        ("global", &["10000 tokens/1h strict fair"]),
        ("team", &["5 requests/1h"]),
    ]);
    assert_eq!(node.send("batch", 100), 5);
    node.pass(1);
    // The average is over half a window.
    assert_eq!(node.first_share().demand, 2 * 5 * 10);
    assert_eq!(node.first_share().tenant.to_string(), "team 'red'");
}

#[test]
fn one_of_two_slots_returns_to_a_refused_key() {
    let mut node = Node::new(&[("team", &["2 concurrent fair"])]);
    for second in 0..20 {
        let batch: Vec<_> = (0..5).flat_map(|_| node.start("batch")).collect();
        let chat = node.start("chat");
        match second {
            0 => assert_eq!(batch.len(), 2),
            1..5 => {}
            _ => assert!(batch.len() == 1 && chat.is_ok(), "in second {second}"),
        }
        node.pass(1);
    }
}

#[test]
fn shares_end_when_the_balancer_stops() {
    let mut node = Node::new(&[("team", &["100 requests/1m fair"])]);
    node.now = node.now.plus(Duration::from_secs(5));
    assert_eq!(node.send("batch", 200), 100);
}

#[test]
fn a_shadow_limit_paces_nobody() {
    let node = Node::new(&[("team", &["100 requests/1m fair shadow"])]);
    assert_eq!(node.send("batch", 200), 200);
}

#[test]
fn tenants_are_bounded_and_forgotten() {
    let mut node = Node::new(&[("team", &["100000 requests/10s fair"])]);
    for number in 0..MAX_TENANTS + 10 {
        assert_eq!(node.send(&number.to_string(), 1), 1);
    }
    node.pass(1);
    assert_eq!(node.limit.shares().len(), MAX_TENANTS + 1);
    node.now = node.now.plus(Duration::from_secs(60));
    node.pass(1);
    assert_eq!(node.limit.shares(), []);
}

#[test]
fn a_lasting_mild_overload_spares_a_modest_tenant() {
    // At a site, the hub's usage appears in the counter without any tenant.
    for (hub_rate, batch_rate) in [(0, 3), (0, 4), (1, 2), (1, 20)] {
        let mut node = Node::new(&[("team", &["100 requests/10s fair"])]);
        let mut used = 0;
        let mut refused_steps = Vec::new();
        for step in 0..200 {
            let epoch = node.limit.id.epoch(node.now);
            node.limit
                .counter()
                .change_remote(epoch, 0, hub_rate, node.now);
            used += hub_rate + node.send("batch", batch_rate) as u64;
            if step % 3 == 0 {
                match node.send("chat", 1) {
                    0 => refused_steps.push(step),
                    _ => used += 1,
                }
            }
            node.pass_tenths(3);
        }
        // The average of demand lags, so the very first window can still fill up.
        assert!(
            refused_steps.iter().all(|step| (30..=33).contains(step)),
            "{refused_steps:?}"
        );
        assert!(used >= 6 * 88, "{used}");
    }
}
