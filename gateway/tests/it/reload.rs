//! A new configuration, whole or not at all, without a failed request.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY, key};
use crate::harness::events::Events;
use crate::harness::node::number;
use crate::harness::scale::{Check, scale};
use crate::harness::{Ask, Conf, Connection, Mock, Node, Upstream, eventually, ports, tyr_binary};

const CHAT: &str = "/v1/chat/completions";
const NEW_KEY: &str = "sk-tyr-test-0000000000000003";
const OK: &str = "tyr_config_last_reload_successful";

fn chat() -> Value {
    json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]})
}

fn with_key(node: &Node, key: &str) -> u16 {
    node.ask(&Ask::post(CHAT, &chat()).bearer(key)).status()
}

/// The configuration with one key more, one key less.
fn changed(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.keys = key("demo", KEY, "") + &key("new", NEW_KEY, "");
    conf
}

fn start() -> (Upstream, Node) {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    assert_eq!(
        (with_key(&node, OTHER_KEY), with_key(&node, NEW_KEY)),
        (200, 401)
    );
    (upstream, node)
}

#[track_caller]
fn applied(node: &Node) {
    eventually("the new key is accepted", || {
        (with_key(node, NEW_KEY) == 200).then_some(())
    });
    assert_eq!(
        with_key(node, OTHER_KEY),
        401,
        "and the old one gone, at the same moment"
    );
    assert_eq!(node.metric(OK, ""), 1.0);
}

#[test]
fn a_changed_file_is_read_by_itself() {
    let (upstream, node) = start();
    node.write_conf(&changed(&upstream));
    applied(&node);
}

#[test]
fn sighup_reloads() {
    let (upstream, node) = start();
    node.write_conf(&changed(&upstream));
    node.process.signal("HUP");
    applied(&node);
}

#[test]
fn the_api_reloads_and_answers_with_the_result() {
    let (upstream, node) = start();
    node.write_conf(&changed(&upstream));
    let answer = node.admin("POST", "/api/reload");
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(
        (with_key(&node, NEW_KEY), with_key(&node, OTHER_KEY)),
        (200, 401),
        "applied when it answers"
    );
}

#[test]
fn a_bad_file_keeps_the_old_configuration_and_says_so() {
    let (upstream, node) = start();
    let mut broken = changed(&upstream);
    broken.models += "  - {name: x, provider: openai, prise: free}\n  - {name: y, provider: openai, price: dear}\n";
    node.write_conf(&broken);
    let answer = node.admin("POST", "/api/reload");
    assert_eq!(answer.status(), 400, "{}", answer.text());
    let text = answer.text();
    for word in ["prise", "models[5].price", "tyr.yaml"] {
        assert!(
            text.contains(word),
            "all errors at once, with their place: {text}"
        );
    }
    eventually("the metric tells", || {
        (node.metric(OK, "") == 0.0).then_some(())
    });
    node.await_log(&["prise"]);
    assert_eq!(
        (with_key(&node, OTHER_KEY), with_key(&node, NEW_KEY)),
        (200, 401)
    );
    node.write_conf(&changed(&upstream));
    applied(&node);
}

#[test]
fn what_was_used_stays_used_when_an_amount_changes() {
    let upstream = Upstream::chat();
    let conf = |amount: u32| {
        Conf::for_upstream(upstream.address)
            .limited(&format!("rate_limits: [{{requests: {amount}, every: 1h}}]"))
    };
    let node = Node::start(&conf(3));
    for _ in 0..3 {
        assert_eq!(with_key(&node, KEY), 200);
    }
    assert_eq!(with_key(&node, KEY), 429);
    node.write_conf(&conf(5));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(number(&node.settled("demo", "requests")["used"]), 3.0);
    assert_eq!(
        [
            with_key(&node, KEY),
            with_key(&node, KEY),
            with_key(&node, KEY)
        ],
        [200, 200, 429]
    );
}

#[test]
fn a_request_in_flight_keeps_what_it_began_with() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let body = json!({"model": "gpt-4o-mini", "stream": true,
        "messages": [{"role": "user", "content": "[[mock tokens=10 token_ms=50 output=10 input=10]]"}]});
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(CHAT, &body));
    connection.head().expect("a head");
    let mut events = Events::of(&mut connection);
    events.data().expect("the first event");
    let mut conf = Conf::for_upstream(mock.address);
    conf.models = "  - {name: other, provider: openai, price: free}\n".into();
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(
        node.post(CHAT, &chat()).status(),
        404,
        "the model is gone for new requests"
    );
    assert_eq!(
        events
            .rest()
            .last()
            .map(|event| event.data.clone())
            .as_deref(),
        Some("[DONE]")
    );
    let records = eventually("its record", || {
        let records = node.records();
        records.iter().any(|r| r.status == 200).then_some(records)
    });
    let record = records
        .iter()
        .find(|record| record.status == 200)
        .expect("the stream");
    assert_eq!(
        record.cost_nano_usd,
        10 * 150 + 10 * 600,
        "at the price it began with"
    );
}

fn new_key(round: usize, number: usize) -> String {
    format!("sk-tyr-extra-{round:06}-{number:06}")
}

/// A configuration whose further keys all differ from those of other rounds.
fn with_new_keys(upstream: &Upstream, round: usize, is_invalid: bool) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    for number in 0..scale().keys {
        let limit = "rate_limits: [{requests: 10000, every: 1m}]";
        conf.keys += &key(&format!("extra-{number}"), &new_key(round, number), limit);
    }
    if is_invalid {
        conf.models += "  - {name: broken}\n";
    }
    conf
}

#[test]
fn reloads_under_load_fail_no_request() {
    let check = Check::begin("reloads");
    let upstream = Upstream::chat();
    let node = Arc::new(Node::start(&Conf::for_upstream(upstream.address)));
    let (stop, sent) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let clients: Vec<_> = (0..4)
        .map(|number| {
            let (node, stop, sent) = (Arc::clone(&node), Arc::clone(&stop), Arc::clone(&sent));
            std::thread::spawn(move || {
                let mut connection = Connection::open(node.data);
                while !stop.load(Ordering::Relaxed) {
                    if number == 0 {
                        connection = Connection::open(node.data);
                    }
                    let answer = connection.exchange(&Ask::post(CHAT, &chat()));
                    assert_eq!(answer.status(), 200, "{}", answer.text());
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let (reloads, mut early) = (scale().reloads, 0);
    for round in 0..reloads {
        let is_invalid = round % 10 == 9;
        node.write_conf(&with_new_keys(&upstream, round, is_invalid));
        let answer = node.admin("POST", "/api/reload");
        let status = if is_invalid { 400 } else { 200 };
        assert_eq!(answer.status(), status, "{}", answer.text());
        let in_force = round - usize::from(is_invalid);
        assert_eq!(with_key(&node, &new_key(in_force, 0)), 200);
        if round == reloads / 10 {
            early = node.process.resident() >> 20;
        }
    }
    let late = node.process.resident() >> 20;
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().expect("no request failed");
    }
    let sent = sent.load(Ordering::Relaxed);
    check.measured(
        format!("{reloads} reloads: 0 of {sent} requests failed; {early} MiB after a tenth, {late} MiB at the end"),
        "0 failed; within 64 MiB",
    );
    assert!(sent > 100, "there was load");
    assert!(late < early + 64, "{early} MiB, then {late}");
}

#[test]
fn a_referenced_secret_file_is_read_again() {
    let upstream = Upstream::chat();
    let folder = tempfile::tempdir().expect("a folder");
    let secret = folder.path().join("key");
    std::fs::write(&secret, "upstream-secret-before-1\n").expect("written");
    let mut conf = Conf::for_upstream(upstream.address);
    let reference = format!("value: file.{}", secret.display());
    conf.providers = conf
        .providers
        .replacen(&format!("value: {OPENAI_SECRET}"), &reference, 1);
    let node = Node::start(&conf);
    assert_eq!(with_key(&node, KEY), 200);
    let next = folder.path().join("next");
    std::fs::write(&next, "upstream-secret-after-01\n").expect("written");
    std::fs::rename(&next, &secret).expect("swapped");
    eventually("the new secret is used", || {
        assert_eq!(with_key(&node, KEY), 200);
        let last = upstream.seen().pop().expect("a request");
        (last.header("authorization") == Some("Bearer upstream-secret-after-01")).then_some(())
    });
    assert_eq!(
        upstream.seen()[0].header("authorization"),
        Some("Bearer upstream-secret-before-1")
    );
}

#[test]
fn secret_files_rotate_while_the_configuration_is_refused() {
    let upstream = Upstream::chat();
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, value: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, value).unwrap();
        format!("file.{}", path.display())
    };
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = conf
        .providers
        .replace(OPENAI_SECRET, &write("credential", OPENAI_SECRET));
    conf.keys = key("demo", &write("key", KEY), "");
    let node = Node::start(&conf);
    let uses = |secret: &str| {
        assert_eq!(with_key(&node, KEY), 200);
        upstream.seen().pop().unwrap().header("authorization") == Some(&format!("Bearer {secret}"))
    };

    // The refused file no longer refers to the secret.
    node.write_conf(&Conf::for_upstream(upstream.address).limited("team: unknown"));
    assert_eq!(node.admin("POST", "/api/reload").status(), 400);
    write("credential", "second-secret");
    eventually("the secret rotates", || uses("second-secret").then_some(()));

    node.write_text("not: [yaml");
    for (invalid_key, secret) in [("", "third-secret"), ("short", "fourth-secret")] {
        write("key", invalid_key);
        write("credential", secret);
        assert_eq!(node.admin("POST", "/api/reload").status(), 400);
        assert!(uses(secret), "{secret}");
    }
    write("key", NEW_KEY);
    assert_eq!(node.admin("POST", "/api/reload").status(), 400);
    assert_eq!([KEY, NEW_KEY].map(|key| with_key(&node, key)), [401, 200]);
    assert_eq!(node.shown("/readyz")["degraded"], json!(["configuration"]));
    assert_eq!(node.metric(OK, ""), 0.0);
}

/// Runs `tyr check` on a file of this text.
fn check(text: &str) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("x.yaml");
    std::fs::write(&path, text).expect("written");
    let output = Command::new(tyr_binary())
        .args(["check", "--conf"])
        .arg(&path)
        .output()
        .expect("tyr runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[test]
fn check_tells_every_error_with_file_and_line() {
    let upstream = Upstream::chat();
    let good = Conf::for_upstream(upstream.address);
    let folder = std::path::Path::new("/nowhere");
    let (data, admin) = (ports::free(), ports::free());
    let text = good.render(data, admin, folder);
    let (ok, said) = check(&text);
    assert!(ok, "{said}");
    let bad = text
        .replace("max_body: 32MiB", "max_body: 32 potatoes\n  surprise: 1")
        .replace("kind: anthropic", "kind: nobody");
    let (ok, said) = check(&bad);
    assert!(!ok, "{said}");
    for word in ["surprise", "max_body", "kind"] {
        let line = said.lines().find(|line| line.contains(word));
        let line = line.unwrap_or_else(|| panic!("{word} is named in {said}"));
        let number = line
            .split(':')
            .nth(1)
            .and_then(|text| text.trim().parse::<u32>().ok());
        assert!(
            line.contains("x.yaml:") && number.is_some(),
            "file:line: {line}"
        );
    }
    let (ok, said) = check("");
    assert!(!ok, "an empty file is an error: {said}");
    let (ok, said) = check("version: 1\nversion: 1\n");
    assert!(!ok, "a name twice is an error: {said}");
    let limits = "budgets: [{limit_usd: 1, every: 2M}]";
    let (ok, said) = check(&good.limited(limits).render(data, admin, folder));
    assert!(
        !ok && said.contains("every"),
        "two months are no period: {said}"
    );
}

#[test]
fn the_schema_is_json_and_names_the_sections() {
    let output = Command::new(tyr_binary())
        .arg("schema")
        .output()
        .expect("tyr runs");
    assert!(output.status.success());
    let schema: Value = serde_json::from_slice(&output.stdout).expect("the schema is JSON");
    for section in [
        "server",
        "providers",
        "models",
        "virtual_keys",
        "teams",
        "customers",
    ] {
        assert!(schema["properties"].get(section).is_some(), "{section}");
    }
    let committed = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../conf");
    let files: Vec<_> = std::fs::read_dir(&committed)
        .expect("conf/")
        .flatten()
        .map(|entry| entry.path())
        .collect();
    let file = files
        .iter()
        .find(|path| path.to_string_lossy().contains("schema"))
        .expect("a committed schema");
    let kept: Value = serde_json::from_slice(&std::fs::read(file).expect("read")).expect("JSON");
    assert_eq!(
        kept,
        schema,
        "{} is what `tyr schema` prints",
        file.display()
    );
}

#[test]
fn the_response_names_a_change_that_needs_a_restart() {
    let (upstream, node) = start();
    let needs_restart = || {
        let warnings = node.admin("POST", "/api/reload").json()["warnings"].take();
        let mut all = warnings.as_array().unwrap().iter();
        all.find(|it| it["message"].to_string().contains("restart Tyr"))
            .map(|it| it["path"].clone())
    };
    assert_eq!(needs_restart(), None);
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more += "retention: {usage: 400d}\n";
    node.write_conf(&conf);
    assert_eq!(needs_restart(), Some(json!("retention")));
}
