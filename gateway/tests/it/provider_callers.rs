//! Everything that calls a provider, against a refused credential, a dead endpoint and a header that
//! an access proxy requires.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, model};
use crate::harness::upstream::{Exchange, Seen, chat_completion};
use crate::harness::{Ask, Conf, Node, Upstream, api, eventually, ports};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    RefusedCredential,
    DeadEndpoint,
    RequiredHeader,
}

impl Fault {
    fn refuses(self, request: &Seen) -> bool {
        let credential = request
            .header("authorization")
            .or(request.header("x-api-key"));
        credential.is_none_or(|value| !value.ends_with("valid-secret"))
            || self == Self::RequiredHeader && request.header("x-door") != Some("door-token")
    }

    /// A provider whose preferred target has the fault.
    fn provider(self, name: &str, working: SocketAddr) -> Value {
        let mut provider = provider(name, &[working]);
        match self {
            Self::RefusedCredential => {
                provider["keys"] = json!([
                    {"name": "revoked", "value": "revoked-secret"},
                    {"name": "valid", "value": "valid-secret", "weight": 0},
                ])
            }
            Self::DeadEndpoint => {
                provider["endpoints"] = endpoints(name, &[ports::free(), working])
            }
            Self::RequiredHeader => provider["headers"] = json!({"x-door": "door-token"}),
        }
        provider
    }
}

fn endpoints(name: &str, addresses: &[SocketAddr]) -> Value {
    addresses.iter().zip(1..).map(|(address, priority)| {
        json!({"base_url": format!("http://{address}/{name}/v1"), "priority": priority})
    }).collect()
}

fn provider(name: &str, addresses: &[SocketAddr]) -> Value {
    json!({"name": name, "endpoints": endpoints(name, addresses), "allow_private_addresses": true,
        "keys": [{"name": "valid", "value": "valid-secret"}]})
}

fn key_of(name: &str) -> String {
    format!("sk-tyr-test-0000000000000000-{name}")
}

/// Adds a provider with a model and a virtual key of the same name.
fn add(conf: &mut Conf, provider: &Value) {
    let name = provider["name"].as_str().unwrap();
    let mut key = json!({"name": name, "value": key_of(name), "providers": [{"name": name}]});
    if name == "guardrail" {
        key["guardrails"] = json!(["polite"]);
        conf.more += "guardrails: [{name: polite, type: openai_moderation, provider: guardrail, timeout: 60s}]\n";
    }
    conf.providers += &format!("  - {provider}\n");
    conf.models += &model(name, name, "{input: 1, output: 1}", 100);
    conf.keys += &format!("  - {key}\n");
}

fn respond(exchange: &mut Exchange) {
    let usage = json!({"input_tokens": 7, "output_tokens": 3});
    let body = match exchange.seen.path.split("/v1/").last().unwrap() {
        "chat/completions" => chat_completion("pong", 7, 3),
        "moderations" => json!({"results": [{"flagged": false}]}),
        "models" | "models?limit=1000" => json!({"data": [{"id": "discovered"}]}),
        "batches/object" => json!({"id": "object", "status": "completed", "usage": usage}),
        "responses" => json!({"id": "object", "object": "response", "status": "queued"}),
        "responses/object" => {
            json!({"id": "object", "object": "response", "status": "completed", "usage": usage})
        }
        "messages/batches/object" => json!({"id": "object", "processing_status": "ended"}),
        "messages/batches/object/results" => {
            json!({"result": {"type": "succeeded", "message": {"usage": usage}}})
        }
        "files" => json!({"id": "file"}),
        _ => json!({"id": "object"}),
    };
    exchange.json(200, &body);
}

struct Trial<'a> {
    name: &'a str,
    fault: Fault,
    node: &'a Node,
    server: &'a Upstream,
}

impl Trial<'_> {
    #[track_caller]
    fn succeeds(&self, request: Ask) {
        let response = self.node.ask(&request.bearer(&key_of(self.name)));
        assert_eq!(response.status(), 200, "{}: {}", self.name, response.text());
    }

    fn await_accepted(&self, path: &str) {
        let path = format!("/{}{path}", self.name);
        eventually(&path, || {
            let mut requests = self.server.seen().into_iter();
            requests.find(|request| request.path == path && !self.fault.refuses(request))
        });
    }

    fn upload(&self, purpose: &str) {
        let line = json!({"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": api::chat(self.name, 5)});
        let form = format!(
            "--b\r\ncontent-disposition: form-data; name=\"purpose\"\r\n\r\n{purpose}\r\n\
             --b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"a.jsonl\"\r\n\r\n{line}\r\n--b--\r\n"
        );
        let upload = Ask::post_bytes("/v1/files", form).without("content-type");
        self.succeeds(upload.header("content-type", "multipart/form-data; boundary=b"));
    }
}

type Caller = (&'static str, fn(&Trial<'_>));

const CALLERS: [Caller; 10] = [
    ("request", |trial| {
        trial.succeeds(Ask::post("/v1/chat/completions", &api::chat(trial.name, 5)));
    }),
    ("guardrail", |trial| {
        trial.succeeds(Ask::post("/v1/chat/completions", &api::chat(trial.name, 5)));
        trial.await_accepted("/v1/moderations");
    }),
    ("conversation", |trial| {
        trial.succeeds(Ask::post("/v1/conversations", &json!({})));
        trial.succeeds(Ask::get("/v1/conversations/object"));
        trial.succeeds(Ask::new("DELETE", "/v1/conversations/object"));
    }),
    ("file", |trial| {
        trial.upload("user_data");
        trial.succeeds(Ask::get("/v1/files/file/content"));
    }),
    ("batch", |trial| {
        trial.upload("batch");
        trial.succeeds(Ask::post("/v1/batches", &json!({"input_file_id": "file"})));
        trial.await_accepted("/v1/batches/object");
    }),
    ("message-batch", |trial| {
        let batch = json!({"requests": [{"custom_id": "1", "params": api::chat(trial.name, 5)}]});
        trial.succeeds(Ask::post("/v1/messages/batches", &batch));
        trial.await_accepted("/v1/messages/batches/object/results");
    }),
    ("background", |trial| {
        let request = json!({"model": trial.name, "input": "hi", "background": true});
        trial.succeeds(Ask::post("/v1/responses", &request));
        trial.await_accepted("/v1/responses/object");
    }),
    ("discovery", |trial| {
        let list = Ask::get("/v1/models").bearer(&key_of(trial.name));
        eventually("the model is discovered", || {
            trial
                .node
                .ask(&list)
                .text()
                .contains("discovered")
                .then_some(())
        });
    }),
    ("health-check", |trial| trial.await_accepted("/health")),
    ("connection-test", |trial| {
        let tests = trial.node.shown("/api/providers/connection-test/test");
        let results: Vec<_> = tests
            .as_array()
            .unwrap()
            .iter()
            .map(|test| &test["result"])
            .collect();
        // It must show a faulty target, so it does not fail over.
        match trial.fault {
            Fault::RequiredHeader => assert_eq!(results, ["passed"]),
            _ => assert_eq!(results, ["failed", "passed"]),
        }
        trial.await_accepted("/v1/models?limit=1000");
    }),
];

/// Each caller has a provider of its own, so that it is the first to meet the fault.
fn try_callers(fault: Fault) {
    let server = Upstream::start(move |exchange| {
        if fault.refuses(&exchange.seen) {
            exchange.fail(401, &[]);
        } else {
            respond(exchange);
        }
    });
    let mut conf = Conf::empty();
    for (name, _) in CALLERS {
        let mut provider = fault.provider(name, server.address);
        match name {
            "message-batch" | "connection-test" => provider["kind"] = "anthropic".into(),
            "health-check" => provider["health_check"] = json!({"path": "/health-check/health"}),
            "discovery" => {
                provider["profile"] = "vllm".into();
                provider["models"] = json!(["*"]);
            }
            _ => {}
        }
        add(&mut conf, &provider);
    }
    let node = Node::start(&conf);
    for (name, call) in CALLERS {
        call(&Trial {
            name,
            fault,
            node: &node,
            server: &server,
        });
    }
}

#[test]
fn every_caller_copes_with_a_refused_credential() {
    try_callers(Fault::RefusedCredential);
}

#[test]
fn every_caller_copes_with_a_dead_endpoint() {
    try_callers(Fault::DeadEndpoint);
}

#[test]
fn every_caller_sends_a_required_header() {
    try_callers(Fault::RequiredHeader);
}

fn conf_of(provider: &Value) -> Conf {
    let mut conf = Conf::empty();
    add(&mut conf, provider);
    conf
}

fn create(node: &Node, name: &str) -> u16 {
    node.ask(&Ask::post("/v1/conversations", &json!({})).bearer(&key_of(name)))
        .status()
}

fn read(node: &Node, name: &str) -> u16 {
    node.ask(&Ask::get("/v1/conversations/object").bearer(&key_of(name)))
        .status()
}

#[test]
fn a_creation_is_repeated_only_if_the_provider_cannot_have_accepted_it() {
    let failing = Upstream::start(|exchange| match exchange.seen.path.split('/').nth(1) {
        Some("error") => exchange.fail(503, &[]),
        Some("limit") => exchange.fail(429, &[]),
        _ => exchange.hang_up(),
    });
    let spare = Upstream::start(respond);
    let cases = [("error", 503, 0), ("closed", 502, 0), ("limit", 200, 1)];
    let mut conf = Conf::empty();
    for (name, ..) in cases {
        add(
            &mut conf,
            &provider(name, &[failing.address, spare.address]),
        );
    }
    let node = Node::start(&conf);
    for (name, status, repeated) in cases {
        assert_eq!(
            (create(&node, name), spare.count()),
            (status, repeated),
            "{name}"
        );
    }
    assert_eq!(failing.count(), cases.len());
}

#[test]
fn a_read_is_retried_only_at_the_endpoint_that_has_the_object() {
    let holder = Upstream::start(|exchange| match exchange.number {
        1 => exchange.fail(500, &[]),
        _ => respond(exchange),
    });
    let other = Upstream::start(respond);
    let node = Node::start(&conf_of(&provider(
        "store",
        &[holder.address, other.address],
    )));
    assert_eq!((create(&node, "store"), read(&node, "store")), (200, 200));
    assert_eq!((holder.count(), other.count()), (3, 0));
}

#[test]
fn an_object_is_found_after_the_address_of_its_endpoint_has_changed() {
    let [old, new] = [(); 2].map(|()| Upstream::start(respond));
    let other = Upstream::start(|exchange| exchange.fail(404, &[]));
    let node = Node::start(&conf_of(&provider("store", &[old.address])));
    assert_eq!(create(&node, "store"), 200);
    node.write_conf(&conf_of(&provider("store", &[other.address, new.address])));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!((read(&node, "store"), new.count()), (200, 1));
}

#[test]
fn the_objects_of_a_key_stay_at_one_of_several_equal_endpoints() {
    let servers = [(); 2].map(|()| Upstream::start(respond));
    let mut provider = provider("store", &servers.each_ref().map(|server| server.address));
    provider["endpoints"][1]["priority"] = 1.into();
    let node = Node::start(&conf_of(&provider));
    for _ in 0..10 {
        assert_eq!(create(&node, "store"), 200);
    }
    assert!(servers.iter().any(|server| server.count() == 10));
}

#[test]
fn a_failing_storage_api_takes_no_traffic_from_the_models() {
    for status in [401, 429, 500] {
        let server = Upstream::start(move |exchange| {
            if exchange.seen.path.ends_with("/conversations") {
                exchange.fail(status, &[("retry-after", "60")]);
            } else {
                respond(exchange);
            }
        });
        let fallback = Upstream::chat();
        let mut conf = conf_of(&provider("store", &[server.address]));
        add(&mut conf, &provider("fallback", &[fallback.address]));
        conf.models += "  - {name: assistant, choices: [store/store, fallback/fallback]}\n";
        conf.keys += &format!(
            "  - {{name: both, value: {KEY}, providers: [{{name: store}}, {{name: fallback}}]}}\n"
        );
        let node = Node::start(&conf);
        for _ in 0..8 {
            assert_ne!(create(&node, "store"), 200);
        }
        let response = node.post("/v1/chat/completions", &api::chat("assistant", 5));
        assert_eq!((response.status(), fallback.count()), (200, 0), "{status}");
    }
}
