//! Whether the simulator does what it says: time, network and database.

use std::time::Duration;

use policy::Timestamp;

use super::super::clock::{NodeClock, true_time};
use super::super::database::{Client, Database};
use super::super::event_queue::EventQueue;
use super::super::links::{MAX_FRAMES_IN_FLIGHT, SimLinks};
use super::super::network_conditions::{NetworkConditions, NetworkPaths};
use super::super::rng::SimRng;
use crate::core::{StoreReply, StoreRequest};
use crate::message::{Frame, WireCell};
use crate::origin::{NodeKey, Origin};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn simulation_time_passes_in_order() {
    let mut event_queue = EventQueue::new();
    event_queue.at(SECOND * 2, 'c');
    event_queue.at(SECOND, 'a');
    event_queue.at(SECOND, 'b');
    assert_eq!(event_queue.next(SECOND * 3), Some('a'));
    event_queue.at(Duration::ZERO, 'A');
    assert_eq!(event_queue.now(), SECOND);
    let rest: Vec<_> = std::iter::from_fn(|| event_queue.next(SECOND * 3)).collect();
    assert_eq!(rest, ['b', 'A', 'c']);
    assert_eq!(event_queue.now(), SECOND * 3);
}

#[test]
fn simulation_clocks_drift_and_step() {
    let mut clock = NodeClock::new(500, -5_000);
    let hour = SECOND * 3_600;
    assert_eq!(
        clock.mono(hour, Duration::ZERO),
        hour + Duration::from_millis(1_800)
    );
    clock.step(6_000);
    let ahead = clock.wall(hour).since(true_time(hour));
    assert_eq!(ahead, Duration::from_millis(2_800));
}

#[test]
fn simulation_loses_and_doubles_datagrams() {
    let network_conditions = NetworkConditions {
        loss: 0.3,
        twice: 0.1,
        ..NetworkConditions::LOCAL
    };
    let mut paths = NetworkPaths::new(2, network_conditions);
    let mut rng = SimRng::new(1);
    let arrived = |paths: &NetworkPaths, rng: &mut SimRng| -> usize {
        (0..10_000).map(|_| paths.datagram(0, 1, rng).len()).sum()
    };
    let copies = arrived(&paths, &mut rng);
    assert!(
        (7_500..7_900).contains(&copies),
        "{copies} of 11,000 copies"
    );
    paths.cut(0, 1, SECOND);
    assert_eq!(arrived(&paths, &mut rng), 0);
    assert!(!paths.is_cut(1, 0));
    assert_eq!(paths.pair_cut_since(1, 0), Some(SECOND));
    paths.heal();
    assert!(arrived(&paths, &mut rng) > 0);
}

#[test]
fn simulation_links_keep_order_and_are_bounded() {
    let mut links = SimLinks::new(2);
    let link = links.add([0, 1], [1, 1], [NodeKey(1), NodeKey(2)]);
    let mut send = |number, now, delay| {
        let frame = Frame::Applied { revision: number };
        links.send(link, 0, frame, now, delay)
    };
    assert_eq!(send(1, SECOND, SECOND), Ok(Some(SECOND * 2)));
    // Sent later on a faster way, it still comes later.
    assert_eq!(send(2, SECOND, Duration::ZERO), Ok(None));
    for number in 3..=MAX_FRAMES_IN_FLIGHT as u64 {
        assert_eq!(send(number, SECOND, SECOND * 2), Ok(None));
    }
    assert_eq!(send(0, SECOND, SECOND), Err(()));
    let (arrived, next) = links.arrived(link, 0, SECOND * 2);
    let revisions: Vec<_> = arrived
        .into_iter()
        .map(|in_flight| in_flight.frame)
        .collect();
    assert_eq!(
        revisions,
        [1, 2].map(|revision| Frame::Applied { revision })
    );
    assert_eq!(next, Some(SECOND * 3));
    assert!(links.joined(1, 0));
    assert!(links.remove(link).is_some());
    assert!(!links.joined(1, 0));
}

fn client(node: u128) -> Client {
    Client {
        address: ([10, 0, 0, 1], 1).into(),
        origin: Origin {
            node: NodeKey(node),
            boot: 1,
        },
        name: format!("node-{node}"),
        region: String::new(),
    }
}

#[test]
fn simulation_database_gives_a_term_once() {
    let mut database = Database::default();
    let mut take = |node, now| {
        let (scope, task) = ("cluster".to_owned(), "prices".to_owned());
        let request = StoreRequest::TakeTerm { scope, task };
        match database.serve(&client(node), request, now) {
            StoreReply::TakeTerm { result, .. } => result.unwrap(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(take(1, SECOND), Some(1));
    assert_eq!(take(2, SECOND * 20), None);
    assert_eq!(take(2, SECOND * 22), Some(2));
    assert_eq!(take(1, SECOND * 23), None);
}

#[test]
fn simulation_database_cells_only_grow() {
    let mut database = Database::default();
    let me = client(1);
    for used in [5, 7, 6] {
        let cell = WireCell {
            counter: "a".into(),
            epoch: 3,
            ver: 1,
            used,
            held: 2,
            expires_at: Timestamp(u64::MAX),
        };
        let request = StoreRequest::FlushCells(vec![(me.origin, cell)]);
        let _ = database.serve(&me, request, SECOND);
    }
    assert_eq!(database.used(me.origin, &"a".into(), 3), 7);
    assert_eq!(database.cells().count(), 1);
}
