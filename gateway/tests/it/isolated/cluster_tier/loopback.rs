//! Nodes on one machine, with one Postgres: they form, count together,
//! follow one another's changes, and say what they see.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::client::{self, Ask, chat};
use crate::harness::conf::{ADMIN, KEY};
use crate::harness::wait::within;
use crate::harness::{Conf, Mock, Node, eventually, ports, tyr_binary};
use crate::isolated::harness::database::Database;
use crate::isolated::harness::fleet::{WHOLE, up_in};

/// Nodes on loopback, which need no secret there.
pub(crate) struct Few {
    pub(crate) nodes: Vec<Node>,
    pub(crate) mock: Mock,
    pub(crate) database: Database,
}

/// The gossip address of each node.
fn places(count: u8) -> Vec<SocketAddr> {
    (1..=count)
        .map(|node| SocketAddr::from(([127, 0, 0, node], ports::free().port())))
        .collect()
}

fn member_of(mut conf: Conf, index: usize, places: &[SocketAddr]) -> Conf {
    let peers: Vec<String> = places.iter().map(|peer| format!("'{peer}'")).collect();
    let own = places[index];
    conf.more += &format!(
        "cluster:\n  enabled: true\n  node_id: n{}\n  region: eu\n  peers: [{}]\n  \
         gossip: {{bind: {}, port: {}}}\n  grpc: {{port: {}}}\n",
        index + 1,
        peers.join(", "),
        own.ip(),
        own.port(),
        ports::free().port(),
    );
    conf
}

impl Few {
    pub(crate) fn start(count: u8, limits: &str) -> Self {
        Self::with(count, |mock| Conf::for_upstream(mock).limited(limits))
    }

    /// `conf` gets the address of the provider.
    pub(crate) fn with(count: u8, conf: impl FnOnce(SocketAddr) -> Conf) -> Self {
        let database = Database::start();
        let mock = Mock::with(&["--no-record"]);
        let places = places(count);
        let conf = database.store_of(conf(mock.address));
        let nodes = (0..usize::from(count))
            .map(|index| Node::launch(&member_of(conf.clone(), index, &places)));
        let few = Few {
            nodes: nodes.collect(),
            mock,
            database,
        };
        let whole = within(WHOLE, || {
            let mut nodes = few.nodes.iter();
            nodes
                .all(|node| node.readyz() == Some(200) && up_in(node).len() == usize::from(count))
                .then_some(())
        });
        if whole.is_none() {
            let views = few.nodes.iter().map(|node| {
                let ready = node.readyz();
                let view = ready.map(|_| node.admin("GET", "/api/cluster").text());
                format!("{ready:?} {view:?}\n{}", node.process.log())
            });
            panic!("not whole:\n{}", views.collect::<Vec<_>>().join("\n"));
        }
        few
    }
}

/// What `tyr cluster` prints, and whether it succeeded.
fn told(node: &Node, question: &str) -> (bool, String) {
    let output = Command::new(tyr_binary())
        .args(["cluster", question, "--admin"])
        .arg(format!("http://{}", node.admin))
        .env("TYR_ADMIN_TOKEN", format!("{ADMIN}\n"))
        .output()
        .expect("tyr runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    let text = String::from_utf8_lossy(&output.stdout);
    (output.status.success(), format!("{text}{errors}"))
}

#[test]
fn three_nodes_count_together_and_follow_each_other() {
    let mut few = Few::start(3, "rate_limits: [{requests: 30, every: 1h}]");
    let nodes = &few.nodes;
    limits_are_shared(nodes);
    a_key_works_everywhere(nodes);
    a_revocation_is_in_force_everywhere(nodes);
    every_node_says_what_it_sees(nodes);
    who_does_not_answer_is_told(&few.nodes);
    a_revocation_needs_no_store(&mut few);
}

fn limits_are_shared(nodes: &[Node]) {
    let (mut served, mut round) = (0_u64, 0_usize);
    eventually("all of the limit is given out", || {
        let status = nodes[round % 3].ask(&chat(1)).status();
        assert!([200, 429].contains(&status), "{status}");
        served += u64::from(status == 200);
        round += 1;
        (served >= 30).then_some(())
    });
    for node in nodes.iter().cycle().take(12) {
        served += u64::from(node.ask(&chat(1)).status() == 200);
    }
    let standing = nodes[0].standing_of("demo", "requests");
    let bound = standing["overshoot_bound"]
        .as_u64()
        .expect("it is measured");
    assert!(served <= 30 + bound, "{served} of 30, bound {bound}");
    for node in nodes {
        eventually("every node has seen all of them", || {
            (node.standing_of("demo", "requests")["used"] == served).then_some(())
        });
        assert_eq!(node.ask(&chat(1)).status(), 429);
    }
}

fn a_key_works_everywhere(nodes: &[Node]) {
    for (index, writer) in nodes.iter().enumerate() {
        let body = json!({"name": format!("k{index}"), "providers": [{"name": "openai"}]});
        let made = writer.call("POST", "/api/virtual-keys", &body);
        assert_eq!(made.status(), 201, "{}", made.text());
        assert_eq!(made.json()["applied_on"], "3/3", "{}", made.text());
        let value = made.json()["value"]
            .as_str()
            .expect("shown once")
            .to_owned();
        for node in nodes {
            assert_eq!(node.ask(&chat(1).bearer(&value)).status(), 200);
        }
        let gone = writer.call(
            "DELETE",
            &format!("/api/virtual-keys/k{index}"),
            &Value::Null,
        );
        assert_eq!(gone.status(), 204);
        assert_eq!(gone.header("x-tyr-applied-on"), Some("3/3"));
        for node in nodes {
            assert_eq!(node.ask(&chat(1).bearer(&value)).status(), 401);
        }
    }
}

fn a_revocation_is_in_force_everywhere(nodes: &[Node]) {
    let value = nodes[0].made_key(&json!({"name": "leaked", "providers": [{"name": "openai"}]}));
    let revoked = nodes[1].call("POST", "/api/virtual-keys/leaked/revoke", &Value::Null);
    assert_eq!(revoked.json()["applied_on"], "3/3", "{}", revoked.text());
    assert_eq!(revoked.json()["persisted"], true, "{}", revoked.text());
    for node in nodes {
        assert_eq!(node.ask(&chat(1).bearer(&value)).status(), 401);
    }
}

fn every_node_says_what_it_sees(nodes: &[Node]) {
    for (index, node) in nodes.iter().enumerate() {
        // Who leads is settled after two looks, two seconds apart.
        let view = eventually("a leader", || {
            let view = node.shown("/api/cluster");
            view["leaders"]["cluster"].is_string().then_some(view)
        });
        assert_eq!(view["node"], format!("n{}", index + 1));
        assert_eq!(view["degraded"], json!([]), "{view}");
        assert_eq!(view["leaders"]["cluster"], "n1", "{view}");
        let members = view["members"].as_array().expect("a list");
        let names: Vec<&Value> = members.iter().map(|member| &member["node"]).collect();
        assert_eq!(names, ["n1", "n2", "n3"]);
        assert_eq!(node.metric("tyr_cluster_members", "state=\"up\""), 3.0);
        assert_eq!(node.metric("tyr_cluster_config_mismatch", ""), 0.0);
        let ready = client::ask(node.admin, &Ask::get("/readyz")).json();
        assert_eq!(ready["degraded"], json!([]));
        let (well, text) = told(node, "status");
        assert!(well && text.contains("cluster 'tyr'"), "{text}");
        for name in ["n1", "n2", "n3"] {
            let line = text.lines().find(|line| line.starts_with(name));
            assert!(line.is_some_and(|line| line.contains(" up ")), "{text}");
        }
        let (well, text) = told(node, "diagnose");
        assert!(well, "{text}");
        let others = ["n1", "n2", "n3"]
            .into_iter()
            .filter(|name| view["node"] != *name);
        for other in others {
            for channel in ["udp", "tcp", "grpc"] {
                let asked = format!("ok   {other} {channel}: ");
                let mut lines = text.lines().filter(|line| line.starts_with(&asked));
                assert!(lines.any(|line| line.ends_with("ms)")), "{asked}\n{text}");
            }
        }
        assert!(text.lines().all(|line| line.starts_with("ok ")), "{text}");
    }
}

/// A process that stands still and one that is gone show by what they do not answer.
fn who_does_not_answer_is_told(nodes: &[Node]) {
    nodes[2].process.signal("STOP");
    let (well, text) = told(&nodes[0], "diagnose");
    nodes[2].process.signal("CONT");
    assert!(!well, "{text}");
    for (channel, verdict) in [
        ("udp", "FAIL n3 udp: no response to 3 datagrams to "),
        ("tcp", "FAIL n3 tcp: no response from "),
        (
            "grpc",
            "FAIL n3 grpc: no response over the gRPC connection in 2 s",
        ),
    ] {
        assert!(text.contains(verdict), "{text}");
        assert!(text.contains(&format!("ok   n2 {channel}: ")), "{text}");
    }
    assert!(text.ends_with("checks failed\n"), "{text}");
}

/// A key that is revoked while Postgres is down is refused by all nodes, and stored later.
/// `loadtest/benchmarks/cluster-figures` measures how long a revocation takes.
fn a_revocation_needs_no_store(few: &mut Few) {
    few.database.server.crash();
    let nodes = &few.nodes;
    assert_eq!(nodes[0].ask(&chat(1)).status(), 429, "the key is known");
    let path = "/api/virtual-keys/demo/revoke";
    let answer = nodes[2].call("POST", path, &Value::Null);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(answer.json()["applied_on"], "3/3", "{}", answer.text());
    assert_eq!(answer.json()["persisted"], false, "{}", answer.text());
    for node in nodes {
        assert_eq!(node.ask(&chat(1).bearer(KEY)).status(), 401);
        assert_eq!(node.readyz(), Some(200), "it goes on");
    }
    few.database.server.resume();
    within(WHOLE, || {
        let rows = "SELECT count(*) FROM entity WHERE kind = 'revocation' AND body IS NOT NULL";
        (few.database.rows(rows) == "2").then_some(())
    })
    .expect("the store has it in the end");
}

/// The second request is only a little larger than what the node has announced for the first one.
#[test]
fn requests_for_most_of_a_strict_limit_are_served_in_any_order() {
    let few = Few::start(
        2,
        "rate_limits: [{tokens: 3000, every: 1h, enforcement: strict}]",
    );
    for max_tokens in [1900, 2400, 2900] {
        let body = json!({"model": "gpt-4o-mini", "max_tokens": max_tokens,
            "messages": [{"role": "user", "content": "hi"}]});
        let ask = Ask::post("/v1/chat/completions", &body).bearer(KEY);
        let ask = ask.header("x-mock", "tokens=2");
        let is_served = || few.nodes[0].ask(&ask).status() == 200;
        let served = within(WHOLE, || is_served().then_some(()));
        assert!(served.is_some(), "{}", few.nodes[0].ask(&ask).text());
    }
}

/// A load balancer sees a node only once it can judge requests.
#[test]
fn a_node_that_has_not_caught_up_does_not_open_its_data_port() {
    let mut few = Few::start(1, "rate_limits: [{requests: 30, every: 1h}]");
    let node = &mut few.nodes[0];
    assert_eq!(node.ask(&chat(1)).status(), 200);
    node.process.kill();
    few.database.server.crash();
    node.launch_again();
    let waits = within(WHOLE, || {
        node.readyz()?;
        let ready = client::ask(node.admin, &Ask::get("/readyz"));
        assert_eq!(ready.status(), 503, "{}", ready.text());
        let reasons = ready.json()["reasons"].clone();
        (reasons.as_array()?.contains(&json!("catching_up"))).then_some(())
    });
    waits.expect("it says what it waits for");
    let refused = std::net::TcpStream::connect(node.data).expect_err("the port is closed");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    // After ten seconds it goes by what it kept.
    within(WHOLE, || (node.readyz() == Some(200)).then_some(())).expect("it is ready");
    assert_eq!(node.ask(&chat(1)).status(), 200);
}

/// What a start with this `cluster` says before it ends.
fn refused(store: &str, cluster: &str) -> String {
    let mut conf = Conf::empty();
    conf.store = store.to_owned();
    conf.more = format!("cluster: {{enabled: true, node_id: n1, {cluster}}}\n");
    let mut node = Node::launch(&conf);
    let status = node.process.wait(WHOLE).expect("it does not run");
    assert!(!status.success());
    node.process.log()
}

#[test]
fn a_cluster_that_could_not_work_is_refused() {
    let log = refused("", "peers: ['127.0.0.2:10101']");
    assert!(
        log.contains("cluster.enabled: needs `store.type: postgres`"),
        "{log}"
    );
    let postgres = "  type: postgres\n  url: postgres://tyr@127.0.0.1:1/tyr\n";
    let log = refused(postgres, "peers: ['10.1.2.3:10101']");
    assert!(log.contains("cluster.secret: is required"), "{log}");
    let log = refused(postgres, "gossip: {bind: 0.0.0.0}");
    assert!(log.contains("cluster.secret: is required"), "{log}");
}
