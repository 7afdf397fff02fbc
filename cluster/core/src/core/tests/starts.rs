//! Nodes that start without a local copy.

use super::*;

fn caught_up(bench: &Bench) -> bool {
    bench.core.view(bench.now()).caught_up
}

/// A node without a local copy, while the store is unreachable.
fn empty() -> Bench {
    let mut bench = Bench::new();
    bench.core.start_empty();
    bench.tell(Input::Store(StoreReply::LoadCells(Err(()))));
    bench
}

#[test]
fn a_node_that_kept_something_serves_after_ten_seconds_and_one_that_did_not_never() {
    let mut kept = Bench::new();
    kept.tell(Input::Store(StoreReply::LoadCells(Err(()))));
    kept.pass(11_000);
    assert!(caught_up(&kept));
    let mut nothing = empty();
    nothing.pass(120_000);
    assert!(!caught_up(&nothing));
    // The store is back: it sends the counts at once, and the entities with the next read.
    nothing.tell(Input::Store(StoreReply::LoadCells(Ok(Vec::new()))));
    nothing.pass(1_000);
    assert!(!caught_up(&nothing));
    nothing.order(Command::Applied { revision: 0 });
    nothing.pass(1_000);
    assert!(caught_up(&nothing));
}

#[test]
fn a_node_that_kept_nothing_waits_for_the_entities_of_a_peer_too() {
    let mut bench = empty();
    bench.link(5, origin(2, 20));
    bench.frame(5, Frame::Applied { revision: 7 });
    bench.frame(5, Frame::CaughtUp);
    bench.pass(500);
    assert!(!caught_up(&bench), "it has the counts and no entities");
    bench.order(Command::Applied { revision: 6 });
    bench.pass(500);
    assert!(!caught_up(&bench), "not all of them");
    bench.order(Command::Applied { revision: 7 });
    bench.pass(100);
    assert!(caught_up(&bench));
}

#[test]
fn a_node_that_restarts_cleanly_is_never_missing() {
    let mut fleet = super::fleet::Fleet::whole(2);
    // Members are checked every 100 ms, so each round returns at another point of that cycle.
    for round in 0..10 {
        fleet.leave(1);
        fleet.pass(4_000 + 10 * round);
        fleet.restart(1, 20 + round);
        for _ in 0..400 {
            fleet.pass(10);
            assert!(!fleet.degraded(0).contains(&"partition"), "round {round}");
        }
    }
}
