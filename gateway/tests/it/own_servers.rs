//! Model servers of the operator, with a cloud as the second choice. `tests/own_servers` has the real programs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::harness::client::Connection;
use crate::harness::conf::{KEY, OTHER_KEY, model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

/// The key `other` may not use the cloud.
fn start(servers: &[&Upstream], fields: &str, cloud: &Upstream) -> Node {
    let endpoints = Value::from_iter(
        servers
            .iter()
            .map(|it| json!({"base_url": format!("http://{}/v1", it.address)})),
    );
    let mut conf = Conf::empty();
    conf.providers = format!(
        "  - {{name: local, endpoints: {endpoints}, allow_private_addresses: true, retries: {{max: 0}}, {fields}}}\n"
    ) + &provider("cloud", "openai", cloud.address, "none", "");
    conf.models = model("small", "local", "free", 100)
        + &model("large", "cloud", "free", 100)
        + "  - {name: assistant, choices: [local/small, cloud/large]}\n";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: local}}, {{name: cloud}}]}}\n  - {{name: other, value: {OTHER_KEY}, providers: [{{name: local}}]}}\n"
    );
    Node::start(&conf)
}

fn say(key: &str, turns: &[&str]) -> Ask {
    let messages = turns
        .iter()
        .zip(["user", "assistant"].iter().cycle())
        .map(|(text, role)| json!({"role": role, "content": text}));
    Ask::post(
        "/v1/chat/completions",
        &json!({"model": "assistant", "messages": Value::from_iter(messages)}),
    )
    .bearer(key)
}

/// Responds to the prompt `wait` only while `gate` is not locked.
fn replica(gate: &Arc<Mutex<()>>) -> Upstream {
    let gate = Arc::clone(gate);
    Upstream::start(move |exchange| {
        if exchange.seen.json()["messages"][0]["content"] == "wait" {
            drop(gate.lock());
        }
        exchange.json(200, &chat_completion("pong", 1, 1));
    })
}

fn begin(node: &Node, request: &Ask) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(request);
    connection
}

#[test]
fn new_conversations_take_the_idle_replica_and_stay_there() {
    let (gate, cloud) = (Arc::default(), Upstream::chat());
    let replicas = [replica(&gate), replica(&gate)];
    let node = start(
        &replicas.each_ref(),
        "keys: [{value: none}], capacity: 2",
        &cloud,
    );
    let (closed, mut long) = (gate.lock(), begin(&node, &say(KEY, &["wait"])));
    let busy = eventually("one is busy", || replicas.iter().find(|it| it.count() == 1));
    for number in 0..12 {
        node.ask(&say(KEY, &[&number.to_string()]));
        node.records_exactly(number + 1);
    }
    drop(closed);
    long.answer();
    for number in 0..12 {
        assert_eq!(
            node.ask(&say(KEY, &[&number.to_string(), "pong", "more"]))
                .status(),
            200
        );
    }
    assert_eq!((busy.count(), cloud.count()), (1, 0));
}

#[test]
fn requests_beyond_the_capacity_overflow_or_wait() {
    for (queue, waiting_key) in [("", OTHER_KEY), ("queue: {max: 1, timeout: 5m}", KEY)] {
        let (gate, cloud) = (Arc::default(), Upstream::chat());
        let replicas = [replica(&gate), replica(&gate)];
        let node = start(
            &replicas.each_ref(),
            &format!("keys: [{{value: none}}], capacity: 1, {queue}"),
            &cloud,
        );
        let closed = gate.lock();
        let mut open = [(); 3].map(|()| begin(&node, &say(waiting_key, &["wait"])));
        let counts = || [replicas[0].count(), replicas[1].count(), cloud.count()];
        eventually("the third waits", || {
            (counts() == [1, 1, 0] && node.metric("tyr_queued_requests", "") > 0.0).then_some(())
        });
        assert_eq!(
            (node.ask(&say(KEY, &["hi"])).status(), counts()),
            (200, [1, 1, 1])
        );
        // Another key takes the only place, so the waiting request overflows.
        let newcomer = (!queue.is_empty()).then(|| {
            let newcomer = begin(&node, &say(OTHER_KEY, &["hi"]));
            eventually("it overflows", || (cloud.count() == 2).then_some(()));
            assert_eq!(node.ask(&say(OTHER_KEY, &["hi"])).status(), 429);
            newcomer
        });
        drop(closed);
        assert!(newcomer.is_none_or(|mut newcomer| newcomer.answer().status() == 200));
        assert_eq!(
            (
                open.each_mut().map(|it| it.answer().status()),
                cloud.count()
            ),
            ([200; 3], if queue.is_empty() { 1 } else { 2 })
        );
    }
}

#[test]
fn errors_of_requests_go_to_the_next_choice_and_leave_the_server_healthy() {
    let server = Upstream::start(|exchange| {
        let said = if exchange.seen.method == "GET" {
            json!("hi")
        } else {
            exchange.seen.json()["messages"][0]["content"].clone()
        };
        match said.as_str().unwrap().split_once(' ') {
            Some((status, message)) => exchange.json(
                status.parse().unwrap(),
                &json!({"error": {"message": message}}),
            ),
            None => exchange.json(200, &chat_completion("pong", 1, 1)),
        }
    });
    for (fields, error, overflows) in [
        (
            "keys: [{value: none}]",
            "500 image input is not supported",
            1,
        ),
        ("profile: llama-cpp", "500 an error in the chat template", 1),
        (
            "profile: vllm",
            "400 This model's maximum context length is 8 tokens",
            1,
        ),
        ("profile: vllm", "400 unknown role", 0),
    ] {
        let cloud = Upstream::chat();
        let node = start(&[&server], fields, &cloud);
        // Longer than two evaluations of the health.
        crate::harness::wait::look_for(std::time::Duration::from_millis(600), || {
            assert_ne!(node.ask(&say(OTHER_KEY, &[error])).status(), 200)
        });
        assert_eq!(
            (node.ask(&say(KEY, &["hi"])).status(), cloud.count()),
            (200, 0),
            "{error}"
        );
        node.ask(&say(KEY, &[error]));
        assert_eq!(cloud.count(), overflows, "{error}");
    }
}

#[test]
fn the_tokens_of_a_prompt_decide_whether_it_fits_and_not_its_size() {
    let (server, cloud) = (
        Upstream::start(|exchange| match exchange.seen.path.as_str() {
            "/api/ps" => exchange.json(
                200,
                &json!({"models": [{"name": "small", "context_length": 4_096}]}),
            ),
            _ => exchange.json(200, &chat_completion("pong", 1, 1)),
        }),
        Upstream::chat(),
    );
    let node = start(&[&server], "profile: ollama", &cloud);
    let russian = "Стороны договорились о следующем порядке исполнения обязательств. ".repeat(200);
    let log: String = (0..700_u64)
        .map(|line| format!("{:x} 10.0.{line}.7\n", line * 2_654_435))
        .collect();
    assert!(russian.len() / 4 > 4_096 && log.len() / 4 < 4_096);
    for (prompt, fits) in [(russian, true), (log, false)] {
        let ask =
            |model| json!({"model": model, "messages": [{"role": "user", "content": prompt}]});
        let (alone, before) = (
            node.post("/v1/chat/completions", &ask("small")),
            cloud.count(),
        );
        assert_eq!(
            alone.status(),
            if fits { 200 } else { 400 },
            "{}",
            alone.text()
        );
        assert_eq!(
            node.post("/v1/chat/completions", &ask("assistant"))
                .status(),
            200
        );
        assert_eq!(cloud.count() == before, fits);
    }
}

#[test]
fn models_and_their_context_are_discovered_and_outlast_an_outage() {
    let (is_down, cloud) = (Arc::new(AtomicBool::new(false)), Upstream::chat());
    let down = Arc::clone(&is_down);
    let server = Upstream::start(move |exchange| {
        match exchange.seen.path.as_str() {
        _ if down.load(Ordering::Relaxed) => exchange.fail(503, &[]),
        "/v1/models" => exchange.json(200, &json!({"data": [{"id": "small:latest"}, {"id": "new:3b"}, {"id": "big:120b-cloud"}, {"id": "a\nb"}]})),
        "/api/ps" => exchange.json(200, &json!({"models": [{"name": "small:latest", "context_length": 500}]})),
        "/api/version" => exchange.fail(404, &[]),
        _ => exchange.json(200, &chat_completion("pong", 1, 1)),
    }
    });
    let node = start(&[&server], "profile: ollama, models: ['*']", &cloud);
    let listed = || node.ask(&Ask::get("/v1/models").bearer(OTHER_KEY)).text();
    let models = eventually("they are listed", || {
        Some(listed()).filter(|it| it.contains("new:3b"))
    });
    assert!(
        !models.contains("cloud") && !models.contains("a\\nb"),
        "{models}"
    );
    for (words, overflows) in [(100, 0), (600, 1)] {
        assert_eq!(
            (
                node.ask(&say(KEY, &[&"word ".repeat(words)])).status(),
                cloud.count()
            ),
            (200, overflows)
        );
    }
    is_down.store(true, Ordering::Relaxed);
    eventually("the check fails", || {
        (node.shown("/api/providers/local")["state"] == "failed").then_some(())
    });
    assert_eq!(listed(), models);
}

#[test]
fn a_prompt_that_the_only_server_would_cut_is_refused() {
    let is_loaded = Arc::new(AtomicBool::new(false));
    let server = Upstream::start(move |exchange| {
        let loaded = json!([{"name": "small:latest", "context_length": 8_192}]);
        match exchange.seen.path.as_str() {
            "/v1/models" => exchange.json(200, &json!({"data": [{"id": "small:latest"}]})),
            "/api/generate" => {
                is_loaded.store(exchange.seen.json()["model"] == "small", Ordering::Relaxed);
                exchange.json(200, &json!({"done": true}));
            }
            "/api/ps" if is_loaded.load(Ordering::Relaxed) => {
                exchange.json(200, &json!({"models": loaded}))
            }
            "/api/ps" => exchange.json(200, &json!({"models": []})),
            _ => exchange.json(200, &chat_completion("pong", 0, 1)),
        }
    });
    let node = start(&[&server], "profile: ollama", &Upstream::chat());
    // The first is longer than the default context, which this server has raised.
    for (tokens, status) in [(6_000, 200), (9_000, 400), (100, 200)] {
        let answer = node.ask(&say(OTHER_KEY, &[&"abc ".repeat(tokens)]));
        assert_eq!(answer.status(), status, "{}", answer.text());
    }
    let prompts = server
        .seen()
        .into_iter()
        .filter(|it| it.path.ends_with("/completions"));
    assert_eq!(prompts.count(), 2);
}
