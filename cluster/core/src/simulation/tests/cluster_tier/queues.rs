//! A cluster is as fair as a single node: the same traffic waits in the queues of 1, 3 and 10 nodes.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::strict::{SECOND, idle_world, strict};
use crate::simulation::load::{LimitOwner, LimitSpec, Request};
use crate::simulation::rng::SimRng;
use crate::simulation::scenario::Operation;
use crate::simulation::world::{SimEvent, World};

const LASTS: Duration = Duration::from_secs(40);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The traffic of one key.
#[derive(Clone, Copy, Debug)]
struct Client {
    per_second: f64,
    tokens: u64,
    /// True if it keeps its connections to one node, which is another one for each key.
    is_sticky: bool,
}

/// What one key has received.
#[derive(Clone, Copy, Debug)]
struct Service {
    percent_served: u32,
    mean_wait: Duration,
}

const fn client(per_second: f64, tokens: u64, is_sticky: bool) -> Client {
    Client {
        per_second,
        tokens,
        is_sticky,
    }
}

fn queued_world(limit: &LimitSpec, nodes: usize) -> World {
    let world = idle_world(limit.clone(), nodes, |scenario| {
        (scenario.queue_timeout, scenario.load.keys) = (TIMEOUT, 2);
    });
    if let [node] = &world.nodes[..] {
        // Like a node without a cluster.
        node.process
            .as_ref()
            .expect("it runs")
            .table
            .suspend_leases(true);
    }
    world
}

fn request(key: usize, tokens: u64, open_for: Duration) -> Request {
    Request {
        key,
        predicted: tokens,
        cached: 0,
        most: tokens,
        used: tokens,
        open_for,
    }
}

fn service(limit: &LimitSpec, clients: [Client; 2], nodes: usize) -> [Service; 2] {
    let mut world = queued_world(limit, nodes);
    for (key, client) in clients.iter().enumerate() {
        let (mut rng, gap) = (SimRng::new(key as u64), SECOND.div_f64(client.per_second));
        // The second key finds the queue of the first.
        let (mut at, mut node) = (5 * SECOND * key as u32, key);
        while at < LASTS {
            let request = request(key, client.tokens, rng.time(SECOND / 2, SECOND * 3 / 2));
            world.event_queue.after(
                at,
                SimEvent::Arrival {
                    node: node % nodes,
                    request,
                },
            );
            at += rng.time(gap / 2, gap * 3 / 2);
            node += usize::from(!client.is_sticky);
        }
    }
    world.pass(LASTS + TIMEOUT + 2 * SECOND);
    [0, 1].map(|key| {
        let all = world
            .queued
            .iter()
            .filter(|(request, ..)| request.key == key);
        let count = all.clone().count() as u32;
        let served = all.clone().filter(|(.., is_admitted)| *is_admitted).count() as u32;
        Service {
            percent_served: served * 100 / count,
            mean_wait: all.map(|(_, waited, _)| *waited).sum::<Duration>() / count,
        }
    })
}

#[test]
fn simulation_of_a_cluster_serves_whom_one_node_serves() {
    let slots = |amount| strict(Unit::Concurrent, "", WindowKind::Sliding, amount);
    let tokens = strict(Unit::Tokens, "5s", WindowKind::Sliding, 24_000);
    let requests = strict(Unit::Requests, "5s", WindowKind::Sliding, 25);
    let mut faults = Vec::new();
    // The last numbers are the least that each key gets, in percent of its requests.
    for (limit, clients, least) in [
        // A batch job beside a chat.
        (
            slots(2),
            [client(4.0, 1, true), client(0.4, 1, true)],
            [35, 100],
        ),
        (
            slots(20),
            [client(30.0, 1, false), client(4.0, 1, true)],
            [50, 100],
        ),
        (
            requests,
            [client(8.0, 1, true), client(1.0, 1, false)],
            [40, 100],
        ),
        // Two batch jobs.
        (
            slots(20),
            [client(25.0, 1, false), client(25.0, 1, true)],
            [35, 35],
        ),
        // Small requests beside prompts of a third of the limit, and of nearly all of it.
        (
            tokens.clone(),
            [client(3.5, 950, false), client(0.08, 8_000, true)],
            [95, 100],
        ),
        (
            tokens,
            [client(2.0, 950, false), client(0.08, 22_000, true)],
            [100, 0],
        ),
    ] {
        for (enforcement, of) in [
            (Enforcement::Eventual, LimitOwner::Global),
            (Enforcement::Strict, LimitOwner::Team),
        ] {
            let limit = LimitSpec {
                of,
                enforcement,
                ..limit.clone()
            };
            let single = service(&limit, clients, 1);
            for nodes in [3, 10] {
                let fleet = service(&limit, clients, nodes);
                let is_alike = |key: usize| {
                    let (single, fleet) = (single[key], fleet[key]);
                    fleet.percent_served.min(single.percent_served) >= least[key]
                        && fleet.percent_served * 100 >= single.percent_served * 85
                        && fleet.mean_wait <= single.mean_wait * 3 / 2 + SECOND / 2
                };
                if !(0..2).all(is_alike) {
                    faults.push(format!(
                        "{limit:?}, {clients:?}: {single:?} on one node, {fleet:?} on {nodes}"
                    ));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn simulation_of_a_crashed_node_ends_its_standing_claims() {
    let limit = LimitSpec {
        enforcement: Enforcement::Eventual,
        ..strict(Unit::Concurrent, "", WindowKind::Sliding, 1)
    };
    let mut world = queued_world(&limit, 3);
    for (node, key) in [(0, 0), (1, 1), (0, 0)] {
        world.arrive(node, request(key, 1, SECOND));
        world.pass(SECOND / 4);
    }
    world.apply_operation(Operation::Crash {
        node: 1,
        with_host: true,
    });
    world.pass(SECOND);
    assert_eq!(
        world.observations.admitted, 1,
        "the slot is kept for the other key"
    );
    world.pass(3 * SECOND);
    assert_eq!(world.observations.admitted, 2);
}
