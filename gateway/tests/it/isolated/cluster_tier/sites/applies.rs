//! `tyr apply` and its watch on three nodes and a site.

use std::process::Command;

use serde_json::{Value, json};

use super::guards::Caller;
use super::{Hub, status};
use crate::apply::emergency::rotate;
use crate::apply_watch::{APPLY, Clients, apply, request, value_of, write_file};
use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::ADMIN;
use crate::harness::process::Process;
use crate::harness::{Ask, Node, eventually, tyr_binary};

fn provider(name: &str, url: &Value) -> Value {
    json!({
        "name": name, "kind": "openai", "base_url": url, "allow_private_addresses": true,
        "keys": [{"name": "main", "value": "secret-of-the-applied-provider"}],
        "forward_headers": ["x-mock"],
    })
}

fn await_status(node: &Node, key: &str, model: &str, status: u16) {
    eventually(&format!("{key} gets {status}"), || {
        (node.ask(&request(key, model)).status() == status).then_some(())
    });
}

pub(super) fn factory_keys(count: usize) -> Value {
    let keys = (0..count).map(|number| {
        let name = format!("k{number}");
        json!({"name": name, "value": value_of(&name), "team": "factory", "providers": [{"name": "openai"}]})
    });
    json!({"version": 1, "virtual_keys": Vec::from_iter(keys)})
}

#[test]
fn an_apply_reaches_the_fleet_and_has_a_way_back() {
    let hub = Hub::start(3);
    let site = hub.site(10, "");
    let assert_everywhere = |key: &str, status: u16| {
        for node in hub.fleet.nodes.iter().chain([&site]) {
            assert_eq!(node.ask(&request(key, "gift")).status(), status, "{key}");
        }
    };
    // More than one page of a peer.
    let mut file = factory_keys(600);
    let output = apply(hub.node(), &file, "", 0);
    assert_eq!(output.matches(" runs it").count(), 4, "{output}");
    assert_everywhere("k599", 200);
    apply(&hub.fleet.nodes[0], &file, "", 0);
    let mut invalid = factory_keys(1);
    invalid["virtual_keys"][0]["team"] = "nobody".into();
    assert_contains(
        &apply(hub.node(), &invalid, "", 1),
        &["shop.yaml:", "nobody"],
    );
    assert_eq!(hub.node().shown("/api/applies")["data"][0]["id"], 1);
    assert_eq!(
        hub.fleet.nodes[1].shown("/api/virtual-keys/k0")["applied_from"],
        "shop"
    );

    apply(hub.node(), &factory_keys(599), "", 0);
    assert_everywhere("k599", 401);
    hub.fleet.nodes[1].printed("rollback 2 --yes");
    assert_everywhere("k599", 200);

    // Only the site sees this harm.
    let _clients = Clients::start(vec![(site.data, request("k0", "gift"))]);
    file["virtual_keys"][0]["providers"][0]["models"] = json!(["cent"]);
    assert_contains(
        &apply(hub.node(), &file, "--watch 2m", 1),
        &["is undone", "key k0"],
    );
    await_status(&site, "k0", "gift", 200);
}

#[test]
fn emergency_actions_and_the_limits_of_governance_hold_in_the_whole_fleet() {
    let hub = Hub::start(3);
    let site = hub.site(10, "");
    let everywhere = |value: &str| {
        let nodes = hub.fleet.nodes.iter().chain([&site]);
        let request = Ask::post("/v1/chat/completions", &chat("gift", 5)).bearer(value);
        Vec::from_iter(nodes.map(|node| node.ask(&request).status()))
    };
    let mut file = factory_keys(1);
    let limits = json!([{"requests": 1_000, "every": "30d"}]);
    file["governance"] = json!({"global": {"rate_limits": limits}});
    // The nodes' files have global limits, too.
    apply(hub.node(), &file, "--adopt", 0);
    let rotated = rotate(&hub.fleet.nodes[0], "k0", "0s");
    file["governance"]["models"] = json!([{"name": "gift", "rate_limits": limits}]);
    assert_contains(
        &apply(&hub.fleet.nodes[1], &file, "", 0),
        &["keeps `value`"],
    );
    assert_eq!(
        [&value_of("k0"), &rotated].map(|it| everywhere(it)),
        [[401; 4], [200; 4]]
    );

    // Each node has counted one request.
    for pointer in ["/governance/global", "/governance/models/0"] {
        let mut lowered = file.clone();
        lowered.pointer_mut(pointer).unwrap()["rate_limits"][0]["requests"] = 1.into();
        apply(hub.node(), &lowered, "", 0);
        assert_eq!(everywhere(&rotated), [429; 4], "{pointer}");
    }
    apply(hub.node(), &file, "", 0);
    assert_eq!(everywhere(&rotated), [200; 4]);
    let own = site.call("POST", "/api/global-limits", &json!({"name": "all"}));
    assert_contains(&own.text(), &["the hub"]);
}

#[test]
fn a_watch_passes_only_with_the_traffic_of_every_node() {
    let mut hub = Hub::start(3);
    let mut lost = hub.fleet.nodes.remove(0);
    let _site = hub.site(10, "");
    let mut file = factory_keys(1);
    apply(hub.node(), &file, "", 0);
    let _clients = Clients::start(vec![(hub.node().data, request("k0", "gift"))]);
    file["virtual_keys"][0]["tags"] = json!({"cost": "a"});
    assert_contains(&apply(hub.node(), &file, "--watch 5s", 0), &["is kept"]);

    file["virtual_keys"][0]["tags"] = json!({"cost": "b"});
    let node = hub.node();
    let output = std::thread::scope(|scope| {
        let watched = scope.spawn(|| apply(node, &file, "--watch 15s", 1));
        eventually("it is stored", || {
            (lost.shown("/api/applies")["data"][0]["id"] == 3).then_some(())
        });
        lost.process.kill();
        watched.join().unwrap()
    });
    assert_contains(
        &output,
        &["is not judged: the store lacks the traffic of node n1"],
    );
}

#[test]
fn a_rollout_waits_for_a_site_that_has_yet_to_report() {
    let hub = Hub::start(1);
    let mut caller = Caller::new(&hub, &hub.create("--offline-allowance 5"));
    let state = || hub.node().shown("/api/rollouts/1")["sites"][0]["state"].clone();
    assert_eq!(state(), "offline");
    let _updates = caller.watch();
    assert_eq!(state(), "pending");
}

#[test]
fn a_watch_outlives_its_command_and_the_leader() {
    let mut hub = Hub::start(3);
    let leader = eventually("there is a leader", || {
        hub.fleet.nodes.iter().position(|node| {
            let cluster = node.shown("/api/cluster");
            cluster["leaders"]["cluster"] == cluster["node"]
        })
    });
    let mut leader = hub.fleet.nodes.remove(leader);
    let mut file = factory_keys(1);
    apply(&leader, &file, "", 0);
    let traffic = || Clients::start(vec![(hub.node().data, request("k0", "gift"))]);
    drop(traffic());
    file["virtual_keys"][0]["providers"][0]["models"] = json!(["cent"]);
    write_file(&leader, &file);
    let mut command = Command::new(tyr_binary());
    command
        .args(APPLY.split(' '))
        .args(["--watch", "5m"])
        .current_dir(leader.folder());
    command
        .env("TYR_ADMIN_URL", format!("http://{}", leader.admin))
        .env("TYR_ADMIN_TOKEN", ADMIN);
    let mut command = Process::start("apply", &mut command, &leader.folder().join("apply.log"));
    eventually("it is stored", || {
        (hub.node().shown("/api/applies")["data"][0]["id"] == 2).then_some(())
    });
    command.kill();
    leader.process.kill();
    let _clients = traffic();
    await_status(hub.node(), "k0", "gift", 200);
    assert_eq!(
        hub.node().shown("/api/applies/2")["watch"]["state"],
        "undone"
    );
}

/// Each is the pointer to an object of the file, a field of it, and a careless value.
fn harmful_changes() -> [(&'static str, &'static str, Value); 10] {
    [
        (
            "/virtual_keys/0",
            "rate_limits",
            json!([{"requests": 1, "every": "1h"}]),
        ),
        (
            "/virtual_keys/0",
            "expires_at",
            json!("2020-01-01T00:00:00Z"),
        ),
        (
            "/virtual_keys/0",
            "providers",
            json!([{"name": "anthropic"}]),
        ),
        (
            "/teams/0",
            "budgets",
            json!([{"limit_usd": "0.000001", "every": "never"}]),
        ),
        ("/models/0", "name", json!("renamed")),
        ("/models/0", "upstream_name", json!("house?status=404")),
        (
            "/models/0",
            "price",
            json!({"input": 100_000, "output": 100_000}),
        ),
        (
            "",
            "guardrails",
            json!([{"name": "all", "type": "builtin", "global": true, "action": "block", "patterns": [{"name": "any", "regex": "[a-z]+"}]}]),
        ),
        (
            "",
            "routing_rules",
            json!([{"name": "all", "when": "true", "targets": [{"provider": "broken", "model": "spare"}]}]),
        ),
        (
            "/providers/0",
            "timeouts",
            json!({"first_byte": "10ms", "first_byte_unary": "10ms"}),
        ),
    ]
}

/// A key with a team and a provider of its name, so that it has no history of failures.
fn shop(name: &str, url: &Value) -> Value {
    let model = |name: &str, provider: &str, fault: &str| {
        json!({"name": name, "upstream_name": format!("{name}{fault}"),
            "provider": provider, "price": {"input": 1, "output": 1}, "max_output_tokens": 100})
    };
    json!({
        "version": 1,
        "providers": [provider(name, url), provider("broken", url)],
        "models": [model("house", name, ""), model("spare", "broken", "?status=500")],
        "teams": [{"name": name}],
        "virtual_keys": [{
            "name": name, "value": value_of(name), "team": name, "providers": [{"name": name}, {"name": "broken"}],
            "budgets": [{"limit_usd": 1, "every": "never"}],
        }],
    })
}

#[test]
fn ten_kinds_of_harm_are_undone_and_an_outage_is_not() {
    let hub = Hub::start(3);
    let url = &hub.node().shown("/api/providers/openai")["base_url"];
    let load = |key: &str, behaviour: &str| {
        let nodes = hub.fleet.nodes.iter();
        Clients::start(
            nodes
                .map(|node| (node.data, request(key, "house").header("x-mock", behaviour)))
                .collect(),
        )
    };
    for (number, (pointer, field, value)) in harmful_changes().into_iter().enumerate() {
        let name = format!("shop{number}");
        let mut file = shop(&name, url);
        apply(hub.node(), &file, "", 0);
        let _clients = load(&name, "ttft=30");
        file.pointer_mut(pointer).unwrap()[field] = value;
        // The watch judges only the traffic of this minute.
        assert_contains(
            &apply(hub.node(), &file, "--watch 1m", 1),
            &["is undone", &format!("key {name}")],
        );
        await_status(hub.node(), &name, "house", 200);
    }

    let mut file = shop("calm", url);
    apply(hub.node(), &file, "", 0);
    drop(load("calm", "ttft=30"));
    file["virtual_keys"][0]["providers"] = json!([{"name": "calm"}]);
    let _clients = load("calm", "status=503");
    assert_contains(
        &apply(hub.node(), &file, "--watch 10s", 1),
        &["is not undone, although failures rose", "key calm"],
    );
}

#[test]
fn a_node_that_rejects_an_apply_is_listed_and_serves_none_of_it() {
    let hub = Hub::start(2);
    let odd = &hub.fleet.nodes[0];
    let mut conf = hub.fleet.conf_of(0);
    conf.teams += "  - {name: twice}\n";
    odd.write_conf(&conf);
    assert_eq!(odd.admin("POST", "/api/reload").status(), 200);
    let mut file = factory_keys(1);
    file["teams"] = json!([{"name": "twice"}]);
    assert_contains(&apply(hub.node(), &file, "", 1), &["rejects it"]);
    assert_eq!(odd.ask(&request("k0", "gift")).status(), 401);
    assert_eq!(hub.node().ask(&request("k0", "gift")).status(), 200);
    hub.node().printed("rollback 1 --yes");
}

#[test]
fn a_site_that_rejects_an_apply_is_listed_with_its_reason() {
    let hub = Hub::start(1);
    let url = &hub.node().shown("/api/providers/openai")["base_url"];
    let mut file = factory_keys(1);
    file["providers"] = json!([provider("late", url)]);
    apply(hub.node(), &file, "", 0);
    // This model lacks a price, which shows only once the hub sends its provider.
    let mut conf = hub.site_conf(&hub.create("--provider late"));
    conf.models += "  - {name: flawed, provider: late}\n";
    let _site = Node::start(&conf);
    eventually("the site rejects its bundle", || {
        (status(hub.node())["health"] == "rejected").then_some(())
    });

    file["providers"][0]["timeouts"] = json!({"first_byte": "10s"});
    let output = apply(hub.node(), &file, "", 1);
    let line = output.lines().find(|line| line.contains("site plant-7"));
    assert_contains(line.expect(&output), &["rejects it", "provider 'late'"]);
    assert_contains(&output, &["node n1 runs it"]);
}

#[test]
fn a_watch_reports_a_wrong_secret_that_it_must_leave() {
    let hub = Hub::start(1);
    let url = &hub.node().shown("/api/providers/openai")["base_url"];
    let mut file = shop("shop", url);
    file["providers"][0]["headers"] = json!({"x-mock": "tokens=3"});
    apply(hub.node(), &file, "", 0);
    let _clients = Clients::start(vec![(hub.node().data, request("shop", "house"))]);
    file["providers"][0]["headers"] = json!({"x-mock": "status=401"});
    assert_contains(
        &apply(hub.node(), &file, "--watch 1m", 1),
        &["harmful and not fully undone", "keeps its new secret"],
    );
}
