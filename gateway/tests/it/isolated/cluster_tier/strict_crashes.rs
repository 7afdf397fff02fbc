//! Strict limits when nodes are killed, and when Postgres fails too.

use std::process::Command;
use std::time::Duration;

use super::Check;
use crate::harness::client::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::ADMIN;
use crate::harness::pressure::Pressure;
use crate::harness::wait::within;
use crate::harness::{Ask, Node, client, eventually, tyr_binary};
use crate::isolated::harness::fleet::{Fleet, Plan, WHOLE};

/// So small that nodes lease nothing ahead of need.
const LIMIT: &str = "rate_limits: [{requests: 40, every: 12h, enforcement: strict}]";

fn served(node: &Node, requests: usize) -> usize {
    let statuses = (0..requests).map(|_| node.ask(&chat(2)).status());
    statuses.filter(|status| *status == 200).count()
}

#[track_caller]
fn cluster_command(node: &Node, arguments: &[&str]) -> String {
    let output = Command::new(tyr_binary())
        .arg("cluster")
        .args(arguments)
        .args(["--admin", &format!("http://{}", node.admin)])
        .env("TYR_ADMIN_TOKEN", ADMIN)
        .output()
        .expect("tyr runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// No other node hears of the requests, and they get no record.
#[test]
fn requests_in_flight_of_a_killed_node_count_until_it_is_forgotten() {
    let _check = Check::begin("strict");
    let mut fleet = Fleet::start(2, Plan::limited(LIMIT));
    fleet.network.cut(&[1]);
    let slow = chat(2).header("x-mock", "ttft=120000");
    let pressure = Pressure::start(&[fleet.nodes[1].data; 10], &slow, Duration::from_millis(10));
    eventually(
        "the provider has the requests, and the lease no more",
        || {
            let unused = fleet.nodes[1]
                .metrics()
                .lines()
                .any(|line| line.starts_with("tyr_cluster_free_rights{") && line.ends_with(" 0"));
            (fleet.mock.requests() == 10 && unused).then_some(())
        },
    );
    fleet.nodes[1].kill_before_checkpoints();
    drop(pressure.stop());
    fleet.network.heal();
    fleet.nodes[1].launch_again();
    fleet.await_whole();
    let node = &fleet.nodes[0];
    assert_eq!(served(&fleet.nodes[1], 15) + served(node, 20), 30);

    let is_stranded = || node.metric("tyr_cluster_stranded_leases", "demo") > 9.0;
    within(WHOLE, || is_stranded().then_some(())).expect("the lease is reported");
    assert!(node.metric("tyr_conditions", "leases_stranded") > 0.0);
    let status = cluster_command(node, &["status"]);
    assert!(
        status.contains("stranded virtual_key/demo/requests/12h/sliding: 10 on n2"),
        "{status}"
    );
    let page = |path| node.admin("GET", path).text();
    assert_contains(
        &page("/cluster"),
        &["Stranded leases", "/limits/one?id=", "Forget n2"],
    );
    assert_contains(&page("/limits"), &["30 + 10 stranded of 40"]);
    let refusal = node.ask(&chat(2));
    assert_eq!(refusal.status(), 429);
    assert!(
        refusal.text().contains("tyr cluster forget"),
        "{}",
        refusal.text()
    );

    assert!(cluster_command(node, &["forget", "n 3/'"]).starts_with("no node named"));
    assert_eq!(
        cluster_command(node, &["forget", "n2"]),
        "leases of 'n2': 1 returned\n"
    );
    assert_eq!(served(node, 15), 10);
    eventually("the lease is no longer reported", || {
        (!is_stranded()).then_some(())
    });
    let button = Ask::form("/cluster/forget", "node=n2").bearer(ADMIN);
    assert_eq!(
        client::ask(node.admin, &button).header("location"),
        Some("/cluster")
    );

    let raise = "/api/limit-overrides/virtual_key%2Fdemo%2Frequests%2F12h%2Fsliding";
    assert!(
        node.call("PUT", raise, &serde_json::json!({"amount": 77}))
            .status()
            < 300
    );
    assert_contains(&page("/cluster"), &[" of 77"]);
}

#[test]
fn without_postgres_and_a_node_the_fallback_decides() {
    let _check = Check::begin("strict");
    let own = vec![String::new(), "strict_fallback: eventual".into()];
    let mut fleet = Fleet::start(
        3,
        Plan {
            own,
            ..Plan::limited(LIMIT)
        },
    );
    fleet.database.server.crash();
    fleet.nodes[2].process.kill();
    let refusal = fleet.nodes[0].ask(&chat(2));
    assert_eq!(refusal.status(), 503);
    assert!(
        refusal.text().contains("cannot get a lease"),
        "{}",
        refusal.text()
    );
    eventually("the other node falls back", || {
        (served(&fleet.nodes[1], 1) == 1).then_some(())
    });
    assert_eq!(served(&fleet.nodes[1], 9), 9);
    fleet.database.server.resume();
    eventually("requests are served again", || {
        (served(&fleet.nodes[0], 1) == 1).then_some(())
    });
    assert_eq!(served(&fleet.nodes[0], 40), 29);
}

#[test]
fn nodes_that_all_restart_without_postgres_lease_from_each_other() {
    let _check = Check::begin("strict");
    let mut fleet = Fleet::start(2, Plan::limited(LIMIT));
    assert_eq!(served(&fleet.nodes[0], 5) + served(&fleet.nodes[1], 5), 10);
    fleet.database.server.crash();
    for node in &mut fleet.nodes {
        node.process.signal("TERM");
        node.process.wait(WHOLE).expect("it ends");
    }
    fleet.nodes.iter_mut().for_each(Node::launch_again);
    fleet.await_whole();
    assert_eq!(served(&fleet.nodes[0], 40), 30);
    fleet.database.server.resume();
}

#[test]
fn a_node_that_returns_settles_the_leases_whose_use_is_certain() {
    let _check = Check::begin("strict");
    let limit = "rate_limits: [{requests: 10000, every: 1d, enforcement: strict}]";
    let mut fleet = Fleet::start(1, Plan::limited(limit));
    let (database, node) = (&fleet.database, &mut fleet.nodes[0]);
    // Returns the lines about seals that the node's processes have written.
    let seals = |node: &Node| {
        let files = std::fs::read_dir(node.folder().join("data"))
            .unwrap()
            .flatten();
        let files = files.filter(|file| {
            file.file_name()
                .to_string_lossy()
                .starts_with("lease-seals")
        });
        String::from_iter(files.flat_map(|file| std::fs::read_to_string(file.path())))
    };
    assert_eq!(served(node, 1), 1);
    eventually("the usage is sealed", || {
        seals(node).contains("sealed").then_some(())
    });
    assert_eq!(served(node, 40), 40);
    eventually(
        "a request has broken the seal, and the usage is sealed again",
        || {
            let text = seals(node);
            let last = text.lines().last()?;
            (text.contains("broken") && last.contains(r#""held":0"#)).then_some(())
        },
    );
    node.process.kill();
    let ledger = || {
        let sums = "SELECT sum(leased), sum((SELECT sum(part) FROM unnest(settled) AS part)) FROM limit_lease";
        database.rows(sums).trim().to_owned()
    };
    assert!(!ledger().starts_with("0|"), "{}", ledger());
    // This spares the test the wait until the lease counts as stranded.
    database.rows("UPDATE limit_lease SET renewed_at = renewed_at - interval '1 minute'");
    node.start_again();
    eventually("only the usage counts", || {
        (ledger() == "0|41").then_some(())
    });
}
