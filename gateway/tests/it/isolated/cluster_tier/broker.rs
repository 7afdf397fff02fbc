//! Nodes that cannot reach each other, connected by two brokers.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::Check;
use super::discovery::judge_limit;
use crate::harness::client::chat;
use crate::harness::pressure::{Pressure, count};
use crate::harness::process::Process;
use crate::harness::tyr_binary;
use crate::harness::wait::{SOON, look_for};
use crate::isolated::harness::fleet::{Fleet, Plan, up_in};
use crate::isolated::harness::tinyproxy::Tinyproxy;

pub(super) const TOKEN: &str = "the-token-of-the-brokers-in-tests-01";

/// Starts a broker. `more` has further fields.
pub(super) fn broker(folder: &Path, address: SocketAddr, more: &str) -> Process {
    let conf = folder.join(format!("broker-{}.yaml", address.port()));
    let text = format!(
        "version: 1\ncluster:\n  broker: {{bind: {}, listen_port: {}, auth_token: {TOKEN}{more}}}\n",
        address.ip(),
        address.port()
    );
    fs::write(&conf, text).expect("written");
    let mut command = Command::new(tyr_binary());
    command.arg("broker").arg("--conf").arg(&conf);
    Process::start("broker", &mut command, &conf.with_extension("log"))
}

/// Three nodes that have no way to each other but these brokers. `tls` says how they connect.
fn apart(brokers: &[SocketAddr], tls: &str, fleet: &mut Fleet) {
    let addresses: Vec<String> = brokers.iter().map(|at| format!("'{at}'")).collect();
    fleet.plan.cluster = vec![
        "type: broker".to_owned(),
        format!(
            "broker: {{address: [{}], {tls}, auth_token: {TOKEN}}}",
            addresses.join(", ")
        ),
    ];
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
        fleet.network.cut_one_way(from, to);
    }
    for node in 0..3 {
        fleet.nodes.push(fleet.launch(node));
    }
    fleet.await_whole();
}

#[test]
fn a_broker_that_is_killed_under_load_loses_no_count() {
    let check = Check::begin("broker");
    let mut plan = Plan::limited("");
    plan.seeds = vec![Vec::new(); 3];
    let mut fleet = Fleet::prepare(3, plan);
    let folder = tempfile::tempdir().expect("a folder");
    let at = |port| SocketAddr::from((fleet.network.outside(), port));
    let addresses = [at(50_051), at(50_052)];
    let mut brokers = addresses.map(|address| broker(folder.path(), address, ""));
    apart(&addresses, "tls: false", &mut fleet);

    let body = json!({"name": "shared", "providers": [{"name": "openai"}]});
    let made = fleet.nodes[0].call("POST", "/api/virtual-keys", &body);
    assert_eq!(made.json()["applied_on"], "3/3", "{}", made.text());

    let targets = [0, 1, 2].map(|node| fleet.nodes[node].data);
    let pressure = Pressure::start(&targets, &chat(2), Duration::from_millis(20));
    // The first is away for longer than a suspicion lasts.
    for (lost, away) in [15, 4].map(Duration::from_secs).into_iter().enumerate() {
        look_for(Duration::from_secs(2), || {});
        brokers[lost].kill();
        look_for(away, || {
            assert_eq!(up_in(&fleet.nodes[0]).len(), 3, "broker {lost} is away");
        });
        brokers[lost] = broker(folder.path(), addresses[lost], "");
        fleet.nodes[0].await_log(&["attached to the broker"]);
        look_for(Duration::from_secs(3), || {});
    }
    let heard = pressure.stop();
    let good = count(&heard, 200);
    let agreed = fleet.agree(SOON);
    check.measured(format!("{good} counted through two brokers"), "all");
    assert_eq!(good, heard.iter().flatten().count() as u64);
    assert_eq!(agreed.on.requests, good);
}

#[test]
fn a_shared_limit_holds_through_a_proxy_and_a_broker_with_tls() {
    const LIMIT: u64 = 30;
    let _check = Check::begin("broker");
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d}}]");
    let mut plan = Plan::limited(&limit);
    plan.seeds = vec![Vec::new(); 3];
    let mut fleet = Fleet::prepare(3, plan);
    let folder = tempfile::tempdir().expect("a folder");
    let address = SocketAddr::from((fleet.network.outside(), 50_051));
    let made = rcgen::generate_simple_self_signed(vec![address.ip().to_string()]);
    let made = made.expect("a certificate");
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
    fs::write(&cert, made.cert.pem()).expect("written");
    fs::write(&key, made.signing_key.serialize_pem()).expect("written");
    let (cert, key) = (cert.display(), key.display());
    let more = format!(", cert: {cert}, key: {key}");
    let _broker = broker(folder.path(), address, &more);
    let proxy = Tinyproxy::at((address.ip(), 3_128).into());
    let (direct, provider) = (Plan::limited(&limit).conf, fleet.mock.address.port());
    let setting = format!(
        "outbound_proxy: {{url: '{}', no_proxy: ['{}:{provider}']}}",
        proxy.url(),
        address.ip()
    );
    fleet.plan.conf = Box::new(move |at| direct(at).server(&setting));
    apart(&[address], &format!("ca: file.{cert}"), &mut fleet);
    assert!(proxy.has_seen(&format!("CONNECT {address}")));
    judge_limit(&fleet, LIMIT);
}
