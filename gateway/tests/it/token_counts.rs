//! Token counts at providers that refuse to count.

use serde_json::json;

use crate::harness::conf::{self, KEY};
use crate::harness::{Conf, Node, Upstream};

#[test]
fn a_missing_operation_leads_to_an_estimate_and_other_errors_do_not() {
    for (kind, status, is_estimated) in [
        ("bedrock", 400, true),
        ("bedrock", 403, true),
        ("anthropic", 404, true),
        ("anthropic", 400, false),
        ("bedrock", 500, false),
    ] {
        let upstream =
            Upstream::start(move |exchange| exchange.json(status, &json!({"message": "no"})));
        let mut conf = Conf::empty();
        conf.providers = conf::provider(
            "cloud",
            kind,
            upstream.address,
            "secret",
            "retries: {max: 0}",
        );
        conf.models = conf::model("claude-sonnet-4-6", "cloud", "{input: 1, output: 1}", 99);
        conf.keys = format!("  - {{name: app, value: {KEY}, providers: [{{name: cloud}}]}}\n");
        let node = Node::start(&conf);
        let message = json!({"role": "user", "content": "the ".repeat(1_000)});
        let body = json!({"model": "claude-sonnet-4-6", "messages": [message]});

        let response = node.post("/v1/messages/count_tokens", &body);
        let tokens = response.json()["input_tokens"].as_u64().unwrap_or(0);
        assert_eq!(
            (900..1_500).contains(&tokens),
            is_estimated,
            "{kind} {status}"
        );
        assert_eq!(response.header("x-tyr-estimated").is_some(), is_estimated);
        assert_eq!(upstream.count(), 1);
        assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 0);
    }
}
