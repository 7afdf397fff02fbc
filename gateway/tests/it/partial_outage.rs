//! A failure affects only the part of a provider that has it, and retries do not multiply it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Exchange, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
const SKIPPED: &str = "tyr_upstream_retries_skipped_total";

/// The models `large` and `small` at `main`. The aliases `large-first` and `small-first` fall back to `spare`.
fn conf(main: &Upstream, spare: &Upstream, budget: &str) -> Conf {
    let retries = format!("retries: {{backoff_min: 1ms, backoff_max: 5ms, budget: {{{budget}}}}}");
    let mut conf = Conf::empty();
    conf.providers = provider("main", "openai", main.address, OPENAI_SECRET, &retries)
        + &provider("spare", "openai", spare.address, OPENAI_SECRET, "");
    conf.models = "  - {name: other, provider: spare, price: free}\n".into();
    for model in ["large", "small"] {
        conf.models += &format!("  - {{name: {model}, provider: main, price: free}}\n");
        conf.models +=
            &format!("  - {{name: {model}-first, choices: [main/{model}, spare/other]}}\n");
    }
    for (name, value) in [("demo", KEY), ("other", OTHER_KEY)] {
        conf.keys += &format!(
            "  - {{name: {name}, value: {value}, providers: [{{name: main}}, {{name: spare}}]}}\n"
        );
    }
    conf
}

fn with_three_keys(mut conf: Conf) -> Conf {
    let keys =
        "keys: [{name: first, value: first-key}, {name: reserve, value: reserve-key, weight: 0}, ";
    conf.providers = conf.providers.replacen("keys: [", keys, 1);
    conf
}

fn failing_if(
    is_hit: impl Fn(&Exchange) -> bool + Send + Sync + 'static,
    fail: fn(&mut Exchange),
) -> Upstream {
    Upstream::start(move |exchange| {
        if is_hit(exchange) {
            fail(exchange)
        } else {
            exchange.json(200, &chat_completion("pong", 1, 1))
        }
    })
}

fn is_for_large(exchange: &Exchange) -> bool {
    exchange.seen.json()["model"] == "large"
}

fn unavailable(exchange: &mut Exchange) {
    exchange.fail(503, &[]);
}

/// Sends a request that must be served. Returns the attempts that it caused at `upstream`.
fn attempts_at(upstream: &Upstream, node: &Node, key: &str, body: &Value) -> usize {
    let before = upstream.count();
    let answer = node.ask(&Ask::post(CHAT, body).bearer(key));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    upstream.count() - before
}

fn await_avoidance(main: &Upstream, node: &Node, body: &Value) {
    eventually("a cooldown", || {
        (attempts_at(main, node, KEY, body) == 0).then_some(())
    });
}

fn health(node: &Node) -> Value {
    node.admin("GET", "/api/health/providers").json()["providers"][0].clone()
}

#[test]
fn a_failing_model_is_avoided_and_its_sibling_is_not() {
    let faults: [fn(&mut Exchange); 5] = [
        unavailable,
        |exchange| exchange.fail(529, &[("retry-after", "60")]),
        |exchange| exchange.fail(429, &[("retry-after", "60")]),
        |exchange| {
            exchange.json(
                404,
                &json!({"error": {"message": "gone", "code": "model_not_found"}}),
            )
        },
        |exchange| exchange.reset(),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let main = failing_if(is_for_large, fault);
        let spare = Upstream::chat();
        let mut conf = conf(&main, &spare, "");
        conf.models += "  - {name: either, choices: [main/large, main/small]}\n";
        let node = Node::start(&conf);
        assert!(
            attempts_at(&main, &node, KEY, &chat("either", 5)) > 1,
            "{number}"
        );
        await_avoidance(&main, &node, &chat("large-first", 5));
        for _ in 0..10 {
            assert_eq!(
                attempts_at(&spare, &node, KEY, &chat("small-first", 5)),
                0,
                "{number}"
            );
        }
        assert_ne!(health(&node)["state"], "failed", "{number}");
    }
}

#[test]
fn server_errors_with_one_key_are_blamed_on_that_key() {
    let has_first_key =
        |exchange: &Exchange| exchange.seen.header("authorization") == Some("Bearer first-key");
    let main = failing_if(has_first_key, unavailable);
    let spare = Upstream::chat();
    // Another key that works is no retry in the sense of the budget.
    let node = Node::start(&with_three_keys(conf(
        &main,
        &spare,
        "ratio: 0, min_per_second: 0",
    )));
    eventually("the key has failed", || {
        assert_eq!(attempts_at(&spare, &node, KEY, &chat("large-first", 5)), 0);
        (health(&node)["keys"][0]["state"] == "failed").then_some(())
    });
    assert_eq!(health(&node)["state"], "healthy");
}

#[test]
fn server_errors_with_several_keys_are_one_outage_of_the_model() {
    let is_down = Arc::new(AtomicBool::new(true));
    let switch = Arc::clone(&is_down);
    let main = failing_if(move |_| is_down.load(Ordering::SeqCst), unavailable);
    let spare = Upstream::chat();
    let node = Node::start(&with_three_keys(conf(&main, &spare, "")));
    for state in ["failed", "healthy"] {
        eventually(state, || {
            attempts_at(&main, &node, KEY, &chat("large-first", 5));
            (health(&node)["state"] == state).then_some(())
        });
        let keys = health(&node)["keys"].clone();
        assert!(
            keys.as_array()
                .unwrap()
                .iter()
                .all(|key| key["error_rate"] == 0.0 && key["cooldowns"] == json!([])),
            "{keys}"
        );
        switch.store(false, Ordering::SeqCst);
    }
}

#[test]
fn the_failing_requests_of_one_caller_divert_no_other() {
    let main = failing_if(
        |exchange| exchange.seen.json()["max_tokens"] == 6,
        unavailable,
    );
    let spare = Upstream::chat();
    let node = Node::start(&conf(&main, &spare, ""));
    await_avoidance(&main, &node, &chat("large-first", 6));
    assert_eq!(
        attempts_at(&spare, &node, OTHER_KEY, &chat("large-first", 5)),
        0
    );
}

#[test]
fn a_much_smaller_request_probes_a_requested_pause() {
    for (largest_served, status, attempts) in [(10_000, 200, 11), (0, 429, 2)] {
        let main = failing_if(
            move |exchange| exchange.seen.body.len() > largest_served,
            |exchange| exchange.fail(429, &[("retry-after", "200")]),
        );
        let node = Node::start(&conf(&main, &main, ""));
        let mut oversized = chat("large", 5);
        oversized["messages"][0]["content"] = "word ".repeat(10_000).into();
        for _ in 0..2 {
            assert_eq!(node.post(CHAT, &oversized).status(), 429);
        }
        for _ in 0..10 {
            assert_eq!(node.post(CHAT, &chat("large", 5)).status(), status);
        }
        assert_eq!(main.count(), attempts);
    }
}

#[test]
fn the_budget_bounds_retries_unless_it_is_off() {
    for (budget, attempts) in [
        ("min_per_second: 0", 51..=60),
        ("enabled: false", 150..=150),
    ] {
        let main = Upstream::start(unavailable);
        let node = Node::start(&conf(&main, &main, budget));
        for _ in 0..50 {
            assert_eq!(node.post(CHAT, &chat("large", 5)).status(), 503);
        }
        assert!(
            attempts.contains(&main.count()),
            "{budget}: {}",
            main.count()
        );
        assert_eq!(
            node.metric(SKIPPED, "retry_budget") > 0.0,
            main.count() < 150
        );
    }
}

#[test]
fn a_lasting_outage_has_no_minimum_of_retries_and_leaves_it_to_other_models() {
    let is_first_small = AtomicBool::new(true);
    let main = failing_if(
        move |exchange| is_for_large(exchange) || is_first_small.swap(false, Ordering::SeqCst),
        unavailable,
    );
    let node = Node::start(&conf(&main, &main, "min_per_second: 1000"));
    let ask_large = || assert_eq!(node.post(CHAT, &chat("large", 5)).status(), 503);
    eventually("the outage lasts", || {
        ask_large();
        (node.metric(SKIPPED, "retry_budget") > 0.0).then_some(())
    });
    let before = main.count();
    (0..50).for_each(|_| ask_large());
    assert_eq!(main.count() - before, 60);
    assert_eq!(attempts_at(&main, &node, KEY, &chat("small", 5)), 2);
}

#[test]
fn each_attempt_counts_at_the_provider_and_the_model_but_not_at_the_key() {
    for (is_of_model, enforcement) in [(false, "strict"), (true, "eventual")] {
        let main = failing_if(|exchange| exchange.number % 3 != 2, unavailable);
        let spare = Upstream::chat();
        let mut conf = conf(&main, &spare, "enabled: false");
        let limit =
            format!("rate_limits: [{{requests: 8, every: 1h, enforcement: {enforcement}}}]");
        if is_of_model {
            conf.models = conf
                .models
                .replace("name: large,", &format!("name: large, {limit},"));
        } else {
            conf.providers =
                conf.providers
                    .replacen("retries:", &format!("{limit}\n    retries:"), 1);
        }
        conf.keys = conf
            .keys
            .replace("name: demo,", &format!("name: demo, {limit},"));
        let node = Node::start(&conf);
        let attempts = [(); 8].map(|()| attempts_at(&main, &node, KEY, &chat("large-first", 5)));
        assert_eq!(attempts, [3, 3, 2, 0, 0, 0, 0, 0], "{enforcement}");
        assert_eq!(node.metric(SKIPPED, "reason=\"limit\""), 1.0);
    }
}
