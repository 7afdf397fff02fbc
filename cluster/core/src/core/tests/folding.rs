//! Only processes that have certainly ended are folded.

use super::trust::row;
use super::*;
use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow};

const HOUR_MS: u64 = 3_600_000;

fn started(node: u128, hours_ago: u64) -> Origin {
    origin(node, WALL - hours_ago * HOUR_MS)
}

#[test]
fn a_process_that_may_run_is_not_folded_however_old_it_is() {
    let me = started(1, 30);
    let mut bench = Bench::with(|config| config.me = me);
    let silent = |process, hours| HeartbeatRow {
        stale_for: Duration::from_hours(hours),
        ..row(process)
    };
    let departed = |process, hours| HeartbeatRow {
        name: DEPARTED_NAME.to_owned(),
        ..silent(process, hours)
    };
    let rows = vec![
        row(started(2, 30 * 24)),
        row(started(3, 7)),
        row(started(4, 5)),
        silent(started(5, 30), 20),
        departed(started(6, 30), 5),
        departed(started(7, 30), 7),
    ];
    bench.tell(Input::Store(StoreReply::ReadHeartbeats(Ok(rows))));
    let ended = bench.core.ended_processes(bench.now());
    for (process, is_ended, what) in [
        (me, false, "the leader itself"),
        (started(1, 40), true, "the leader's previous process"),
        (started(2, 30 * 24), false, "has run for a month"),
        (started(3, 7), false, "has run for seven hours"),
        (started(3, 8), true, "was replaced seven hours ago"),
        (started(4, 8), false, "was replaced five hours ago"),
        (started(5, 30), false, "is silent, and may be cut off"),
        (started(6, 30), false, "shut down five hours ago"),
        (started(7, 30), true, "shut down seven hours ago"),
    ] {
        assert_eq!(ended.contains(process), is_ended, "{what}");
    }
}
