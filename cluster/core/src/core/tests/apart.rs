//! Silent peers, shares, and what is bounded.

use super::*;

fn peer_link(now: Duration) -> crate::core::peer_links::peer::PeerLink {
    let hello = Bench::new().core.hello();
    crate::core::peer_links::peer::PeerLink::new(1, origin(1, 10), hello, now)
}

#[test]
fn something_is_said_on_a_link_in_every_second_interval() {
    let mut bench = Bench::serving();
    bench.link(5, origin(2, 20));
    bench.frame(5, Frame::Digest(Vec::new()));
    bench.pass(1_000);
    let mut last = bench.ms;
    let mut longest = 0;
    for _ in 0..500 {
        bench.pass(0);
        let effects = bench.pass(10);
        if !frames(&effects).is_empty() {
            longest = longest.max(bench.ms - last);
            last = bench.ms;
        }
    }
    // Stops before the link is closed, because the peer never answers.
    assert!(longest <= 200, "{longest} ms of silence");
}

#[test]
fn patience_with_a_silent_link() {
    use super::super::partition::silence_timeout;
    let ms = Duration::from_millis;
    for (interval, expected) in [(10, 500), (100, 500), (101, 505), (1_000, 5_000)] {
        assert_eq!(silence_timeout(ms(interval)), ms(expected), "{interval}");
    }
}

#[test]
fn a_link_is_steady_again_when_an_answer_came_after_the_silence() {
    let ms = Duration::from_millis;
    // (frames heard at, echoes of pings sent at, steady)
    let cases: [(&[u64], &[u64], bool); 6] = [
        (&[100, 300], &[], true),
        (&[100, 700], &[], false),
        (&[100, 700, 710], &[690], false),
        (&[100, 700, 800], &[690, 700], true),
        (&[100, 700, 1_100], &[700], true),
        (&[600, 1_200], &[500], false),
    ];
    for (heard, echoes, steady) in cases {
        let mut link = peer_link(Duration::ZERO);
        link.note_caught_up();
        for at in heard {
            link.note_heard(ms(500), ms(*at));
        }
        for sent in echoes {
            link.note_echo(ms(*sent));
        }
        assert_eq!(link.is_steady(), steady, "{heard:?} {echoes:?}");
    }
    assert!(!peer_link(Duration::ZERO).is_steady());
}

#[test]
fn parts_of_a_split() {
    let nodes = |numbers: &[u128]| numbers.iter().copied().map(NodeKey).collect();
    // (all, apart, configured, (visible, of))
    let cases = [
        (&[1, 2, 3][..], &[][..], 3, (3, 3)),
        (&[1, 2, 3][..], &[3][..], 3, (2, 3)),
        (&[1, 2, 3][..], &[2, 3][..], 3, (1, 3)),
        // The third had crashed before.
        (&[1, 2][..], &[2][..], 3, (1, 2)),
        // A node that only the others have heard.
        (&[1, 2, 3][..], &[4][..], 3, (3, 4)),
        (&[1][..], &[4][..], 0, (1, 2)),
        (&[1][..], &[4][..], 3, (1, 3)),
        (&[][..], &[4][..], 0, (1, 2)),
    ];
    for (full_membership, unreachable, configured, expected) in cases {
        let mut partition = PartitionState::default();
        partition.set_unreachable(full_membership, unreachable);
        let unreachable = nodes(unreachable);
        assert_eq!(
            partition.visible_and_total(&unreachable, configured),
            expected,
            "{unreachable:?}"
        );
    }
}

#[test]
fn half_of_all_nodes_may_declare_the_others_dead() {
    let nodes = |numbers: &[u128]| numbers.iter().copied().map(NodeKey).collect();
    // (once heard together, apart, heard now, configured, has half)
    let cases = [
        (&[1, 2, 3, 4][..], &[3, 4][..], 2, 4, true),
        (&[1, 2, 3, 4][..], &[2, 3, 4][..], 1, 4, false),
        // Nodes that joined this side later do not count against those who were there before.
        (&[1, 2, 3, 4][..], &[2, 3, 4][..], 5, 4, false),
        // This node started after the fourth had crashed.
        (&[1][..], &[4][..], 3, 4, true),
        (&[1][..], &[4][..], 29, 30, true),
        (&[1][..], &[4][..], 1, 4, false),
        (&[1][..], &[3, 4][..], 1, 0, false),
    ];
    for (full_membership, unreachable, heard, configured, expected) in cases {
        let mut partition = PartitionState::default();
        partition.set_unreachable(full_membership, unreachable);
        let unreachable = nodes(unreachable);
        let may = partition.has_half(&unreachable, heard, configured);
        assert_eq!(
            may, expected,
            "{unreachable:?} of {configured}, {heard} heard"
        );
    }
}

#[test]
fn a_counter_that_nobody_looks_after_is_not_held_back() {
    use policy::{Enforcement, Limit, LimitCounter, LimitMode, NodeAllowance, OnTight};

    use super::super::limits::limit_state::LimitState;
    let mut bench = Bench::serving();
    let peer = origin(2, 20);
    bench.link(5, peer);
    let cell = bench.cell(1, 1, 0);
    bench.frame(5, bench.cells(peer, 1, vec![cell]));
    let id: CounterId = COUNTER.parse().expect("a counter");
    let limit = Limit {
        models: None,
        counter: LimitCounter::new(&bench.table),
        id,
        amount: 2,
        enforcement: Enforcement::Eventual,
        shadow: false,
        fair: false,
        count: policy::TokenCount::Uncached,
        queue: None,
        on_tight: OnTight::Refuse,
        overridden: None,
    };
    // In a partition this side has no share of such a small limit.
    let fleet = NodeAllowance {
        quota: Some(0),
        mode: LimitMode::Share,
        overshoot_bound: Some(1),
        trigger: 1,
    };
    limit.counter().set_allowance(fleet);
    let counter_sync = &mut bench.core.counter_sync;
    let slot = counter_sync.find(COUNTER).expect("it has a cell");
    let mut limited = LimitState::new(2, Enforcement::Eventual);
    limited.set_allowance(fleet);
    let tracked = counter_sync.counter_mut(slot).expect("it was found");
    tracked.set_limit_state(limited);
    assert_eq!(limit.standing(bench.now().wall).remaining, 0);
    bench.pass(75_000);
    assert!(bench.core.counter_sync.find(COUNTER).is_none());
    assert_eq!(limit.standing(bench.now().wall).remaining, 2);
}

#[test]
fn what_nobody_used_before_a_partition_has_a_quota_from_the_first_request_on() {
    use policy::{Enforcement, Limit, LimitCounter, OnTight};

    let remaining = |bench: &Bench, name: &str| {
        let id: CounterId = COUNTER
            .replace("/a/", &format!("/{name}/"))
            .parse()
            .unwrap();
        let limit = Limit {
            models: None,
            counter: LimitCounter::new(&bench.table),
            id,
            amount: 10,
            enforcement: Enforcement::Eventual,
            shadow: false,
            fair: false,
            count: policy::TokenCount::Uncached,
            queue: None,
            on_tight: OnTight::Refuse,
            overridden: None,
        };
        limit.standing(bench.now().wall).remaining
    };
    let mut bench = Bench::serving();
    let part = |bench: &mut Bench, unreachable: &[u128]| {
        let partition = &mut bench.core.partition;
        partition.set_unreachable(&[1, 2, 3, 4], unreachable);
        let now = bench.now();
        bench.core.evaluate_limits(now);
    };
    part(&mut bench, &[3, 4]);
    assert_eq!(remaining(&bench, "a"), 5);
    part(&mut bench, &[]);
    assert_eq!(remaining(&bench, "a"), 10);
    bench.core.local.config.partition = PartitionPolicy::Available;
    part(&mut bench, &[3, 4]);
    assert_eq!(remaining(&bench, "a"), 10);
}

#[test]
fn slots_have_their_turn() {
    use crate::cell::in_turn;
    let mut slots = crate::cell::Slots::new();
    let all: std::collections::BTreeSet<_> = (0..5)
        .map(|number| slots.find_or_insert(&format!("{number}").into(), || ()))
        .collect();
    let mut next = crate::cell::Slot::FIRST;
    let mut turns = Vec::new();
    for _ in 0..5 {
        turns.extend(in_turn(&all, &mut next, 2));
    }
    for slot in &all {
        assert_eq!(turns.iter().filter(|turn| *turn == slot).count(), 2);
    }
    assert_eq!(in_turn(&all, &mut next, 9).len(), 5);
}

#[test]
fn what_an_earlier_start_settled_last_is_told_to_peers_that_knew_it_before() {
    let mut bench = Bench::serving();
    let (peer, past) = (origin(2, 20), origin(1, 9));
    bench.link(5, peer);
    bench.frame(5, Frame::Digest(vec![(past, 4)]));
    let known = bench.cells(past, 4, vec![bench.cell(4, 10, 3)]);
    bench.frame(5, known);
    bench.pass(50);
    let load = |used, bench: &mut Bench| {
        let cell = bench.cell(0, used, 0);
        bench.tell(Input::Store(StoreReply::LoadCells(Ok(vec![(past, cell)]))));
        let sent = bench.pass(20);
        let batches = frames(&sent).into_iter().filter_map(|frame| match frame {
            Frame::Cells(batch) if batch.origin == past => Some(batch.cells[0].used),
            _ => None,
        });
        batches.collect::<Vec<u64>>()
    };
    assert_eq!(load(10, &mut bench), Vec::<u64>::new());
    assert_eq!(load(15, &mut bench), [15]);
    // A later peer gets it at once, although its digest claims to have everything.
    bench.link(6, origin(3, 30));
    bench.tell(Input::Frame {
        link: 6,
        node: NodeKey(3),
        frame: Frame::Digest(vec![(past, 4)]),
    });
    let sent = bench.pass(20);
    let told = frames(&sent).into_iter().any(|frame| {
        matches!(frame, Frame::Cells(batch) if batch.origin == past && batch.cells[0].used == 15)
    });
    assert!(told, "{sent:?}");
}

#[test]
fn a_cell_of_a_far_future_counts_nowhere() {
    let mut bench = Bench::serving();
    let peer = origin(2, 20);
    bench.link(5, peer);
    let day = 24 * 3_600_000;
    // (counter, milliseconds ahead of the present, does it count)
    let cases = [
        (COUNTER, 0, true),
        (COUNTER, 5_000, true),
        (COUNTER, day, false),
        ("virtual_key/b/usd/1d/calendar", 5_000, true),
        ("virtual_key/c/usd/1d/calendar", day, false),
        ("virtual_key/d/usd/1M/calendar", 31 * day, false),
        ("virtual_key/d/usd/1M/calendar", 365 * day, false),
        ("virtual_key/e/requests/1s/sliding", 5_000, true),
        ("virtual_key/f/concurrent/-/fixed", 0, true),
    ];
    for (ver, (text, ahead, counts)) in (1..).zip(cases) {
        let id: CounterId = text.parse().expect("a counter");
        let counter = bench.table.counter(&id);
        let before = counter.total(bench.now().wall);
        let epoch = id.epoch(Timestamp(bench.now().wall.0 + ahead));
        let cell = WireCell {
            counter: text.into(),
            epoch,
            ver,
            used: 0,
            held: 7,
            expires_at: id.expires_at(epoch).unwrap_or(Timestamp::NEVER),
        };
        let batch = bench.cells(peer, ver, vec![cell]);
        bench.frame(5, batch);
        let after = counter.total(bench.now().wall);
        assert_eq!(after - before, if counts { 7 } else { 0 }, "{text} {ahead}");
    }
}

#[test]
fn cells_of_requests_in_flight_end_some_time_and_are_not_stored() {
    let text = "virtual_key/f/concurrent/-/fixed";
    let mut bench = Bench::serving();
    let id: CounterId = text.parse().expect("a counter");
    let counter = bench.table.counter(&id);
    let me = origin(1, 10);
    let (now, held) = (bench.now(), crate::cell::Amounts { used: 0, held: 3 });
    let counter_sync = &mut bench.core.counter_sync;
    let key = counter_sync.set_own(&counter, 0, held, Timestamp::NEVER);
    bench.core.store_sync.mark_dirty(me, &[key], now.mono);
    // The request has ended, so the counter no longer reports it.
    bench.core.counter_sync.mark_changed(key.0);
    let effects = bench.pass(3_000);
    let cells = bench
        .core
        .counter_sync
        .cells()
        .origin(me)
        .expect("own cells");
    let state = cells.state(key).expect("it is still told");
    assert_eq!(state.held, 0);
    assert!(state.expires_at < Timestamp(WALL + 25 * 3_600_000));
    let stored = |effect: &Effect| matches!(effect, Effect::Store(StoreRequest::FlushCells(_)));
    assert!(!effects.iter().any(stored), "{effects:?}");
}

#[test]
fn after_a_handover_requests_on_other_nodes_no_longer_fill_a_concurrent_limit() {
    for (text, after) in [
        ("virtual_key/f/concurrent/-/fixed", 0),
        ("virtual_key/f/usd/never/fixed", 7),
    ] {
        let mut bench = Bench::serving();
        let counter = bench.table.counter(&text.parse().expect("a counter"));
        let peer = origin(2, 20);
        bench.link(5, peer);
        let cell = WireCell {
            counter: text.into(),
            epoch: 0,
            ver: 1,
            used: 0,
            held: 7,
            expires_at: Timestamp::NEVER,
        };
        let batch = bench.cells(peer, 1, vec![cell]);
        bench.frame(5, batch);
        bench.pass(100);
        bench.order(Command::Leave);
        let now = bench.now();
        assert_eq!(counter.total(now.wall), 7, "{text}");

        bench.core.begin_handover(now);
        assert_eq!(counter.total(now.wall), after, "{text}");
        // The process may still notice the end of that node, and must not subtract them again.
        bench.core.counter_sync.set_gone([peer].into(), now.wall);
        assert_eq!(counter.total(now.wall), 0, "{text}");
    }
}

#[test]
fn what_a_gone_process_held_is_no_part_of_what_is_in_flight_elsewhere() {
    let text = "virtual_key/f/concurrent/-/fixed";
    let mut bench = Bench::serving();
    let peer = origin(2, 20);
    bench.link(5, peer);
    let cell = WireCell {
        counter: text.into(),
        epoch: 0,
        ver: 1,
        used: 0,
        held: 7,
        expires_at: Timestamp::NEVER,
    };
    let batch = bench.cells(peer, 1, vec![cell]);
    bench.frame(5, batch);
    let now = bench.now().wall;
    let core = &mut bench.core;
    let slot = core.counter_sync.find(text).expect("it was told");
    core.partition.set_unreachable(&[], &[peer.node.0]);
    assert_eq!(
        core.partition
            .unreachable_reservations(slot, &core.counter_sync),
        7
    );
    core.counter_sync.set_gone([peer].into(), now);
    assert_eq!(
        core.partition
            .unreachable_reservations(slot, &core.counter_sync),
        0
    );
}

#[test]
fn what_is_written_has_its_turn() {
    let mut store_sync = crate::core::store_sync::state::StoreSync::new(Duration::ZERO);
    let mut slots = crate::cell::Slots::new();
    let slot = slots.find_or_insert(&"a".into(), || ());
    let me = origin(1, 1);
    let keys: Vec<_> = (0..4).map(|epoch| (slot, epoch)).collect();
    store_sync.mark_dirty(me, &keys, Duration::ZERO);
    let mut written = Vec::new();
    for _ in 0..6 {
        let (_, (_, epoch)) = store_sync.next_dirty().expect("there is more");
        written.push(epoch);
        // The first ones change all the time.
        store_sync.mark_dirty(me, &keys[..2], Duration::ZERO);
    }
    assert_eq!(written, [0, 1, 2, 3, 0, 1]);
}

#[test]
fn a_node_whose_seeds_are_not_looked_up_yet_is_not_alone() {
    let mut bench = Bench::expecting();
    bench.pass(3_100);
    bench.tell(Input::Store(StoreReply::ReadHeartbeats(Ok(Vec::new()))));
    bench.tell(Input::Store(StoreReply::LoadCells(Ok(Vec::new()))));
    bench.pass(1_000);
    assert!(!bench.core.view(bench.now()).caught_up);
    // A seed that does not answer.
    bench.order(Command::SetSeeds(vec![SocketAddr::from((
        [127, 0, 0, 1],
        9,
    ))]));
    bench.pass(1_000);
    assert!(!bench.core.view(bench.now()).caught_up);
    bench.pass(3_000);
    assert!(bench.core.view(bench.now()).caught_up);
}
