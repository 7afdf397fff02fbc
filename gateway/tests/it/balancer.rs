//! Behind a load balancer: whose address a request has, and the line that each
//! request leaves in the log.

use std::net::SocketAddr;

use serde_json::Value;

use crate::harness::api::chat;
use crate::harness::client::ask as ask_at;
use crate::harness::conf::{KEY, key};
use crate::harness::tls::{Authority, Session};
use crate::harness::wait::SOON;
use crate::harness::{Answer, Ask, Conf, Connection, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

fn ask(model: &str, id: &str) -> Ask {
    Ask::post(CHAT, &chat(model, 5)).header("x-request-id", id)
}

/// Sends a request after what a load balancer says of its client.
fn announced(node: SocketAddr, header: &[u8], ask: &Ask) -> Option<Answer> {
    let mut connection = Connection::open(node);
    connection.send(header).expect("sent");
    connection.try_exchange(ask)
}

/// The access line of a request, as JSON.
#[track_caller]
fn line(node: &Node, id: &str) -> Value {
    let line = node.await_log(&["tyr::access", &format!("\"request_id\":\"{id}\"")]);
    serde_json::from_str(&line).expect("a line of JSON")
}

#[test]
fn every_request_leaves_its_ids_its_client_and_its_key_in_the_log() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address)
        .server("trusted_proxies: [127.0.0.1]")
        .limited("team: search\nrate_limits: [{requests: 1, every: 1d}]");
    conf.teams = "  - {name: search}\n".to_owned();
    let node = Node::start(&conf);
    let from = |ask: Ask, client: &str| ask.header("x-forwarded-for", client);
    let served = node.ask(&from(ask("gpt-4o-mini", "first"), "203.0.113.9, 192.0.2.7"));
    assert_eq!(served.status(), 200, "{}", served.text());
    let refused = [
        (
            "limited",
            ask("gpt-4o-mini", "limited"),
            429,
            Some("gpt-4o-mini"),
        ),
        (
            "nomodel",
            ask("unheard-of", "nomodel"),
            404,
            Some("unheard-of"),
        ),
        (
            "nokey",
            ask("gpt-4o-mini", "nokey").bearer("sk-tyr-wrong-0000000000"),
            401,
            None,
        ),
        (
            "nopath",
            Ask::get("/v1/nothing").header("x-request-id", "nopath"),
            404,
            None,
        ),
    ];
    for (id, request, status, model) in refused {
        let answer = node.ask(&from(request, "192.0.2.8"));
        assert_eq!(answer.status(), status, "{id}");
        let line = line(&node, id);
        assert_eq!(line["status"], status, "{line}");
        assert_eq!(line["client"], "192.0.2.8", "{line}");
        assert_eq!(line["record_id"].as_str().map(str::len), Some(36), "{line}");
        assert_eq!(line.get("model").and_then(Value::as_str), model, "{line}");
        let known = model.map(|_| ("demo", "search"));
        let told = line.get("key").zip(line.get("team"));
        let told = told.and_then(|(key, team)| Some((key.as_str()?, team.as_str()?)));
        assert_eq!(told, known, "{line}");
    }
    let line = line(&node, "first");
    let expected = [
        ("client", "192.0.2.7"),
        ("key", "demo"),
        ("team", "search"),
        ("model", "gpt-4o-mini"),
        (
            "record_id",
            served.header("x-tyr-record-id").expect("an id"),
        ),
    ];
    for (field, value) in expected {
        assert_eq!(line[field], value, "{field} in {line}");
    }
    let refusals = |status| {
        let labels = format!("status=\"{status}\"");
        let all = node.metrics();
        let one = all.lines().find(|line| {
            let of_requests = line.starts_with("tyr_requests_total{end=\"refused\"");
            of_requests && line.contains(&labels)
        });
        one.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
    };
    assert_eq!([401, 404, 429].map(refusals), [Some(1.0); 3]);
}

#[test]
fn a_proxy_header_names_the_client() {
    let upstream = Upstream::chat();
    let conf = Conf::for_upstream(upstream.address)
        .server("trusted_proxies: [127.0.0.1]")
        .server("proxy_protocol: true")
        .server("max_connections_per_address: 1");
    let node = Node::start(&conf);
    let one = b"PROXY TCP4 192.0.2.7 127.0.0.1 5000 80\r\n";
    let answer = announced(node.data, one, &ask("gpt-4o-mini", "one")).expect("an answer");
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(line(&node, "one")["client"], "192.0.2.7");

    // Each client has one place, whichever proxy it comes through.
    let mut first = Connection::open(node.data);
    first
        .send(b"PROXY TCP4 192.0.2.8 127.0.0.1 5001 80\r\n")
        .expect("sent");
    assert_eq!(first.exchange(&ask("gpt-4o-mini", "two")).status(), 200);
    let second = b"PROXY TCP4 192.0.2.8 127.0.0.1 5002 80\r\n";
    assert!(announced(node.data, second, &ask("gpt-4o-mini", "three")).is_none());
    let other = b"PROXY TCP4 192.0.2.9 127.0.0.1 5003 80\r\n";
    let other = announced(node.data, other, &ask("gpt-4o-mini", "four"));
    assert_eq!(other.map(|it| it.status()), Some(200));

    let mut silent = Connection::open(node.data);
    assert!(silent.try_exchange(&ask("gpt-4o-mini", "five")).is_none());
    node.await_log(&["sends no PROXY header"]);
}

#[test]
fn the_admin_port_takes_tls() {
    let authority = Authority::new();
    let files = tempfile::tempdir().expect("a folder for the certificate");
    authority.issue(&["localhost"]).write(files.path());
    let path = files.path().display();
    let mut conf = Conf::for_upstream(Upstream::chat().address).server(&format!(
        "admin_tls: {{cert: {path}/tls.crt, key: {path}/tls.key}}"
    ));
    conf.keys = key("demo", KEY, "");
    let node = Node::launch(&conf);
    let session = eventually("the admin port serves TLS", || {
        Session::open(node.admin, "localhost", &authority, &["http/1.1"]).ok()
    });
    let mut session = session;
    assert_eq!(session.ask(Ask::get("/livez")).status(), 200);
    // Without TLS there is no answer.
    let mut plain = Connection::open(node.admin);
    assert!(
        plain
            .try_exchange(&Ask::get("/livez"))
            .is_none_or(|it| it.status() != 200)
    );

    let authority_file = files.path().join("ca.pem");
    std::fs::write(&authority_file, authority.pem()).expect("written");
    let address = format!("https://localhost:{}", node.admin.port());
    let explain = |trusted: bool| {
        let mut command = std::process::Command::new(crate::harness::tyr_binary());
        command.args([
            "explain",
            "--admin",
            &address,
            "--key",
            "demo",
            "--model",
            "gpt-4o-mini",
        ]);
        command.env("TYR_ADMIN_TOKEN", crate::harness::conf::ADMIN);
        if trusted {
            command.env("SSL_CERT_FILE", &authority_file)
        } else {
            command.env_remove("SSL_CERT_FILE")
        };
        command.output().expect("tyr runs").status.success()
    };
    let explained = crate::harness::wait::within(SOON, || explain(true).then_some(()));
    assert!(explained.is_some());
    assert!(!explain(false), "its authority is not a public one");
}

#[test]
fn health_has_a_port_of_its_own_and_silent_connections_do_not_block_it() {
    let health = crate::harness::ports::free();
    let conf = Conf::for_upstream(Upstream::chat().address)
        .server(&format!("health_listen: \"{health}\""));
    let node = Node::start(&conf);
    // More than either port has room for.
    let silent = [node.admin, health].map(|port| {
        let all = (0..300).map(|_| Connection::open(port));
        all.collect::<Vec<_>>()
    });
    for port in [node.admin, health] {
        for path in ["/readyz", "/livez", "/metrics"] {
            assert_eq!(ask_at(port, &Ask::get(path)).status(), 200, "{path}");
        }
    }
    let admin_only = Ask::get("/api/virtual-keys");
    assert_eq!(ask_at(health, &admin_only).status(), 404);
    drop(silent);
    let log = node.process.log();
    assert!(!log.contains("panicked"), "{log}");
}
