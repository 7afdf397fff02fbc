//! What batches cost whose results lack usage, have fees or are gone.

use serde_json::{Value, json};

use crate::harness::conf::{KEY, model};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, api, eventually};

const PICTURES: &str = "/v1/images/generations";

/// A provider at which a batch is complete at its first poll. `results`: `None` if they are deleted.
/// Their field `refusal` is the status of the download, and `endpoint` what the batch reports as its own.
pub fn provider(endpoint: &'static str, results: Option<Value>) -> Upstream {
    Upstream::start(move |exchange| {
        let (path, is_new) = (exchange.seen.path.clone(), exchange.seen.method == "POST");
        let mut batch = json!({"id": "batch_1", "endpoint": endpoint, "status": "in_progress"});
        if let Some(reported) = results.as_ref().and_then(|body| body.get("endpoint")) {
            batch["endpoint"] = reported.clone();
        }
        match &results {
            _ if path.contains("/batches") => {
                if !is_new {
                    batch["status"] = "completed".into();
                    batch["output_file_id"] = "file-out".into();
                    let sums = results.as_ref().map(|body| &body["usage"]);
                    let sums = sums.filter(|usage| usage["input_tokens"].is_u64());
                    let zeros = json!({"input_tokens": 0, "output_tokens": 0});
                    batch["usage"] = sums.cloned().unwrap_or(zeros);
                }
                exchange.json(200, &batch);
            }
            _ if is_new => exchange.json(200, &json!({"id": "file-in", "purpose": "batch"})),
            Some(body) if body["refusal"].is_u64() => {
                let status = u16::try_from(body["refusal"].as_u64().unwrap()).unwrap();
                exchange.json(status, &json!({"error": {"message": "no"}}));
            }
            Some(body) => exchange.json(200, &json!({"response": {"body": body}})),
            None => exchange.json(404, &json!({"error": {"message": "no such file"}})),
        }
    })
}

/// Runs a batch with one picture for $0.04. Returns its cost in nano-dollars.
fn cost(results: Option<Value>) -> u64 {
    let body = json!({"model": "painter", "prompt": "a cat"});
    cost_at(PICTURES, &body, results)
}

fn cost_at(endpoint: &'static str, body: &Value, results: Option<Value>) -> u64 {
    cost_of_file(endpoint, &line(endpoint, body), results)
}

pub fn line(endpoint: &str, body: &Value) -> String {
    json!({"custom_id": endpoint, "method": "POST", "url": endpoint, "body": body}).to_string()
}

fn cost_of_file(endpoint: &'static str, lines: &str, results: Option<Value>) -> u64 {
    let upstream = provider(endpoint, results);
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &model("painter", "openai", "{image: 0.04}", 1);
    let price = "{input: 2, output: 2, web_search: 10}";
    conf.models += &model("searcher", "openai", price, 100);
    run_batch(&Node::start(&conf), endpoint, lines)
}

pub fn submit(node: &Node, endpoint: &str, lines: &str) {
    let form = format!(
        "--b\r\ncontent-disposition: form-data; name=\"purpose\"\r\n\r\nbatch\r\n\
         --b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"a.jsonl\"\r\n\r\n{lines}\r\n--b--\r\n"
    );
    let upload = Ask::post_bytes("/v1/files", form)
        .bearer(KEY)
        .without("content-type");
    let file = node.ask(&upload.header("content-type", "multipart/form-data; boundary=b"));
    assert_eq!(file.status(), 200, "{}", file.text());
    let batch =
        json!({"input_file_id": "file-in", "endpoint": endpoint, "completion_window": "24h"});
    let batch = node.post("/v1/batches", &batch);
    assert_eq!(batch.status(), 200, "{}", batch.text());
}

/// Returns the cost of the batch.
fn run_batch(node: &Node, endpoint: &str, lines: &str) -> u64 {
    submit(node, endpoint, lines);
    assert_eq!(
        node.ask(&Ask::get("/v1/batches/batch_1").bearer(KEY))
            .status(),
        200
    );
    eventually("the batch is settled", || {
        let mut records = node.records().into_iter();
        let result = records.find(|record| record.request_id.ends_with(".result"));
        result.map(|record| record.cost_nano_usd)
    })
}

#[test]
fn a_picture_without_usage_costs_its_estimate_and_an_error_nothing() {
    let picture = cost(Some(json!({"data": [{"b64_json": "AA"}]})));
    assert_eq!(picture, 40_000_000);
    assert_eq!(cost(Some(json!({"error": {"message": "no"}}))), 0);
}

#[test]
fn a_batch_whose_results_are_deleted_is_settled_with_its_estimate() {
    let deleted = cost(None);
    assert_eq!(deleted, 40_000_000);
}

#[test]
fn a_batch_that_takes_ten_days_is_charged_when_it_finishes() {
    const CHAT: &str = "/v1/chat/completions";
    let polls = std::sync::atomic::AtomicU32::new(0);
    let upstream = Upstream::start(move |exchange| {
        let (path, is_new) = (exchange.seen.path.clone(), exchange.seen.method == "POST");
        let is_late = !is_new && exchange.seen.header("authorization") == Some("Bearer sk-later");
        let has_ended = is_late && polls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) > 0;
        let status = if has_ended {
            "completed"
        } else {
            "in_progress"
        };
        let body = match path.contains("/batches") {
            true => {
                json!({"id": "batch_1", "endpoint": CHAT, "status": status, "output_file_id": "file-out"})
            }
            false if is_new => json!({"id": "file-in", "purpose": "batch"}),
            false => {
                json!({"response": {"body": crate::harness::upstream::chat_completion("a", 30, 7)}})
            }
        };
        exchange.json(200, &body);
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &model("m", "openai", "{input: 2, output: 2}", 100);
    let mut node = Node::start(&conf);
    node.restart_at("2060-01-01T00:00:00Z");
    submit(
        &node,
        CHAT,
        &line(CHAT, &crate::harness::api::chat("m", 50)),
    );
    node.records_exactly(2);
    conf.providers = conf
        .providers
        .replace(crate::harness::conf::OPENAI_SECRET, "sk-later");
    node.restart_at("2060-01-11T00:00:00Z");
    node.write_conf(&conf);
    let result = node.records_exactly(3).pop().unwrap();
    assert_eq!(result.cost_nano_usd, 37_000, "{result:?}");
}

#[test]
fn an_answer_with_incomplete_usage_is_not_free() {
    let zeros = json!({"prompt_tokens": 0, "completion_tokens": 0});
    for usage in [Value::Null, zeros, json!({"prompt_tokens": 700})] {
        let mut answer = chat_completion("hello", 0, 0);
        answer["usage"] = usage.clone();
        let request = api::chat("gpt-4o-mini", 10);
        let cost = cost_at("/v1/chat/completions", &request, Some(answer));
        assert!(cost > 0, "{usage}");
    }
}

#[test]
fn searches_are_charged_although_the_sums_of_the_batch_lack_them() {
    let request = json!({"model": "searcher", "input": "hi", "tools": [{"type": "web_search"}]});
    let cost = |output: Value| {
        let usage = json!({"input_tokens": 10, "output_tokens": 10});
        let answer = json!({"status": "completed", "output": output, "usage": usage});
        cost_at("/v1/responses", &request, Some(answer))
    };
    assert_eq!(cost(json!([])), 20_000);
    let search = json!({"type": "web_search_call", "status": "completed"});
    assert!(cost(json!([search])) >= 5_020_000);
}

#[test]
fn the_sums_count_if_the_results_cannot_be_read() {
    let request = json!({"model": "searcher", "input": "hi"});
    for (field, value) in [
        ("refusal", json!(403)),
        ("refusal", json!(404)),
        ("text", json!("x".repeat(9 << 20))),
    ] {
        let mut answer = json!({"usage": {"input_tokens": 0, "output_tokens": 100_000}});
        answer[field] = value;
        let cost = cost_at("/v1/responses", &request, Some(answer));
        assert_eq!(cost, 100_000_000, "{field}");
    }
}

#[test]
fn results_are_read_whatever_endpoint_the_batch_reports() {
    let request = json!({"model": "searcher", "input": "hi"});
    for reported in [Value::Null, json!(""), json!("/embeddings")] {
        let search = json!({"type": "web_search_call"});
        let usage = json!({"prompt_tokens": 0, "output_tokens": 100_000});
        let answer = json!({"endpoint": reported, "output": [search], "usage": usage});
        let cost = cost_at("/v1/responses", &request, Some(answer));
        assert_eq!(cost, 110_000_000, "{reported}");
    }
}

#[test]
fn a_first_line_for_another_endpoint_does_not_make_output_free() {
    let request = json!({"model": "searcher", "input": "hi"});
    let lines = ["/v1/embeddings", "/v1/responses"].map(|endpoint| line(endpoint, &request));
    let answer = json!({"usage": {"prompt_tokens": 0, "output_tokens": 100_000}});
    let cost = cost_of_file("/v1/responses", &lines.join("\n"), Some(answer));
    assert_eq!(cost, 100_000_000);
}

#[test]
fn shadow_limits_and_rules_report_a_batch() {
    let upstream = provider(PICTURES, None);
    let mut conf = Conf::for_upstream(upstream.address)
        .limited("budgets: [{limit_usd: 0.01, every: 1Y, enforcement: strict, shadow: true}]");
    conf.models += &model("painter", "openai", "{image: 0.04}", 1);
    conf.more = "routing_rules: [{name: all, when: 'true', targets: [{provider: openai, model: painter}]}]\n".into();
    let node = Node::start(&conf);
    let body = json!({"model": "painter", "prompt": "a cat"});
    run_batch(&node, PICTURES, &line(PICTURES, &body));
    assert_eq!(node.metric("tyr_shadow_refusals_total", ""), 1.0);
    assert_eq!(node.metric("tyr_rule_matches_total", ""), 1.0);
}

#[test]
fn a_strict_budget_bounds_each_request_of_a_batch() {
    let path = "/v1/chat/completions";
    let upstream = provider(path, Some(chat_completion("pong", 1, 1)));
    let budget = "budgets: [{limit_usd: 1, every: 1Y, enforcement: strict}]";
    let mut conf = Conf::for_upstream(upstream.address).limited(budget);
    conf.models = "  - {name: short, upstream_name: gpt-5, provider: openai, \
        price: {input: 1, output: 1}, max_output_tokens: 50}\n"
        .into();
    run_batch(
        &Node::start(&conf),
        path,
        &line(path, &json!({"model": "short"})),
    );
    let file = String::from_utf8(upstream.seen().remove(0).body).unwrap();
    assert!(
        file.contains(r#"{"model":"gpt-5","max_completion_tokens":50}"#),
        "{file}"
    );
}

#[test]
fn a_batch_that_exceeds_the_budget_takes_a_free_choice() {
    for (limit_usd, cost) in [("1", 40_000_000), ("0.01", 0)] {
        let upstream = provider(PICTURES, None);
        let budget =
            format!("budgets: [{{limit_usd: {limit_usd}, every: 1Y, enforcement: strict}}]");
        let mut conf = Conf::for_upstream(upstream.address).limited(&budget);
        conf.models += &model("painter", "openai", "{image: 0.04}", 1);
        conf.models += &model("own", "openai", "free", 1);
        conf.models += "  - {name: any, choices: [openai/painter, openai/own]}\n";
        let lines = line(PICTURES, &json!({"model": "any", "prompt": "a cat"}));
        assert_eq!(run_batch(&Node::start(&conf), PICTURES, &lines), cost);
    }
}

#[test]
fn a_rule_on_the_budget_sees_the_whole_batch() {
    for (pictures, is_paid) in [(2, true), (3, false)] {
        let upstream = provider(PICTURES, None);
        let budget = "budgets: [{limit_usd: 0.1, every: 1Y, enforcement: strict}]";
        let mut conf = Conf::for_upstream(upstream.address).limited(budget);
        conf.models += &model("painter", "openai", "{image: 0.04}", 1);
        conf.models += &model("own", "openai", "free", 1);
        conf.more +=
            "routing_rules: [{name: spare, when: 'budget_used > 80', targets: [{model: own}]}]\n";
        let line = line(PICTURES, &json!({"model": "painter", "prompt": "a cat"}));
        let cost = run_batch(
            &Node::start(&conf),
            PICTURES,
            &vec![line; pictures].join("\n"),
        );
        assert_eq!(cost > 0, is_paid, "{pictures}");
    }
}
