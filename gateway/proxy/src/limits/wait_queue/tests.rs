use policy::{ScopeKind, Tenant};
use tokio::sync::oneshot::error::TryRecvError;

use super::*;

/// The first letter of a key names its team. Team `w` has weight 3.
fn caller(key: &str) -> QueueCaller {
    QueueCaller {
        key: key.into(),
        team: Tenant {
            kind: ScopeKind::Team,
            name: key[..1].into(),
        },
        weight: if key.starts_with('w') { 3 } else { 1 },
    }
}

fn enter<'a>(queues: &'a WaitQueues, key: &str) -> QueuePlace<'a> {
    queues
        .enter(&"limit".into(), &caller(key), 100, WaitCause::NoSlot)
        .unwrap()
}

fn run(queues: &WaitQueues, keys: &str) -> Vec<RunningRequest> {
    keys.split_whitespace()
        .map(|key| queues.count_running(&"limit".into(), caller(key)))
        .collect()
}

fn gets_turn(place: &mut QueuePlace<'_>) -> bool {
    place.turn.try_recv().is_ok()
}

#[test]
fn turns_follow_running_requests_and_weights() {
    for (running, waiting, expected) in [
        ("", "a a a b", "a b a a"),
        ("", "a1 a1 a2", "a1 a2 a1"),
        ("", "a1 a2 a3 b b", "a1 b a2 b a3"),
        ("a", "a b b", "b b a"),
        ("a1", "a1 a2", "a2 a1"),
        ("a w w", "a w", "w a"),
        ("", "a a w w w w", "w w w a w a"),
    ] {
        let queues = WaitQueues::default();
        let running = run(&queues, running);
        let mut places: Vec<_> = waiting.split(' ').map(|key| enter(&queues, key)).collect();
        let mut order = Vec::new();
        queues.wake();
        while let Some(next) = places.iter_mut().position(gets_turn) {
            order.push(places.remove(next).key.to_string());
        }
        assert_eq!(order.join(" "), expected);
        drop(running);
        let table = queues.table.lock();
        assert!(queues.is_empty() && table.contended.is_empty() && table.uncontended.is_empty());
    }
}

#[test]
fn a_full_queue_drops_the_newest_request_of_its_longest_part() {
    for (running, waiting, newcomer, expected) in [
        ("", "a a a b", "c", Some(2)),
        ("", "a a a b", "a", None),
        ("", "a a b", "b", None),
        ("", "a1 a1", "a2", Some(1)),
        ("", "a1 a2 a3", "b", Some(2)),
        ("", "a1 a2 b b", "a3", None),
        ("a", "a", "b", Some(0)),
        ("a", "b", "a", None),
    ] {
        let queues = WaitQueues::default();
        let _running = run(&queues, running);
        let mut places: Vec<_> = waiting.split(' ').map(|key| enter(&queues, key)).collect();
        let place = queues.enter(
            &"limit".into(),
            &caller(newcomer),
            places.len().try_into().unwrap(),
            WaitCause::NoSlot,
        );
        let displaced = places
            .iter_mut()
            .position(|place| place.turn.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(displaced, expected, "{waiting} and {newcomer}");
        assert_eq!(place.is_some(), expected.is_some());
        assert_eq!(queues.len(), places.len());
    }
}

#[test]
fn a_turn_does_not_protect_a_place() {
    let queues = WaitQueues::default();
    let _running = run(&queues, "a");
    let mut first = enter(&queues, "a");
    queues.wake();
    let mut second = queues
        .enter(&"limit".into(), &caller("b"), 1, WaitCause::NoSlot)
        .unwrap();
    first.return_turn(WaitCause::NoSlot);
    assert_eq!(first.turn.try_recv(), Err(TryRecvError::Closed));
    queues.wake();
    assert!(gets_turn(&mut second));
}

#[test]
fn nobody_overtakes_a_request_that_has_its_turn() {
    let queues = WaitQueues::default();
    let [mut first, mut second] = ["a", "b"].map(|key| enter(&queues, key));
    queues.wake();
    queues.wake();
    assert!(gets_turn(&mut first) && !gets_turn(&mut second));
    // The limit was full again, but another request has ended meanwhile.
    first.return_turn(WaitCause::NoSlot);
    assert!(gets_turn(&mut first) && !gets_turn(&mut second));
    drop(first);
    assert!(gets_turn(&mut second), "the limit may have more room");
}

#[test]
fn a_request_beyond_its_share_holds_up_nobody() {
    let queues = WaitQueues::default();
    let mut places = ["a", "b"].map(|key| enter(&queues, key));
    for _ in 0..2 {
        queues.wake();
        for place in &mut places {
            assert!(gets_turn(place));
            place.return_turn(WaitCause::OverShare);
        }
        assert!(!places.iter_mut().any(gets_turn));
    }
}

#[test]
fn a_request_that_has_left_takes_no_turn() {
    let queues = WaitQueues::default();
    drop(enter(&queues, "a"));
    let mut second = enter(&queues, "b");
    queues.wake();
    assert!(gets_turn(&mut second));
    // Its turn came, but it left without noticing.
    let third = enter(&queues, "c");
    let mut fourth = enter(&queues, "d");
    drop(second);
    drop(third);
    assert!(gets_turn(&mut fourth));
}

#[test]
fn a_request_without_room_is_polled_and_holds_up_only_its_own_key() {
    let queues = WaitQueues::default();
    let mut places = ["a", "a", "b"].map(|key| {
        let place = queues.enter(&"limit".into(), &caller(key), 100, WaitCause::NoRoom);
        place.unwrap()
    });
    let turns = |places: &mut [QueuePlace<'_>; 3]| places.each_mut().map(gets_turn);
    queues.wake();
    assert_eq!(turns(&mut places), [false; 3]);
    queues.poll();
    assert_eq!(turns(&mut places), [true, false, false]);
    places[0].return_turn(WaitCause::NoRoom);
    assert_eq!(turns(&mut places), [false, false, true]);
    places[2].return_turn(WaitCause::NoRoom);
    assert_eq!(turns(&mut places), [false; 3]);
}
