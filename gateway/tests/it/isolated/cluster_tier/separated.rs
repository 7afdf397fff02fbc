//! Eventual limits on a node that does not hear the others.

use super::Check;
use crate::harness::client::chat;
use crate::harness::eventually;
use crate::harness::wait::within;
use crate::isolated::harness::fleet::{Fleet, Plan, SECRET, WHOLE};

#[test]
fn the_usage_of_other_nodes_survives_a_restart_without_them_and_postgres() {
    let _check = Check::begin("restart while cut off");
    let mut fleet = Fleet::start(2, Plan::limited("rate_limits: [{requests: 5, every: 1h}]"));
    eventually("the other node knows that the limit is spent", || {
        fleet.nodes[0].ask(&chat(2));
        (fleet.nodes[1].standing_of("demo", "requests")["used"] == 5).then_some(())
    });
    fleet.database.server.crash();
    fleet.nodes[0].process.kill();
    let node = &mut fleet.nodes[1];
    node.process.signal("TERM");
    node.process.wait(WHOLE).expect("it ends");
    node.launch_again();
    within(WHOLE, || node.readyz().filter(|status| *status == 200)).expect("it is ready");
    assert_eq!(node.ask(&chat(2)).status(), 429);
    fleet.database.server.resume();
}

#[test]
fn a_node_with_the_wrong_secret_is_not_ready_and_fails_its_diagnosis() {
    let _check = Check::begin("wrong secret");
    let mut fleet = Fleet::start(2, Plan::limited(""));
    let node = &mut fleet.nodes[1];
    node.process.kill();
    let text = std::fs::read_to_string(node.conf_path()).unwrap();
    assert!(text.contains(SECRET));
    node.write_text(&text.replace(SECRET, &SECRET.replace('1', "2")));
    node.launch_again();
    // Longer than a node waits for peers that do not respond.
    let ready = within(WHOLE / 4, || node.readyz().filter(|status| *status == 200));
    assert_eq!(ready, None);
    eventually("the diagnosis names the cause", || {
        let findings = node.admin("POST", "/api/cluster/diagnose").text();
        (findings.contains("another cluster.secret") && !findings.contains("\"failed\":0"))
            .then_some(())
    });
}
