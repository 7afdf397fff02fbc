//! Cells that the store does not have, and their reported age.

use super::*;

/// Changes cells in each tick, so that some always have to be written.
fn change(bench: &mut Bench, counters: u64, tick: u64) {
    for number in 0..counters {
        let text = format!("virtual_key/k{number}/requests/1h/fixed");
        let id: CounterId = text.parse().expect("a counter");
        let counter = bench.table.counter(&id);
        let (me, now) = (origin(1, 10), bench.now());
        let used = crate::cell::Amounts {
            used: tick + 1,
            held: 0,
        };
        let (epoch, expires_at) = (id.epoch(now.wall), Timestamp(WALL + 3_600_000));
        let counter_sync = &mut bench.core.counter_sync;
        let key = counter_sync.set_own(&counter, epoch, used, expires_at);
        bench.core.store_sync.mark_dirty(me, &[key], now.mono);
    }
}

/// Runs under traffic and returns the largest reported lag. `answer`: the result of each write;
/// `None`: the store does not answer.
fn worst_lag(bench: &mut Bench, counters: u64, seconds: u64, answer: Option<bool>) -> Duration {
    let mut worst = Duration::ZERO;
    let mut due: Vec<Input> = Vec::new();
    for tick in 0..seconds * 20 {
        for input in std::mem::take(&mut due) {
            bench.tell(input);
        }
        for effect in bench.pass(50) {
            if let (Effect::Store(StoreRequest::FlushCells(cells)), Some(ok)) = (effect, answer) {
                let result = if ok { Ok(()) } else { Err(()) };
                due.push(Input::Store(StoreReply::FlushCells { cells, result }));
            }
        }
        // After the request, and before its answer.
        change(bench, counters, tick);
        worst = worst.max(bench.core.view(bench.now()).figures.flush_lag);
    }
    worst
}

#[test]
fn what_a_busy_node_lacks_in_a_store_that_follows_is_young() {
    let mut bench = Bench::serving();
    let lag = worst_lag(&mut bench, 3, 60, Some(true));
    assert!(lag >= Duration::from_millis(500), "{lag:?}");
    assert!(lag < Duration::from_secs(2), "{lag:?}");
}

#[test]
fn more_than_one_write_takes_is_as_old_as_a_round_of_writes() {
    let mut bench = Bench::serving();
    let counters = 3 * crate::message::BATCH_CELLS as u64;
    let lag = worst_lag(&mut bench, counters, 8, Some(true));
    assert!(lag < Duration::from_secs(4), "{lag:?}");
}

#[test]
fn what_a_store_does_not_take_grows_old() {
    for answer in [Some(false), None] {
        let mut bench = Bench::serving();
        let lag = worst_lag(&mut bench, 3, 20, answer);
        assert!(lag > Duration::from_secs(19), "{lag:?}");
    }
}

#[test]
fn an_outage_of_the_store_queues_written_cells_again() {
    let mut bench = Bench::serving();
    change(&mut bench, 3, 0);
    while bench.core.store_sync.next_dirty().is_some() {}
    for (result, queued) in [(Ok(()), 0), (Err(()), 3), (Ok(()), 3)] {
        bench.tell(Input::Store(StoreReply::RenewHeartbeat(result)));
        assert_eq!(bench.core.view(bench.now()).figures.unflushed, queued);
    }
}

#[test]
fn a_node_that_leaves_writes_its_written_cells_again() {
    let mut bench = Bench::serving();
    change(&mut bench, 3, 0);
    while bench.core.store_sync.next_dirty().is_some() {}
    let effects = bench.order(Command::Leave).into_iter();
    let written = effects.flat_map(|effect| match effect {
        Effect::Store(StoreRequest::FlushCells(cells)) => cells,
        _ => Vec::new(),
    });
    let of_keys = written.filter(|(_, cell)| cell.counter.starts_with("virtual_key/k"));
    assert_eq!(of_keys.count(), 3);
}

#[test]
fn own_and_loaded_cells_are_written_again_after_a_reconnect() {
    assert_written_again_after([StoreReply::Reconnected]);
}

#[test]
fn own_and_loaded_cells_are_written_again_after_an_outage() {
    assert_written_again_after([Err(()), Ok(())].map(StoreReply::RenewHeartbeat));
}

fn assert_written_again_after(replies: impl IntoIterator<Item = StoreReply>) {
    let mut bench = Bench::serving();
    let now = bench.now().wall;
    let id: CounterId = "team/a/requests/1h/fixed".parse().unwrap();
    let cell = crate::message::WireCell {
        counter: id.to_string().into(),
        epoch: id.epoch(now),
        ver: 0,
        used: 3,
        held: 0,
        expires_at: Timestamp(WALL + 3_600_000),
    };
    let (me, gone) = (origin(1, 10), origin(2, 5));
    bench.tell(Input::Store(StoreReply::LoadCells(Ok(vec![(gone, cell)]))));
    bench.core.counter_sync.publish_quota_record(2, now);
    let written = |bench: &mut Bench| {
        let mut origins = Vec::new();
        for effect in bench.pass(1_500) {
            if let Effect::Store(StoreRequest::FlushCells(cells)) = effect {
                origins.extend(cells.iter().map(|(origin, _)| *origin));
            }
        }
        origins.sort();
        origins.dedup();
        origins
    };
    assert_eq!(written(&mut bench), []);
    for reply in replies {
        bench.tell(Input::Store(reply));
    }
    assert_eq!(written(&mut bench), [me, gone]);
}
