//! A budget serves parallel agents to its end, and still holds.

use super::*;
use crate::harness::node::number;

fn clamped(answer: &Answer) -> Option<u64> {
    answer.header("x-tyr-clamped").map(|it| it.parse().unwrap())
}

#[test]
fn subagents_run_in_parallel_and_a_rule_sees_only_their_spend() {
    let provider = Provider::start();
    let mut conf = provider.conf(LIMITS);
    conf.more = "routing_rules: [{name: spare, when: 'budget_used > 50.0', \
                 targets: [{provider: anthropic, model: claude-haiku-4-5}]}]\n"
        .into();
    let node = Node::start(&conf);
    assert_eq!(clamped(&served(node.ask(&claude_code(&["plan"])))), None);
    let subagents = Vec::from_iter((0..6).map(|_| {
        let connection = provider.begin(&node, &claude_code(&["HOLD"]));
        (connection, provider.last_request())
    }));
    provider.release();
    for (position, (mut connection, sent)) in subagents.into_iter().enumerate() {
        let bound = clamped(&served(connection.answer()));
        assert_eq!(bound.is_some(), position > 0, "only the first ran alone");
        assert_eq!(sent["max_tokens"], bound.unwrap_or(128_000));
        assert_eq!(sent["model"], "opus");
        assert!(bound.is_none_or(|bound| (8_192..62_500).contains(&bound)));
    }
    node.records_exactly(7);
    assert_eq!(node.metric("tyr_clamped_requests_total", ""), 5.0);
    assert_eq!(node.metric("tyr_cut_responses_total", ""), 0.0);
}

#[test]
fn responses_that_fill_their_bound_are_cut_reported_and_stay_within_the_promise() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf("budgets: [{limit_usd: 5, every: 1d}]"));
    let burst = Vec::from_iter((0..30).map(|_| send(&node, &claude_code(&["HOLD FILL"]))));
    eventually("each request runs or waits", || {
        let waiting = node.metric("tyr_queued_requests", "") as usize;
        (provider.upstream.count() + waiting == 30).then_some(())
    });
    provider.release();
    let answers = Vec::from_iter(burst.into_iter().map(|mut it| it.answer()));
    let used = number(&node.settled("demo", "usd")["used"]);
    assert!((4.5..=5.5 + 2.56).contains(&used), "{used}");
    assert!(answers.iter().all(|it| matches!(it.status(), 200 | 402)));
    let cut = Vec::from_iter(answers.iter().filter(|it| clamped(it).is_some()));
    assert_eq!(node.metric("tyr_cut_responses_total", ""), cut.len() as f64);
    let id = cut[0].header("x-request-id").unwrap();
    let record = eventually("the record is stored", || {
        node.shown(&format!("/api/requests?id={id}"))["data"]
            .get(0)
            .cloned()
    });
    let limit = "virtual_key/demo/usd/1d/calendar";
    let expected = json!({"max_tokens": clamped(cut[0]), "limit": limit, "is_cut": true});
    assert_eq!(record["details"]["clamped"], expected, "{record}");
    let page = node.admin("GET", &format!("/requests/{id}")).text();
    assert!(page.contains("ended early"), "{page}");
    let printed = node.printed(&format!("requests {id}"));
    assert!(printed.contains("MAX_TOKENS LOWERED TO"), "{printed}");
}

#[test]
fn a_translated_request_gets_the_lowered_bound_too() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf(LIMITS));
    let _running = provider.begin(&node, &claude_code(&["HOLD"]));
    let body = json!({"model": "opus", "max_tokens": 128_000, "messages": turns(&["hi"])});
    let bound = clamped(&served(node.post("/v1/chat/completions", &body)));
    assert_eq!(provider.last_request()["max_tokens"], bound.unwrap());
    provider.release();
}

#[test]
fn a_strict_budget_that_clamps_gives_a_ceiling_a_quarter() {
    let provider = Provider::start();
    let limit = "budgets: [{limit_usd: 2, every: 1d, enforcement: strict, on_tight: clamp}]";
    let node = Node::start(&provider.conf(limit));
    let subagents = [(); 4].map(|()| provider.begin(&node, &claude_code(&["HOLD"])));
    provider.release();
    for mut subagent in subagents {
        let bound = clamped(&served(subagent.answer())).unwrap();
        assert!((8_192..25_000).contains(&bound), "{bound}");
    }
}

#[test]
fn the_last_cents_of_a_strict_budget_are_worth_a_wait() {
    let provider = Provider::start();
    let limit = "budgets: [{limit_usd: 0.2, every: 1d, enforcement: strict, on_tight: clamp}]";
    let node = Node::start(&provider.conf(limit));
    let _running = provider.begin(&node, &claude_code(&["HOLD"]));
    let mut waiting = send(&node, &claude_code(&["next"]));
    eventually("it waits", || {
        (node.metric("tyr_queued_requests", "") == 1.0).then_some(())
    });
    provider.release();
    assert!(clamped(&served(waiting.answer())).unwrap() < 8_192);
}

#[test]
fn a_lowered_bound_leaves_the_reasoning_of_an_effort_unchanged() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf("budgets: [{limit_usd: 0.3, every: 1d}]"));
    let body = json!({"model": "claude-haiku-4-5", "max_tokens": 64_000, "reasoning_effort": "high",
        "messages": turns(&["HOLD"])});
    let _running = [64_000, 16_384 + 8_192].map(|bound| {
        let running = provider.begin(&node, &Ask::post("/v1/chat/completions", &body));
        let sent = provider.last_request();
        assert_eq!(
            [&sent["max_tokens"], &sent["thinking"]["budget_tokens"]],
            [bound, 16_384]
        );
        running
    });
    provider.release();
}

#[test]
fn requests_without_a_bound_earn_their_room_and_never_get_a_bound() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf("budgets: [{limit_usd: 5, every: 1d}]"));
    let running = [(); 4].map(|()| provider.begin(&node, &codex(&["HOLD"])));
    // Four responses of 32,000 tokens would cost more than $5.
    let mut fifth = send(&node, &codex(&["next"]));
    eventually("it waits", || {
        (node.metric("tyr_queued_requests", "") == 1.0).then_some(())
    });
    provider.release();
    served(fifth.answer());
    drop(running.map(|mut it| served(it.answer())));
    *provider.is_released.0.lock().unwrap() = false;
    let _running = [(); 10].map(|()| provider.begin(&node, &codex(&["HOLD"])));
    assert_eq!(provider.last_request().get("max_output_tokens"), None);
    provider.release();
}
