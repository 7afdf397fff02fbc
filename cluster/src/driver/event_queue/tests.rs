use cluster_core::entity::Change;
use policy::Timestamp;

use super::*;

fn revoked(hash: &str) -> ClusterEvent {
    let text = String::new;
    let change = Change {
        at: Timestamp(1),
        actor: text(),
        peer: text(),
        action: text(),
        kind: text(),
        name: text(),
        before: None,
        after: None,
    };
    let hash = hash.to_owned();
    ClusterEvent::Revoked { hash, change }
}

fn duty(task: &str, term: u64) -> ClusterEvent {
    let (task, scope) = (task.to_owned(), "cluster".to_owned());
    ClusterEvent::RunTask { task, scope, term }
}

#[test]
fn newer_news_replaces_older_of_the_same_thing() {
    let event_queue = Arc::new(ClusterEventQueue::default());
    for event in [
        ClusterEvent::EntitiesChanged,
        revoked("a"),
        ClusterEvent::EntitiesChanged,
        revoked("b"),
        duty("prices", 1),
        duty("prices", 2),
        revoked("a"),
    ] {
        assert!(event_queue.push(event));
    }
    event_queue.close();
    let receiver = event_queue.receiver().unwrap();
    let wait = Duration::from_secs(5);
    for expected in [
        ClusterEvent::EntitiesChanged,
        revoked("b"),
        duty("prices", 2),
        revoked("a"),
    ] {
        assert_eq!(receiver.recv_timeout(wait), Ok(expected));
    }
    assert_eq!(receiver.recv_timeout(wait), Err(RecvError::Closed));
}

fn outcome(task: &str, bytes: usize) -> ClusterEvent {
    ClusterEvent::Outcome(cluster_core::message::Outcome {
        task: task.to_owned(),
        scope: String::new(),
        term: 1,
        hash: [0; 32],
        at: Timestamp(1),
        body: vec![0; bytes].into(),
    })
}

#[test]
fn what_waits_is_bounded_in_bytes_and_room_comes_back() {
    let event_queue = Arc::new(ClusterEventQueue::default());
    let large = 4 << 20;
    let kept = (0..100).filter(|task| event_queue.push(outcome(&task.to_string(), large)));
    assert_eq!(kept.count(), 15, "of 4 MiB and a little in 64 MiB");
    assert!(event_queue.push(revoked("small things still fit")));
    assert!(
        event_queue.push(outcome("0", large)),
        "in the place of its older one"
    );
    assert!(!event_queue.push(outcome("0", 9 * large)));
    let receiver = event_queue.receiver().unwrap();
    while receiver.recv_timeout(Duration::ZERO).is_ok() {}
    assert!(event_queue.push(outcome("99", 15 * large)));
}

#[test]
fn a_full_inbox_takes_newer_news_as_fast_as_an_empty_one() {
    let event_queue = Arc::new(ClusterEventQueue::default());
    for number in 0..MOST {
        assert!(event_queue.push(revoked(&number.to_string())));
    }
    assert!(!event_queue.push(revoked("one more")));
    let begun = Instant::now();
    for number in 0..MOST {
        assert!(event_queue.push(revoked(&number.to_string())));
    }
    // A linear search through the queue would take minutes.
    assert!(begun.elapsed() < Duration::from_secs(30));
    let receiver = event_queue.receiver().unwrap();
    assert_eq!(receiver.recv_timeout(Duration::ZERO), Ok(revoked("0")));
}

#[test]
fn there_is_one_receiver() {
    let event_queue = Arc::new(ClusterEventQueue::default());
    let receiver = event_queue.receiver().unwrap();
    assert!(event_queue.receiver().is_none());
    assert_eq!(
        receiver.recv_timeout(Duration::ZERO),
        Err(RecvError::Timeout)
    );
}

#[test]
fn whoever_waits_is_woken() {
    let event_queue = Arc::new(ClusterEventQueue::default());
    let receiver = event_queue.receiver().unwrap();
    let waits = std::thread::spawn(move || receiver.recv_timeout(Duration::from_secs(60)));
    assert!(event_queue.push(ClusterEvent::EntitiesChanged));
    assert_eq!(waits.join().unwrap(), Ok(ClusterEvent::EntitiesChanged));
}
