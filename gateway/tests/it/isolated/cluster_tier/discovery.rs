//! Nodes without `peers` find each other through dnsmasq, etcd, Consul, and broadcasts and multicasts
//! on a bridge. `tests/kubernetes` covers Kubernetes.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::Check;
use crate::harness::client::chat;
use crate::harness::process::Process;
use crate::harness::wait::{SOON, within};
use crate::harness::{Ask, Connection};
use crate::isolated::harness::fleet::{Fleet, Plan, WHOLE, up_in};

/// Requests that the three nodes allow together.
const LIMIT: u64 = 30;

/// Three nodes that are configured with this discovery.
fn prepared(discovery: &str) -> Fleet {
    let mut plan = Plan::limited(&format!("rate_limits: [{{requests: {LIMIT}, every: 1d}}]"));
    plan.seeds = vec![Vec::new(); 3];
    plan.cluster = vec![format!("discovery: {{enabled: true, {discovery}}}")];
    Fleet::prepare(3, plan)
}

/// Checks that a new node joins while Postgres is away, and that nodes stay members while the registry is down.
fn judge(
    name: &'static str,
    mut fleet: Fleet,
    registry: impl Fn(&Fleet) -> Option<Process>,
) -> (Option<Process>, Fleet) {
    let mut running = registry(&fleet);
    for node in 0..2 {
        fleet.nodes.push(fleet.launch(node));
    }
    fleet.await_whole();
    let key = fleet.nodes[0].made_key(&json!({"name": name, "providers": [{"name": "openai"}]}));

    // Nodes also find each other through Postgres, so only a node that joins without it proves discovery.
    fleet.database.server.stop();
    fleet.nodes.push(fleet.launch(2));
    fleet.await_whole();
    assert_eq!(fleet.nodes[2].ask(&chat(1).bearer(&key)).status(), 200);
    fleet.database.server.resume();
    // A change reaches all three nodes once each of them has connected to Postgres.
    let mut replies = Vec::new();
    let applied = within(WHOLE, || {
        let name = format!("later-{}", replies.len());
        let body = json!({"name": name, "providers": [{"name": "openai"}]});
        let reply = fleet.nodes[0].call("POST", "/api/virtual-keys", &body);
        replies.push(reply.json());
        (reply.json()["applied_on"] == "3/3").then_some(())
    });
    assert!(applied.is_some(), "{:?}", replies.last());

    // The registry is away: the members stay, and a node starts.
    if let Some(registry) = &mut running {
        registry.kill();
        fleet.nodes[2].process.signal("TERM");
        let ended = fleet.nodes[2].process.wait(SOON);
        assert!(ended.is_some(), "it ends");
        fleet.nodes[2].launch_again();
        let ready = within(WHOLE, || {
            (fleet.nodes[2].readyz() == Some(200)).then_some(())
        });
        assert!(ready.is_some(), "{}", fleet.nodes[2].process.log());
        assert!(up_in(&fleet.nodes[0]).len() >= 2);
    }
    let running = running.and_then(|_| registry(&fleet));
    fleet.await_whole();

    judge_limit(&fleet, LIMIT);
    (running, fleet)
}

#[track_caller]
fn await_registrations(registered: impl Fn() -> usize) {
    let all = within(WHOLE, || (registered() == 3).then_some(()));
    assert!(all.is_some(), "{} of 3 nodes are registered", registered());
}

fn a_stopped_node_deregisters(fleet: &mut Fleet, registered: impl Fn() -> usize) {
    await_registrations(&registered);
    fleet.nodes[2].process.signal("TERM");
    assert!(fleet.nodes[2].process.wait(WHOLE).is_some(), "it ends");
    assert_eq!(registered(), 2, "{}", fleet.nodes[2].process.log());
}

/// The nodes allow `limit` requests together, and not many more.
pub fn judge_limit(fleet: &Fleet, limit: u64) {
    let ask = || {
        let nodes = fleet.nodes.iter();
        let good = nodes.filter(|node| node.ask(&chat(1)).status() == 200);
        good.count() as u64
    };
    let mut good = 0;
    // What is reserved on another node is free again a moment later.
    let all = within(WHOLE, || {
        good += ask();
        (good >= limit).then_some(())
    });
    assert!(all.is_some(), "{good} of {limit}");
    good += (0..10).map(|_| ask()).sum::<u64>();
    assert!(good <= limit + 3, "{good} of {limit}");
}

fn registry(folder: &Path, name: &'static str, command: &mut Command) -> Process {
    Process::start(name, command, &folder.join(name))
}

#[test]
fn dns_records_name_the_nodes() {
    let _check = Check::begin("discovery");
    let mut fleet = prepared("type: dns, dns_names: [_tyr._tcp.test, n3.test]");
    let outside = fleet.network.outside();
    fleet.plan.has_dns_server = true;
    let folder = tempfile::tempdir().expect("a folder");
    judge("by-dns", fleet, |fleet| {
        let mut command = Command::new("dnsmasq");
        command.args([
            "--keep-in-foreground",
            "--no-resolv",
            "--no-hosts",
            "--bind-interfaces",
        ]);
        command.args([
            "--conf-file=/dev/null",
            "--pid-file=",
            "--user=root",
            "--local-ttl=1",
        ]);
        command.arg(format!("--listen-address={outside}"));
        for node in 0..3 {
            let address = fleet.network.address(node);
            command.arg(format!("--host-record=n{}.test,{address}", node + 1));
        }
        for node in 1..=2 {
            command.arg(format!("--srv-host=_tyr._tcp.test,n{node}.test,10101"));
        }
        Some(registry(folder.path(), "dnsmasq", &mut command))
    });
}

#[test]
fn etcd_has_the_nodes() {
    let _check = Check::begin("discovery");
    let mut fleet = prepared("");
    let client = format!("http://{}:2379", fleet.network.outside());
    fleet.plan.cluster = vec![format!(
        "discovery: {{enabled: true, type: etcd, etcd_endpoints: ['{client}']}}"
    )];
    let folder = tempfile::tempdir().expect("a folder");
    let (_etcd, mut fleet) = judge("by-etcd", fleet, |fleet| {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.cache/etcd/usr/bin/etcd");
        let peer = format!("http://{}:2380", fleet.network.outside());
        let mut command = Command::new(program);
        command.args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ]);
        command.args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ]);
        command.args(["--initial-cluster", &format!("default={peer}")]);
        command.arg("--data-dir").arg(folder.path().join("data"));
        Some(registry(folder.path(), "etcd", &mut command))
    });
    let address = (fleet.network.outside(), 2379).into();
    let for_all_keys = |path| {
        let all = json!({"key": "AA==", "range_end": "AA=="});
        let ask = Ask::post(path, &all).without("authorization");
        Some(Connection::try_open(address).ok()?.exchange(&ask).json())
    };
    let count = || {
        let range = for_all_keys("/v3/kv/range").unwrap_or_default();
        range["kvs"].as_array().map_or(0, Vec::len)
    };
    // The cluster can be whole again before etcd has started, or before each node has registered.
    await_registrations(count);
    // The nodes must write deleted keys again.
    let deletion = for_all_keys("/v3/kv/deleterange").expect("etcd listens");
    assert_eq!(deletion["deleted"], "3", "{deletion}");
    a_stopped_node_deregisters(&mut fleet, count);
}

#[test]
fn broadcasts_and_multicasts_find_the_nodes() {
    let _check = Check::begin("discovery");
    judge(
        "by-udp",
        prepared("type: udp, udp_broadcast_port: 9999"),
        |_| None,
    );
    judge("by-mdns", prepared("type: mdns"), |_| None);
}

#[test]
fn a_registry_that_never_answers_keeps_no_node_from_serving() {
    let _check = Check::begin("discovery");
    let mut fleet = prepared("type: consul, consul_address: '127.0.0.1:1'");
    fleet.nodes.push(fleet.launch(0));
    let node = &fleet.nodes[0];
    let ready = within(WHOLE, || (node.readyz() == Some(200)).then_some(()));
    assert!(ready.is_some(), "{}", node.process.log());
    node.await_log(&["discovery failed", "127.0.0.1:1"]);
    assert_eq!(node.ask(&chat(1)).status(), 200);
    assert!(node.metric("tyr_cluster_discovery_failures_total", "") >= 1.0);
}

/// Debian has no package of Consul.
mod system_tier {
    use super::*;

    #[test]
    fn consul_has_the_nodes() {
        let _check = Check::begin("discovery");
        let mut fleet = prepared("");
        let outside = fleet.network.outside();
        fleet.plan.cluster = vec![format!(
            "discovery: {{enabled: true, type: consul, consul_address: '{outside}:8500'}}"
        )];
        let folder = tempfile::tempdir().expect("a folder");
        let (_consul, mut fleet) = judge("by-consul", fleet, |_| {
            let mut command = Command::new("consul");
            command.args(["agent", "-dev", "-hcl=disable_update_check = true"]);
            command.args([format!("-bind={outside}"), format!("-client={outside}")]);
            Some(registry(folder.path(), "consul", &mut command))
        });
        let address = (outside, 8500).into();
        a_stopped_node_deregisters(&mut fleet, || {
            let Ok(mut agent) = Connection::try_open(address) else {
                return 0;
            };
            let services = agent.exchange(&Ask::get("/v1/agent/services"));
            services.json().as_object().map_or(0, |all| all.len())
        });
    }
}
