//! Sums and cells of the same processes count once, and a full table loses no usage.

use std::collections::BTreeSet;

use super::*;
use crate::fold::{Folded, TOTALS};
use crate::message::CAPABILITIES;
use crate::sums::{LoadBound, SUMS, marker};

fn credit(user: u64, used: u64) -> WireCell {
    WireCell {
        counter: format!("user/{user}/usd/never/fixed").into(),
        epoch: 0,
        ver: 0,
        used,
        held: 0,
        expires_at: Timestamp::NEVER,
    }
}

impl Bench {
    fn with_capacity(max_cells: usize) -> Self {
        let mut bench = Self::with(|config| {
            config.max_cells = max_cells;
            config.caps = CAPABILITIES;
        });
        bench.pass(10);
        bench.tell(Input::Store(StoreReply::ReadHeartbeats(Err(()))));
        bench.pass(90);
        bench.load(Vec::new());
        bench.pass(200);
        bench
    }

    fn load(&mut self, cells: Vec<(Origin, WireCell)>) {
        self.tell(Input::Store(StoreReply::LoadCells(Ok(cells))));
    }

    fn spent(&self, user: u64) -> u64 {
        let id: CounterId = credit(user, 0).counter.parse().unwrap();
        self.table.counter(&id).total(self.now().wall)
    }

    /// Returns the bound of the load that the node requests within two seconds.
    fn next_load(&mut self) -> Option<LoadBound> {
        self.pass(2_000)
            .into_iter()
            .find_map(|effect| match effect {
                Effect::Store(StoreRequest::LoadCells(bound)) => Some(bound),
                _ => None,
            })
    }
}

#[test]
fn cells_replace_their_part_of_a_sum_in_any_order() {
    let (a, b, other) = (origin(2, 20), origin(3, 30), origin(4, 40));
    let folded = Folded::from_entries([b]);
    let snapshots = [
        vec![(a, credit(1, 3))],
        vec![(other, credit(1, 100))],
        vec![marker(a), marker(b), (SUMS, credit(1, 7))],
        folded.markers().chain([(TOTALS, credit(1, 4))]).collect(),
    ];
    for order in 0..4 * 4 * 4 * 4 {
        let mut bench = Bench::with_capacity(1_000);
        for at in [
            order % 4,
            order / 4 % 4,
            order / 16 % 4,
            order / 64,
            0,
            1,
            2,
        ] {
            bench.load(snapshots[at].clone());
            assert!(bench.spent(1) <= 107, "order {order}");
        }
        assert_eq!(bench.spent(1), 107, "order {order}");
    }
}

#[test]
fn a_process_that_returns_with_new_usage_leaves_the_sums() {
    let (ended, silent) = (origin(3, 30), origin(2, 20));
    let mut bench = Bench::with_capacity(1_000);
    bench.load(vec![marker(ended), marker(silent), (SUMS, credit(1, 7))]);
    assert_eq!(bench.next_load(), None);
    bench.link(5, silent);
    let send = |bench: &mut Bench, ver, used| {
        let cell = WireCell {
            ver,
            ..credit(1, used)
        };
        bench.frame(5, bench.cells(silent, ver, vec![cell]));
    };
    // The sum had 3 of it, and it has used 2 more since.
    send(&mut bench, 1, 5);
    bench.frame(5, Frame::CaughtUp);
    assert_eq!(bench.spent(1), 7);
    assert!(bench.next_load().unwrap().linked.contains(&silent));
    bench.load(vec![marker(ended), (SUMS, credit(1, 4))]);
    assert_eq!(bench.spent(1), 9);
    send(&mut bench, 2, 6);
    assert_eq!(bench.spent(1), 10);
}

#[test]
fn only_peers_that_understand_sums_get_them() {
    for (caps, gets_sums) in [(CAPABILITIES, true), (CAP_VERSION_0_5, false)] {
        let ended = origin(3, 30);
        let mut bench = Bench::with_capacity(1_000);
        bench.load(vec![marker(ended), (SUMS, credit(1, 7))]);
        bench.core.local.config.caps = caps;
        bench.link(5, origin(2, 20));
        bench.frame(5, Frame::Digest(Vec::new()));
        let effects = bench.pass(2_000);
        let sent = frames(&effects);
        let is_sum = |frame: &&Frame| matches!(frame, Frame::Cells(it) if it.origin == SUMS);
        assert_eq!(sent.iter().any(is_sum), gets_sums);
        let set = Frame::Summed(BTreeSet::from([ended]));
        assert_eq!(sent.contains(&&set), gets_sums);
        assert!(sent.contains(&&Frame::CaughtUp));
        let is_write = |it: &Effect| matches!(it, Effect::Store(StoreRequest::FlushCells(_)));
        assert!(!effects.iter().any(is_write), "the store gets no sums");
    }
}

#[test]
fn a_table_warns_at_half_and_takes_sums_when_it_is_full() {
    let (peer, capacity) = (origin(2, 20), 40);
    let mut bench = Bench::with_capacity(capacity);
    bench.link(5, peer);
    bench.frame(5, Frame::CaughtUp);
    let mut state_with = |users: u64| {
        let cell = |user| WireCell {
            ver: user,
            ..credit(user, 5)
        };
        bench.frame(5, bench.cells(peer, users, (1..=users).map(cell).collect()));
        let mut reasons = bench.core.view(bench.now()).degraded.into_iter();
        reasons.find(|reason| reason.as_str() == "too_many_cells")
    };
    let state = |is_full| Some(DegradedReason::TooManyCells { capacity, is_full });
    assert_eq!(state_with(19), None);
    assert_eq!(state_with(20), state(false));
    assert_eq!(state_with(50), state(true));

    let bound = bench.next_load().expect("the rest comes from the store");
    assert!(bound.max_cells == 0 && !bound.linked.contains(&peer));
    let sums = (1..=50).map(|user| (SUMS, credit(user, 5)));
    bench.load(sums.chain([marker(peer)]).collect());
    assert!((1..=50).all(|user| bench.spent(user) == 5));
    assert_eq!(bench.core.counter_sync.cells().len(), 50);
}

/// The largest table of 30 nodes: each has served all of 100,000 end users.
#[test]
#[ignore = "measures the memory of the whole process"]
fn memory_of_thirty_running_nodes() {
    let mut bench = Bench::with_capacity(crate::cell::MAX_CELLS);
    let peers = || (2..=30).map(|node| origin(node, 20));
    for (link, peer) in (2..).zip(peers()) {
        bench.link(link, peer);
    }
    for first in (0..100_000).step_by(1_000) {
        for (link, peer) in (2..).zip(peers()) {
            let cell = |user| WireCell {
                ver: user + 1,
                ..credit(user, 1)
            };
            let cells = (first..first + 1_000).map(cell).collect();
            let (node, frame) = (peer.node, bench.cells(peer, first + 1_000, cells));
            bench.tell(Input::Frame { link, node, frame });
        }
        bench.pass(10);
    }
    assert_eq!(bench.spent(99_999), 29);
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib: u64 = peak.unwrap().trim_end_matches("kB").trim().parse().unwrap();
    // Of a `max_memory` of 512 MiB, the counters of end users may take a third, and the cells a quarter.
    assert!(kib < 512 * 1_024 * 7 / 12, "{kib} KiB");
    println!("{} MiB", kib / 1_024);
}
