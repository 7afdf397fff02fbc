//! Objects that a provider keeps: whose they are, where requests about them go, and what responses
//! cost that it generates in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::harness::client::Answer;
use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY};
use crate::harness::node::number;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

pub const RESPONSES: &str = "/v1/responses";
const SECOND_SECRET: &str = "upstream-secret-openai-0002";

fn response(id: &str, status: &str, usage: Value) -> Value {
    json!({"id": id, "object": "response", "status": status, "model": "gpt-4o-mini", "output": [],
        "usage": usage})
}

/// Keeps responses and conversations. Background responses complete once `done` is set.
pub fn provider(done: &Arc<AtomicBool>) -> Upstream {
    let done = Arc::clone(done);
    let usage = json!({"input_tokens": 1000, "output_tokens": 2000, "total_tokens": 3000});
    Upstream::start(move |exchange| {
        let seen = exchange.seen.clone();
        let path = seen.path.trim_start_matches("/v1");
        let id = path.split(['/', '?']).nth(2).unwrap_or_default();
        let body = match (&*seen.method, path) {
            ("POST", "/responses") => {
                let id = format!("resp_{}", exchange.number);
                if seen.json()["background"] == true {
                    response(&id, "queued", Value::Null)
                } else {
                    response(&id, "completed", usage.clone())
                }
            }
            ("POST", "/conversations") => json!({"id": "conv_1", "object": "conversation"}),
            ("DELETE", _) => json!({"id": id, "deleted": true}),
            _ if done.load(Ordering::SeqCst) => response(id, "completed", usage.clone()),
            _ => response(id, "in_progress", Value::Null),
        };
        exchange.json(200, &body);
    })
}

pub fn start(conf: impl FnOnce(Conf) -> Conf) -> (Upstream, Node, Arc<AtomicBool>) {
    let done = Arc::default();
    let upstream = provider(&done);
    let node = Node::start(&conf(Conf::for_upstream(upstream.address)));
    (upstream, node, done)
}

pub fn ask(node: &Node, method: &str, path: &str, key: &str) -> Answer {
    node.ask(&Ask::new(method, path).bearer(key))
}

#[track_caller]
pub fn create(node: &Node, more: Value) -> String {
    let mut body = json!({"model": "gpt-4o-mini", "input": "hi"});
    for (name, value) in more.as_object().expect("fields") {
        body[name] = value.clone();
    }
    let answer = node.post(RESPONSES, &body);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    answer.json()["id"].as_str().expect("an id").to_owned()
}

#[test]
fn an_object_exists_for_its_owner_only() {
    let (upstream, mut node, done) = start(|conf| conf);
    done.store(true, Ordering::SeqCst);
    let id = create(&node, json!({}));
    let path = format!("{RESPONSES}/{id}");
    let read = ask(&node, "GET", &format!("{path}?include[]=x"), KEY);
    assert_eq!((read.status(), &read.json()["id"]), (200, &json!(id)));
    let last = upstream.seen().pop().expect("a request");
    assert_eq!(last.path, format!("{path}?include[]=x"));
    let asked = upstream.count();
    let unknown = format!("{RESPONSES}/resp_unknown");
    for (path, key) in [(&path, OTHER_KEY), (&unknown, OTHER_KEY), (&unknown, KEY)] {
        let refused = ask(&node, "GET", path, key);
        assert_eq!(refused.status(), 404, "{path}");
        assert_eq!(refused.json()["error"]["code"], "not_found");
    }
    let body = json!({"model": "gpt-4o-mini", "input": "hi", "previous_response_id": id});
    let stolen = node.ask(&Ask::post(RESPONSES, &body).bearer(OTHER_KEY));
    assert_eq!(stolen.status(), 404, "{}", stolen.text());
    let options = json!({"comparison_response_id": id});
    let compare = json!({"model": "gpt-4o-mini", "input": "hi", "prompt_cache_options": options});
    let compared = |key| {
        node.ask(&Ask::post(RESPONSES, &compare).bearer(key))
            .status()
    };
    assert_eq!(compared(OTHER_KEY), 404);
    assert_eq!(upstream.count(), asked, "the provider was not asked");
    assert_eq!(compared(KEY), 200);

    node.records_exactly(2);
    node.process.kill();
    node.start_again();
    let items = ask(&node, "GET", &format!("{path}/input_items"), KEY);
    assert_eq!(items.status(), 200, "{}", items.text());
    assert_eq!(ask(&node, "GET", &path, OTHER_KEY).status(), 404);
    assert_eq!(ask(&node, "DELETE", &path, KEY).status(), 200);
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 404);
    let unkept = create(&node, json!({"store": false}));
    let path = format!("{RESPONSES}/{unkept}");
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 404);
}

#[test]
fn an_object_is_closed_once_the_team_loses_its_provider() {
    let upstream = provider(&Arc::new(AtomicBool::new(true)));
    let mut conf = Conf::for_upstream(upstream.address).limited("team: web");
    conf.teams = "  - {name: web}\n".to_owned();
    let node = Node::start(&conf);
    let path = format!("{RESPONSES}/{}", create(&node, json!({})));
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 200);
    conf.teams = "  - {name: web, providers: [{name: anthropic}]}\n".to_owned();
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 403);
    assert_eq!(upstream.count(), 2);
}

#[test]
fn a_conversation_stays_with_its_credential() {
    let (upstream, node, _) = start(|mut conf| {
        let second = format!("{OPENAI_SECRET}}}, {{name: second, value: {SECOND_SECRET}}}]");
        conf.providers = conf
            .providers
            .replace(&format!("{OPENAI_SECRET}}}]"), &second);
        conf
    });
    let made = node.post("/v1/conversations", &json!({}));
    assert_eq!(made.status(), 200, "{}", made.text());
    let mut credentials = Vec::new();
    for field in ["conversation", "previous_response_id"] {
        let mut id = match field {
            "conversation" => "conv_1".to_owned(),
            _ => create(&node, json!({})),
        };
        let of_last = || {
            let last = upstream.seen().pop().expect("a request");
            last.header("authorization").expect("a key").to_owned()
        };
        let first = match field {
            "conversation" => {
                create(&node, json!({"conversation": {"id": id}}));
                of_last()
            }
            _ => of_last(),
        };
        for _ in 0..12 {
            let next = create(&node, json!({field: id}));
            assert_eq!(of_last(), first);
            if field != "conversation" {
                id = next;
            }
        }
        credentials.push(first);
    }
    let items = ask(&node, "GET", "/v1/conversations/conv_1/items", KEY);
    assert_eq!(items.status(), 200);
    let foreign = ask(&node, "GET", "/v1/conversations/conv_1/items", OTHER_KEY);
    assert_eq!(foreign.status(), 404);
    let last = upstream.seen().pop().expect("a request");
    assert_eq!(last.header("authorization"), Some(&*credentials[0]));
}

#[test]
fn a_background_response_is_charged_when_it_completes() {
    let limits = "budgets: [{limit_usd: 10, every: 1M}]";
    let (_upstream, mut node, done) = start(|conf| conf.limited(limits));
    let id = create(&node, json!({"background": true}));
    let standing = node.standing_of("demo", "usd");
    assert!(number(&standing["reserved"]) > 0.0, "{standing}");
    assert_eq!(number(&standing["used"]), 0.0);
    node.records_exactly(1);
    // Another process goes on with it.
    node.process.kill();
    node.start_again();
    eventually("it is reserved again", || {
        let standing = node.standing_of("demo", "usd");
        (number(&standing["reserved"]) > 0.0).then_some(())
    });
    done.store(true, Ordering::SeqCst);
    let records = node.records_exactly(2);
    let cost = 1000 * 150 + 2000 * 600;
    assert_eq!(records[0].cost_nano_usd, 0);
    assert_eq!(records[1].cost_nano_usd, cost);
    assert_eq!(records[1].basis, "reported");
    let first = &records[0].request_id;
    assert_eq!(records[1].request_id, format!("{first}.result"));
    let used = number(&node.settled("demo", "usd")["used"]);
    assert!((used - cost as f64 / 1e9).abs() < 1e-9, "{used}");
    let read = ask(&node, "GET", &format!("{RESPONSES}/{id}"), KEY);
    assert_eq!(read.json()["status"], "completed");
}

#[test]
fn a_completion_window_has_a_discount_only_where_the_provider_gives_it() {
    for (provider, window, percent) in [
        ("openai", "soonest", 100),
        ("openai", "2h", 70),
        ("openai", "8h", 60),
        ("local", "8h", 100),
    ] {
        let (_upstream, node, done) = start(|mut conf| {
            conf.providers = conf.providers.replacen("openai", provider, 1);
            conf.models =
                crate::harness::conf::model("gpt-4o-mini", provider, "{input: 1, output: 1}", 9);
            conf.keys =
                format!("  - {{name: demo, value: {KEY}, providers: [{{name: {provider}}}]}}\n");
            conf
        });
        done.store(true, Ordering::SeqCst);
        let options = json!({"completion_window": window});
        create(
            &node,
            json!({"background": true, "background_options": options}),
        );
        let record = &node.records_exactly(2)[1];
        assert_eq!(
            record.cost_nano_usd,
            30_000 * percent,
            "{provider} {window}"
        );
        assert_eq!(record.basis, "reported");
    }
}

#[test]
fn a_poll_of_the_client_settles_at_once() {
    let (_upstream, node, done) = start(|conf| conf);
    let id = create(&node, json!({"background": true, "store": false}));
    done.store(true, Ordering::SeqCst);
    let path = format!("{RESPONSES}/{id}");
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 200);
    assert_eq!(ask(&node, "GET", &path, KEY).status(), 200);
    let records = node.records_exactly(2);
    assert_eq!(records[1].output, 2000);
}

#[test]
fn a_background_response_can_be_streamed_later() {
    let upstream = Upstream::start(|exchange| {
        if exchange.seen.method == "POST" {
            return exchange.json(200, &response("resp_1", "queued", Value::Null));
        }
        if !exchange.seen.path.contains("stream=true") {
            return exchange.json(200, &response("resp_1", "in_progress", Value::Null));
        }
        let usage = json!({"input_tokens": 10, "output_tokens": 20, "total_tokens": 30});
        let mut whole = response("resp_1", "completed", usage);
        whole["output"] = json!([{"type": "web_search_call"}]);
        exchange.stream();
        exchange.event(&json!({"type": "response.output_text.delta", "delta": "hi"}).to_string());
        exchange.event(&json!({"type": "response.completed", "response": whole}).to_string());
        exchange.end();
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models = conf
        .models
        .replace("output: 0.60", "output: 0.60, web_search: 10");
    let node = Node::start(&conf);
    let id = create(&node, json!({"background": true}));
    // By then the node watches the response.
    node.records_exactly(1);
    let path = format!("{RESPONSES}/{id}?stream=true&starting_after=4");
    let answer = ask(&node, "GET", &path, KEY);
    assert_eq!(answer.header("content-type"), Some("text/event-stream"));
    assert!(answer.text().contains("response.completed"));
    let records = node.records_exactly(2);
    assert_eq!((records[1].input, records[1].output), (10, 20));
    assert_eq!(records[1].cost_nano_usd, 10 * 150 + 20 * 600 + 10_000_000);
}

#[test]
fn a_provider_that_stalls_in_its_answer_to_a_batch_is_given_up() {
    let upstream = Upstream::start(|exchange| {
        exchange.raw(
            b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 99\r\n\r\n{",
        );
        exchange.left_within(std::time::Duration::from_secs(60));
    });
    let mut conf = Conf::for_upstream(upstream.address);
    let (secret, idle) = (crate::harness::conf::OPENAI_SECRET, "timeouts: {idle: 1s}");
    let provider = crate::harness::conf::provider;
    conf.providers = provider("openai", "openai", upstream.address, secret, idle)
        + &provider("anthropic", "anthropic", upstream.address, secret, idle);
    let node = Node::start(&conf);
    let params = json!({"model": "claude-haiku-4-5", "max_tokens": 5,
        "messages": [{"role": "user", "content": "hi"}]});
    let batch = json!({"requests": [{"custom_id": "a", "params": params}]});
    let answer = node.post("/v1/messages/batches", &batch);
    assert!(answer.text().contains("stalled"), "{}", answer.text());
}

#[test]
fn a_conversation_cannot_contain_the_file_of_another_key() {
    let upstream = Upstream::start(|exchange| {
        let is_file = exchange.seen.path.ends_with("/files");
        let id = if is_file { "file-1" } else { "conv_1" };
        exchange.json(200, &json!({"id": id}));
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let form = "--b\r\ncontent-disposition: form-data; name=\"purpose\"\r\n\r\nuser_data\r\n\
        --b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\ntext\r\n--b--\r\n";
    let upload = Ask::post_bytes("/v1/files", form).bearer(OTHER_KEY);
    let upload = upload.without("content-type");
    let file = node.ask(&upload.header("content-type", "multipart/form-data; boundary=b"));
    assert_eq!(file.status(), 200, "{}", file.text());
    assert_eq!(node.post("/v1/conversations", &json!({})).status(), 200);
    let content = json!([{"type": "input_file", "file_id": "file-1"}]);
    let body = json!({"items": [{"role": "user", "content": content}]});
    for path in ["/v1/conversations", "/v1/conversations/conv_1/items"] {
        assert_eq!(node.post(path, &body).status(), 404, "{path}");
    }
    assert_eq!(upstream.count(), 2);
    let own = node.ask(&Ask::post("/v1/conversations", &body).bearer(OTHER_KEY));
    assert_eq!(own.status(), 200, "{}", own.text());
}

#[test]
fn a_key_in_the_query_does_not_reach_the_provider() {
    let upstream = Upstream::start(|exchange| {
        let is_clean = exchange.seen.path == "/v1/conversations?a=1";
        exchange.json(if is_clean { 200 } else { 400 }, &json!({"id": "conv_1"}));
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let answer = node.post(&format!("/v1/conversations?api-key={KEY}&a=1"), &json!({}));
    assert_eq!(answer.status(), 200);
}

#[test]
fn a_conversation_cannot_keep_a_tool_with_a_model() {
    let (upstream, node, _) = start(|conf| conf);
    let adding = |tool: Value| json!({"items": [{"type": "additional_tools", "tools": [tool]}]});
    let mut plain = adding(json!({"type": "function", "parameters": {"model": "a"}}));
    plain["metadata"] = json!({"model": "a"});
    assert_eq!(node.post("/v1/conversations", &plain).status(), 200);
    let painter = adding(json!({"type": "image_generation", "model": "a"}));
    for path in ["/v1/conversations", "/v1/conversations/conv_1/items"] {
        let answer = node.post(path, &painter);
        assert_eq!(answer.status(), 400, "{path}");
        assert!(answer.text().contains("`tools` of each request"));
    }
    assert_eq!(upstream.count(), 1);
}

#[test]
fn a_background_response_whose_model_is_removed_costs_its_estimate() {
    let (upstream, node, done) = start(|conf| conf);
    create(
        &node,
        json!({"background": true, "max_output_tokens": 1000}),
    );
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models = conf.models.replace("gpt-4o-mini", "another");
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    done.store(true, Ordering::SeqCst);
    let result = node.records_exactly(2).remove(1);
    assert_eq!(result.basis, "partial_estimate");
    assert!(
        (600_000..610_000).contains(&result.cost_nano_usd),
        "{result:?}"
    );
}

#[test]
fn files_that_the_provider_has_removed_leave_the_list() {
    // A file's id is its content.
    let upstream = Upstream::start(|exchange| {
        let body = String::from_utf8_lossy(&exchange.seen.body).into_owned();
        let expiries = [
            ("expired", json!(1_000)),
            ("expiring", json!(u32::MAX)),
            ("removed", Value::Null),
            ("failing", Value::Null),
        ];
        match expiries.iter().find(|(id, _)| body.contains(id)) {
            Some((id, at)) => exchange.json(200, &json!({"id": id, "expires_at": at})),
            None if exchange.seen.path.ends_with("failing") => exchange.fail(400, &[]),
            None => exchange.json(404, &json!({"error": {"message": "No such File object"}})),
        }
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for id in ["expired", "expiring", "removed", "failing"] {
        let form = format!(
            "--b\r\ncontent-disposition: form-data; name=\"purpose\"\r\n\r\nuser_data\r\n\
            --b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n{id}\r\n--b--\r\n"
        );
        let upload = Ask::post_bytes("/v1/files", form).bearer(KEY);
        let upload = upload.without("content-type");
        let file = node.ask(&upload.header("content-type", "multipart/form-data; boundary=b"));
        assert_eq!(file.status(), 200, "{}", file.text());
    }
    let await_list = |expected: &[&str]| {
        eventually("the list has these files", || {
            let list = node.ask(&Ask::get("/v1/files").bearer(KEY)).json();
            let files = list["data"].as_array()?.iter();
            let mut ids = Vec::from_iter(files.filter_map(|file| file["id"].as_str()));
            ids.sort_unstable();
            (ids == expected).then_some(())
        });
    };
    await_list(&["expiring", "failing", "removed"]);
    for (id, status) in [("failing", 400), ("removed", 404)] {
        let deleted = node.ask(&Ask::new("DELETE", &format!("/v1/files/{id}")).bearer(KEY));
        assert_eq!(deleted.status(), status);
    }
    await_list(&["expiring", "failing"]);
}
