//! Near the end of a limit: bounds that are lowered, prompts that are counted,
//! and holds that grow with a long answer.

use std::sync::{Mutex, PoisonError, mpsc};

use serde_json::{Value, json};

use crate::harness::node::number;
use crate::harness::upstream::{chat_chunk, chat_end};
use crate::harness::{Ask, Conf, Connection, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

fn chat(fields: Value) -> Value {
    let mut body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
    let added = fields.as_object().expect("an object").clone();
    body.as_object_mut().expect("an object").extend(added);
    body
}

fn limited(upstream: &Upstream, lines: &str) -> Node {
    Node::start(&Conf::for_upstream(upstream.address).limited(lines))
}

#[test]
fn a_bound_is_lowered_to_what_is_left() {
    let upstream = Upstream::chat();
    let node = limited(
        &upstream,
        "rate_limits: [{tokens: 500, every: 1h, enforcement: strict, on_tight: clamp}]",
    );
    for (sent, field) in [
        (json!({"max_tokens": 5000}), "max_tokens"),
        (json!({}), "max_completion_tokens"),
    ] {
        let answer = node.post(CHAT, &chat(sent));
        assert_eq!(answer.status(), 200, "{}", answer.text());
        let clamped: u64 = answer
            .header("x-tyr-clamped")
            .expect("it says so")
            .parse()
            .unwrap();
        assert!((300..500).contains(&clamped), "{clamped}");
        let seen = upstream.seen().pop().unwrap().json();
        assert_eq!(seen[field], clamped, "{seen}");
        node.settled("demo", "tokens");
    }
    let fits = node.post(CHAT, &chat(json!({"max_tokens": 10})));
    assert_eq!(fits.header("x-tyr-clamped"), None);
    assert_eq!(upstream.seen().pop().unwrap().json()["max_tokens"], 10);
    let large = "word ".repeat(2_000);
    let prompt = json!({"messages": [{"role": "user", "content": large}]});
    let refused = node.post(CHAT, &chat(prompt));
    assert_eq!(refused.status(), 429, "the prompt alone is too large");
    assert_eq!(refused.header("x-should-retry"), Some("false"));
    assert_eq!(node.metric("tyr_clamped_requests_total", ""), 2.0);
}

#[test]
fn a_budget_bounds_answers_of_messages_too() {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 10, "output_tokens": 5});
        exchange.json(
            200,
            &json!({"id": "msg_1", "type": "message", "role": "assistant",
            "model": "claude-haiku-4-5", "content": [], "stop_reason": "end_turn", "usage": usage}),
        );
    });
    let node = limited(
        &upstream,
        "budgets: [{limit_usd: 0.005, every: 1d, enforcement: strict, on_tight: clamp}]",
    );
    let body = json!({"model": "claude-haiku-4-5", "max_tokens": 60000, "messages": [{"role": "user", "content": "hi"}]});
    let answer = node.post("/v1/messages", &body);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    let clamped: u64 = answer
        .header("x-tyr-clamped")
        .expect("it says so")
        .parse()
        .unwrap();
    // 0.005 USD buy a thousand tokens of output, less the prompt.
    assert!((900..1_000).contains(&clamped), "{clamped}");
    assert_eq!(upstream.seen()[0].json()["max_tokens"], clamped);
}

#[test]
fn a_bound_is_not_lowered_below_what_providers_accept() {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 4, "output_tokens": 1});
        exchange.json(200, &json!({"id": "1", "usage": usage}));
    });
    let thinking = json!({"model": "claude-haiku-4-5", "max_tokens": 4096, "messages": [],
        "thinking": {"type": "enabled", "budget_tokens": 1024}});
    let responses = json!({"model": "gpt-4o-mini", "max_output_tokens": 1000, "input": "hi"});
    for (path, body, field, limit, least) in [
        ("/v1/responses", responses, "max_output_tokens", 60, 16),
        ("/v1/messages", thinking, "max_tokens", 1060, 1025),
    ] {
        let clamp = format!(
            "rate_limits: [{{tokens: {limit}, every: 50s, enforcement: strict, on_tight: clamp}}]"
        );
        let node = limited(&upstream, &clamp);
        let before = upstream.count();
        let mut answers = (0..20).map(|_| {
            let answer = node.post(path, &body);
            node.settled("demo", "tokens");
            answer
        });
        let refused = answers.find(|answer| answer.status() != 200);
        let refused = refused.expect("the limit ends");
        assert_eq!(refused.status(), 429, "{}", refused.text());
        // Soon there is room for the smallest bound again.
        assert_eq!(refused.header("x-should-retry"), Some("true"), "{path}");
        let sent = upstream.seen().split_off(before);
        let bounds = sent.iter().map(|seen| seen.json()[field].as_u64());
        let smallest = bounds.min().expect("some fit");
        assert!(smallest >= Some(least), "{path}: {smallest:?}");
    }
}

#[test]
fn a_tight_prompt_is_counted_not_guessed() {
    let upstream = Upstream::chat();
    let node = limited(
        &upstream,
        "rate_limits: [{tokens: 450, every: 1h, enforcement: strict}]",
    );
    // 2,200 bytes are guessed as 550 tokens and are about 100.
    let prompt = " internationalization".repeat(105);
    let body = chat(json!({"max_tokens": 5, "messages": [{"role": "user", "content": prompt}]}));
    // The first count reads the vocabulary and comes too late.
    eventually("the count admits what a guess refuses", || {
        (node.post(CHAT, &body).status() == 200).then_some(())
    });
    let exact = node.metric("tyr_prompt_counts_total", r#"outcome="exact""#);
    assert!(exact >= 1.0, "{exact}");
    let roomy = chat(json!({"max_tokens": 5}));
    assert_eq!(node.post(CHAT, &roomy).status(), 200);
    let counts = node.metric("tyr_prompt_counts_total", r#"outcome="exact""#);
    assert_eq!(counts, exact, "nothing is counted where there is room");
}

#[test]
fn a_long_stream_holds_more_as_it_runs() {
    let (go, wait) = mpsc::sync_channel::<()>(1);
    let wait = Mutex::new(wait);
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        // 12,000 bytes of text are about 3,000 tokens.
        for _ in 0..12 {
            exchange.event(&chat_chunk(&"word ".repeat(200)));
        }
        let _ = wait.lock().unwrap_or_else(PoisonError::into_inner).recv();
        for data in chat_end(10, 3_100) {
            exchange.event(&data);
        }
        exchange.event("[DONE]");
        exchange.end();
    });
    let node = limited(&upstream, "rate_limits: [{tokens: 100000, every: 1h}]");
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(CHAT, &chat(json!({"stream": true}))));
    let reserved = eventually("the hold follows the answer", || {
        let reserved = number(&node.standing_of("demo", "tokens")["reserved"]);
        (reserved > 3_000.0).then_some(reserved)
    });
    assert!(reserved < 3_600.0, "{reserved}");
    go.send(()).expect("the provider waits");
    connection.answer();
    let settled = node.settled("demo", "tokens");
    assert_eq!(number(&settled["used"]), 3_110.0);
}

#[test]
fn a_fallback_reserves_its_own_bound_and_speed() {
    let upstream = Upstream::chat();
    let budget = "budgets: [{limit_usd: 0.05, every: 1d, enforcement: strict}]\n";
    let node = limited(&upstream, budget);
    // 6,000 tokens cost $0.03, and twice that when they are fast.
    for (max_tokens, speed, status) in [
        (64_000, "standard", 402),
        (6_000, "fast", 402),
        (6_000, "standard", 200),
    ] {
        let model = "claude-haiku-4-5";
        let body = json!({"model": model, "max_tokens": 100,
            "messages": [{"role": "user", "content": "hi"}],
            "fallbacks": [{"model": model, "max_tokens": max_tokens, "speed": speed}]});
        let answer = node.post("/v1/messages", &body);
        assert_eq!(answer.status(), status, "{max_tokens} {speed}");
    }
}

#[test]
fn a_strict_budget_reserves_the_searches_that_a_request_allows() {
    let upstream = Upstream::chat();
    let budget = "budgets: [{limit_usd: 0.05, every: 1d, enforcement: strict}]\n";
    let mut conf = Conf::for_upstream(upstream.address).limited(budget);
    let price = "{input: 1, output: 5, web_search: 10}";
    conf.models += &crate::harness::conf::model("searcher", "anthropic", price, 1_000);
    let node = Node::start(&conf);
    // A search costs a cent.
    for (max_uses, status) in [(5, 402), (4, 200)] {
        let body = json!({"model": "searcher", "max_tokens": 100,
            "messages": [{"role": "user", "content": "hi"}],
            "tools": [{"type": "web_search_20250305", "name": "web_search", "max_uses": max_uses}]});
        let answer = node.post("/v1/messages", &body);
        assert_eq!(answer.status(), status, "{max_uses}: {}", answer.text());
    }
}

#[test]
fn an_added_bound_has_the_name_that_the_provider_reads() {
    let upstream = Upstream::chat();
    let limit = "rate_limits: [{tokens: 500, every: 1h, enforcement: strict, on_tight: clamp}]";
    let mut conf = Conf::for_upstream(upstream.address).limited(limit);
    conf.providers = conf.providers.replace("name: openai", "name: deepseek");
    conf.models = conf
        .models
        .replace("provider: openai", "provider: deepseek");
    conf.keys = conf.keys.replace("name: openai", "name: deepseek");
    let answer = Node::start(&conf).post(CHAT, &chat(json!({})));
    let seen = upstream.seen().pop().expect("a request").json();
    assert_eq!(
        Some(&*seen["max_tokens"].to_string()),
        answer.header("x-tyr-clamped")
    );
    assert_eq!(seen["max_completion_tokens"], Value::Null);
}

#[test]
fn a_thread_is_continued_only_if_its_longest_prompt_fits_a_strict_limit() {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 10, "output_tokens": 5});
        exchange.json(
            200,
            &json!({"type": "message", "content": [], "usage": usage}),
        );
    });
    let continued = json!({"type": "continue", "previous_message_id": "msg_1"});
    for (budget, thread, status) in [
        ("0.05, enforcement: strict", &continued, 400),
        ("0.05, enforcement: strict", &json!({"type": "create"}), 200),
        ("500, enforcement: strict", &continued, 200),
        ("0.05", &continued, 200),
    ] {
        let node = limited(
            &upstream,
            &format!("budgets: [{{every: 1d, limit_usd: {budget}}}]"),
        );
        let body = chat(json!({"model": "claude-haiku-4-5", "max_tokens": 9, "thread": thread}));
        let answer = node.post("/v1/messages", &body);
        assert_eq!(answer.status(), status, "{budget}: {}", answer.text());
        let is_understood = answer.text().contains("thread_unsupported_request");
        assert_eq!(is_understood, status == 400);
    }
}
