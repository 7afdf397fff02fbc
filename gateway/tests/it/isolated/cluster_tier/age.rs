//! A fleet that has seen many starts and lost machines.

use std::time::Duration;

use crate::backup::status;
use crate::harness::conf::KEY;
use crate::harness::wait::within;
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, WHOLE, members};

#[test]
fn the_cells_of_5_000_starts_become_totals_that_still_count() {
    let mut fleet = Fleet::start(
        2,
        Plan::limited("budgets: [{limit_usd: 6000, every: never}]"),
    );
    assert_eq!(status(&fleet.nodes[0], KEY), 200);
    fleet.nodes.iter_mut().for_each(Node::interrupt);
    fleet.database.rows(
        "INSERT INTO origin SELECT 4611686018427387904 + start, md5(start::text)::uuid, 1700000000000 + start
            FROM generate_series(1, 5000) AS start;
        INSERT INTO counter_cells (counter, epoch, boot, expires_at_ms, amount, live)
            SELECT counter, epoch, number, expires_at_ms, 0, 1000000000
            FROM origin, (SELECT * FROM counter_cells WHERE counter LIKE '%/never/%') AS credit
            WHERE origin.boot < 1710000000000",
    );
    fleet.nodes.iter_mut().for_each(Node::launch_again);
    fleet.await_whole();
    for node in &fleet.nodes {
        let is_folded = within(WHOLE, || {
            let used = crate::harness::node::number(&node.standing_of("demo", "usd")["used"]);
            let degraded = crate::harness::node::readiness(node).1;
            (used.floor() == 5_000.0 && degraded.is_empty()).then_some(())
        });
        assert!(is_folded.is_some(), "{}", node.process.log());
    }
    let rows = "SELECT count(*) < 5 FROM origin UNION SELECT count(*) < 20 FROM counter_cells";
    eventually("the store has folded them", || {
        (fleet.database.rows(rows) == "t").then_some(())
    });
}

#[test]
fn a_lost_node_strands_one_reservation_and_leaves_no_condition() {
    let mut plan = Plan::limited(
        "rate_limits: [{requests: 1000, every: 1d, window: fixed, enforcement: strict}]",
    );
    plan.cluster = vec!["forget_after: 10s".to_owned()];
    let mut fleet = Fleet::start(3, plan);
    for _ in 0..3 {
        assert_eq!(status(&fleet.nodes[2], KEY), 200);
    }
    eventually("the usage is stored", || {
        (fleet.database.usage().records == 3).then_some(())
    });
    fleet.nodes[2].process.kill();
    let taken = "SELECT coalesce(settled[1], 0) + leased <= 4 FROM limit_lease";
    assert_eq!(fleet.database.rows(taken), "t");
    let node = &fleet.nodes[0];
    let is_forgotten = within(WHOLE + Duration::from_secs(30), || {
        let has_no_condition = node.shown("/readyz")["conditions"]
            .as_array()
            .is_none_or(Vec::is_empty);
        (members(node).len() == 2 && has_no_condition).then_some(())
    });
    assert!(is_forgotten.is_some(), "{}", node.shown("/api/status"));
}
