//! Whose revocations count, and who is refused.

use super::*;
use crate::heartbeat::{HeartbeatRow, KnownNodes};

const PEER: Origin = crate::testing::origin(2, 20);

pub(super) fn row(origin: Origin) -> HeartbeatRow {
    HeartbeatRow {
        origin,
        name: format!("node-{}", origin.node.0),
        region: String::new(),
        address: None,
        stale_for: Duration::ZERO,
        tag: Vec::new(),
        is_authentic: true,
    }
}

pub(super) fn change() -> crate::entity::Change {
    let text = String::new;
    crate::entity::Change {
        at: Timestamp(WALL),
        actor: text(),
        peer: text(),
        action: text(),
        kind: text(),
        name: text(),
        before: None,
        after: None,
    }
}

impl Bench {
    /// Answers the next renewal and read of the heartbeats. Returns the effects of half a second.
    fn read_rows(&mut self, rows: Result<Vec<HeartbeatRow>, ()>) -> Vec<Effect> {
        self.tell(Input::Store(StoreReply::RenewHeartbeat(
            rows.as_ref().map(drop).map_err(|&()| ()),
        )));
        let mut effects = self.tell(Input::Store(StoreReply::ReadHeartbeats(rows)));
        effects.extend(self.pass(500));
        effects
    }

    fn revoke_from_peer(&mut self) -> Vec<Effect> {
        let revocations = vec![Revocation {
            hash: "ab".repeat(32),
            change: change(),
        }];
        self.frame(
            1,
            Frame::Revocations {
                id: MessageId(1),
                revocations,
            },
        )
    }

    /// The peer announces a renewal, and a later read returns these rows. Returns true if it is refused.
    fn renewal_shows(&mut self, rows: Vec<HeartbeatRow>) -> bool {
        self.read_rows(Ok(rows.clone()));
        self.frame(1, Frame::HeartbeatRenewed);
        self.core.heartbeats.hurry();
        self.read_rows(Ok(rows.clone()));
        self.core.heartbeats.hurry();
        self.read_rows(Ok(rows));
        self.core.local.membership.is_excluded(PEER)
    }
}

fn has_revocation(effects: &[Effect]) -> bool {
    incoming(effects)
        .iter()
        .any(|it| matches!(it, ClusterEvent::Revoked { .. }))
}

#[test]
fn a_revocation_waits_until_the_database_shows_its_sender() {
    let mut bench = Bench::serving();
    bench.read_rows(Ok(Vec::new()));
    bench.link_unproven(1, PEER);
    assert!(!has_revocation(&bench.revoke_from_peer()));
    assert!(!has_revocation(&bench.pass(3_000)));
    assert!(has_revocation(&bench.read_rows(Ok(vec![row(PEER)]))));
}

#[test]
fn during_an_outage_only_known_nodes_are_trusted() {
    for (known, is_trusted) in [(vec![2], true), (vec![3], false), (vec![], true)] {
        let mut bench = Bench::new();
        bench.core.restore_known_nodes(KnownNodes::from_iter(
            known.iter().map(|key| (NodeKey(*key), None)),
        ));
        bench.pass(10);
        bench.read_rows(Err(()));
        bench.link_unproven(1, PEER);
        assert_eq!(
            has_revocation(&bench.revoke_from_peer()),
            is_trusted,
            "{known:?}"
        );
        let cells = bench.cells(PEER, 1, vec![bench.cell(1, 5, 0)]);
        bench.frame(1, cells);
        assert_eq!(bench.total(), 5, "counters are shared with every peer");
    }
}

#[test]
fn a_peer_is_refused_only_if_its_renewals_are_missing() {
    // A copy of the database has the row of an earlier process at most.
    let mut stranger = Bench::serving();
    stranger.link_unproven(1, PEER);
    assert!(stranger.renewal_shows(vec![row(origin(2, 19))]));
    assert_eq!(
        frames(&stranger.link_unproven(2, PEER)),
        [&Frame::OtherDatabase]
    );
    assert!(
        !stranger.renewal_shows(vec![row(PEER)]),
        "its row lifts the refusal"
    );

    let mut member = Bench::serving();
    member.link_unproven(1, PEER);
    assert!(!member.renewal_shows(vec![row(PEER)]));
    let refusals = [(); 3].map(|()| member.renewal_shows(Vec::new()));
    assert_eq!(
        refusals,
        [false, false, true],
        "a restore loses only one renewal"
    );
}

#[test]
fn the_history_of_an_unproven_peer_waits_for_the_proof() {
    let mut bench = Bench::serving();
    bench.link_unproven(1, PEER);
    let cells = bench.cells(origin(2, 19), 1, vec![bench.cell(1, 5, 0)]);
    bench.frame(1, cells);
    assert_eq!(bench.total(), 0);
    bench.read_rows(Ok(vec![row(PEER)]));
    assert_eq!(bench.total(), 5);
}

#[test]
fn a_process_that_the_cluster_has_folded_ends() {
    let mut bench = Bench::serving();
    bench.link(1, PEER);
    for (last, is_fatal) in [(9, false), (10, true)] {
        let effects = bench.frame(
            1,
            Frame::Folded(crate::fold::Folded::from_entries([origin(1, last)])),
        );
        assert_eq!(
            effects.iter().any(|it| matches!(it, Effect::Fatal(_))),
            is_fatal
        );
    }
}

/// Returns a node that has refused `PEER`, and whose database has these rows.
fn beside_other_database(boot: u64, rows: Vec<HeartbeatRow>, saw_peer_run: bool) -> Bench {
    let mut bench = Bench::with(|config| config.me.boot = boot);
    let address = saw_peer_run.then(|| SocketAddr::from(([127, 0, 0, 2], 1)));
    bench
        .core
        .restore_known_nodes(KnownNodes::from([(PEER.node, address)]));
    bench.pass(10);
    bench.read_rows(Ok(rows));
    bench.link_unproven(1, PEER);
    bench.frame(1, Frame::OtherDatabase);
    bench
}

#[test]
fn only_the_node_on_the_copy_of_a_database_pauses_strict_limits() {
    let earlier = row(origin(2, 19));
    let departed = HeartbeatRow {
        name: crate::heartbeat::DEPARTED_NAME.to_owned(),
        ..earlier.clone()
    };
    for (case, boot, rows, saw_peer_run, is_paused) in [
        (
            "the dump has the peer's process",
            30,
            vec![row(PEER)],
            false,
            true,
        ),
        (
            "the peer has restarted since the dump",
            30,
            vec![earlier.clone()],
            true,
            true,
        ),
        ("the peer has joined since the dump", 30, vec![], true, true),
        ("the peer is a stranger", 30, vec![], false, false),
        (
            "the peer has left for a copy",
            30,
            vec![departed],
            true,
            false,
        ),
        (
            "the peer was killed, and has moved",
            10,
            vec![earlier.clone()],
            true,
            false,
        ),
        (
            "the peer had moved before this start",
            30,
            vec![earlier],
            false,
            false,
        ),
    ] {
        let bench = beside_other_database(boot, rows, saw_peer_run);
        assert_eq!(bench.table.strict_pause().is_some(), is_paused, "{case}");
    }
}

#[test]
fn the_pause_ends_when_the_member_has_moved_or_stays_away() {
    for has_moved in [true, false] {
        let mut bench = beside_other_database(30, vec![row(PEER)], false);
        bench.pass(20_000);
        assert!(bench.table.strict_pause().is_some());
        if has_moved {
            bench.read_rows(Ok(vec![row(origin(2, 40))]));
        } else {
            bench.pass(6_000);
        }
        assert_eq!(bench.table.strict_pause(), None);
    }
}
