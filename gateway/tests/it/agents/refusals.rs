//! Each refusal has the form on which its client retries, or stops and shows the message.

use super::*;

fn opencode(ask: Ask) -> Ask {
    ask.without("user-agent")
        .header("user-agent", "opencode/1.19.6")
}

#[test]
fn a_budget_that_only_reservations_fill_is_an_ordinary_rate_limit() {
    let provider = Provider::start();
    let limit = "budgets: [{limit_usd: 6, every: 1d, enforcement: strict, queue: {timeout: 50ms}}]";
    let node = Node::start(&provider.conf(limit));
    let _running = [(); 2].map(|()| provider.begin(&node, &claude_code(&["HOLD"])));
    for (ask, kind) in [
        (claude_code(&["hi"]), "rate_limit_error"),
        (opencode(claude_code(&["hi"])), "rate_limit_error"),
        (codex(&["hi"]), "rate_limit_exceeded"),
    ] {
        let answer = node.ask(&ask);
        assert_eq!(
            (answer.status(), &answer.json()["error"]["type"]),
            (429, &json!(kind))
        );
        assert_eq!(answer.header("x-should-retry"), Some("true"));
        assert_eq!(answer.header("retry-after"), Some("1"));
        assert!(
            answer
                .text()
                .contains("running requests have reserved the rest of the budget of $6")
        );
    }
    provider.release();
}

#[test]
fn by_default_a_request_waits_for_reservations_longer_than_for_a_window() {
    let provider = Provider::start();
    let node =
        Node::start(&provider.conf("budgets: [{limit_usd: 3, every: 1d, enforcement: strict}]"));
    let _running = provider.begin(&node, &claude_code(&["HOLD"]));
    let mut waiting = send(&node, &claude_code(&["hi"]));
    crate::harness::wait::look_for(std::time::Duration::from_secs(6), || {
        assert_eq!(node.metric("tyr_limit_refusals_total", ""), 0.0);
    });
    provider.release();
    served(waiting.answer());
}

#[test]
fn a_final_refusal_stops_each_client_and_shows_its_message() {
    for (limit, plain, for_opencode, codex_code) in [
        (
            "budgets: [{limit_usd: 0.01, every: 1Y}]",
            "insufficient_quota",
            402,
            "spend_limit_reached",
        ),
        (
            "rate_limits: [{requests: 1, every: 24h}]",
            "rate_limit_exceeded",
            429,
            "rate_limit_exceeded",
        ),
    ] {
        let provider = Provider::start();
        let node = Node::start(&provider.conf(limit));
        served(node.ask(&codex(&["hi"])));
        let sdk = node.ask(&codex(&["hi"]).without("user-agent"));
        assert_eq!(
            (sdk.status(), &sdk.json()["error"]["type"]),
            (429, &json!(plain))
        );
        assert!(sdk.header("retry-after").is_some());

        let answer = node.ask(&codex(&["hi"]));
        let error = &answer.json()["error"];
        assert_eq!(
            (&error["type"], &error["code"]),
            (&json!("usage_limit_reached"), &json!(codex_code))
        );
        assert_eq!(
            answer.header("x-codex-promo-message"),
            error["message"].as_str()
        );
        assert_eq!((answer.status(), answer.header("retry-after")), (429, None));

        let answer = node.ask(&opencode(codex(&["hi"])));
        assert_eq!(
            (answer.status(), answer.header("retry-after")),
            (for_opencode, None)
        );
        assert_eq!(answer.header("retry-after-ms"), Some("0"));
    }
}
