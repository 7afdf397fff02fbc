use super::*;
use crate::fair::Tenant;
use crate::scope::ScopeKind;
use crate::testing::NOW;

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

fn wait(cause: WaitCause) -> Wait {
    Wait {
        cause,
        ..Wait::for_slot("limit".into())
    }
}

/// Returns a table with requests of these keys. The waiting ones have the tickets 1, 2 and so on.
fn table(running: &str, waiting: &str, cause: WaitCause) -> QueueTable {
    let (mut table, wait) = (QueueTable::default(), wait(cause));
    for key in running.split_whitespace() {
        table.add_running(&wait.queue, &caller(key));
    }
    for key in waiting.split(' ') {
        table.enter(&wait, &caller(key), NOW, 100).unwrap();
    }
    table
}

/// Returns the request that has just got a turn.
fn turn(table: &mut QueueTable) -> Option<QueueTicket> {
    match table.take_events()[..] {
        [QueueEvent::Turn(ticket)] => Some(ticket),
        [] => None,
        ref events => panic!("{events:?}"),
    }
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
        let (mut table, queue) = (table(running, waiting, WaitCause::NoSlot), "limit".into());
        let mut order = Vec::new();
        table.wake();
        while let Some(ticket) = turn(&mut table) {
            let key = waiting.split(' ').nth(ticket as usize - 1).unwrap();
            table.leave(&queue, key, ticket, NOW);
            order.push(key);
        }
        assert_eq!(order.join(" "), expected);
        for key in running.split_whitespace() {
            table.remove_running(&queue, &caller(key));
        }
        assert!(table.contended.is_empty() && table.uncontended.is_empty());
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
        let mut table = table(running, waiting, WaitCause::NoSlot);
        let max = table.waiting();
        let ticket = table.enter(&wait(WaitCause::NoSlot), &caller(newcomer), NOW, max as u32);
        let displaced = Vec::from_iter(expected.map(|index| QueueEvent::Displaced(index + 1)));
        assert_eq!(table.take_events(), displaced, "{waiting} and {newcomer}");
        assert_eq!(
            (ticket.is_some(), table.waiting()),
            (expected.is_some(), max)
        );
    }
}

#[test]
fn nobody_overtakes_a_request_that_has_its_turn() {
    let (mut table, wait) = (table("", "a b", WaitCause::NoSlot), wait(WaitCause::NoSlot));
    table.wake();
    table.wake();
    assert_eq!(turn(&mut table), Some(1));
    // The limit was full again, but another request has ended meanwhile.
    assert!(table.return_turn(&wait, "a", 1));
    assert_eq!(turn(&mut table), Some(1));
    table.leave(&wait.queue, "a", 1, NOW);
    assert_eq!(turn(&mut table), Some(2), "the limit may have more room");
}

#[test]
fn a_request_beyond_its_share_holds_up_nobody() {
    let mut table = table("", "a b", WaitCause::NoSlot);
    for _ in 0..2 {
        table.wake();
        for (key, ticket) in [("a", 1), ("b", 2)] {
            assert_eq!(turn(&mut table), Some(ticket));
            assert!(table.return_turn(&wait(WaitCause::OverShare), key, ticket));
        }
        assert_eq!(turn(&mut table), None);
    }
}

#[test]
fn a_request_that_has_left_takes_no_turn() {
    let mut table = table("", "a b", WaitCause::NoSlot);
    table.leave(&"limit".into(), "a", 1, NOW);
    table.wake();
    assert_eq!(turn(&mut table), Some(2));
}

#[test]
fn a_request_without_room_is_polled_and_passed_over_with_its_key() {
    let mut table = table("", "a a b", WaitCause::NoRoom);
    table.wake();
    assert_eq!(turn(&mut table), None);
    table.poll();
    for (key, ticket) in [("a", 1), ("b", 3)] {
        assert_eq!(turn(&mut table), Some(ticket));
        assert!(table.return_turn(&wait(WaitCause::NoRoom), key, ticket));
    }
    assert_eq!(turn(&mut table), None);
}
