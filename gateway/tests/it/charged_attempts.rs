//! Attempts that cost money without bringing an answer, and the limits that they count on.

use std::time::Duration;

use serde_json::json;

use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::node::number;
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Connection, Exchange, Node, Upstream};

const QUICK: &str = "retries: {max: 2, after_timeout: true, backoff_min: 1ms, backoff_max: 1ms}
rate_limits: [{tokens: 1000000, every: 1h}]";

fn silent(exchange: &mut Exchange) {
    exchange.left_within(Duration::from_secs(20));
}

fn broken(exchange: &mut Exchange) {
    exchange
        .raw(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 99\r\n\r\n{");
    exchange.hang_up();
}

/// A node whose first choice is `bad`, and whose key has a strict limit of tokens.
fn node(bad: &Upstream, fine: &Upstream, tokens: u64) -> Node {
    let mut conf = Conf::empty();
    for (name, upstream) in [("bad", bad), ("fine", fine)] {
        conf.providers += &provider(name, "openai", upstream.address, OPENAI_SECRET, QUICK);
        conf.models +=
            &format!("  - {{name: m, provider: {name}, price: {{input: 1, output: 1}}}}\n");
    }
    conf.models += "  - {name: any, choices: [bad/m, fine/m]}\n";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: bad}}, {{name: fine}}], \
         rate_limits: [{{tokens: {tokens}, every: 1h, enforcement: strict}}]}}\n"
    );
    Node::start(&conf.timeouts("bad", "first_byte: 500ms"))
}

fn fine() -> Upstream {
    Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1_000, 5)))
}

/// A prompt of about 1,000 tokens.
fn request() -> Ask {
    let messages = json!([{"role": "user", "content": "abc ".repeat(1_000)}]);
    let body = json!({"model": "any", "max_tokens": 5, "messages": messages});
    Ask::post("/v1/chat/completions", &body)
}

#[test]
fn attempts_end_before_they_exceed_a_strict_limit() {
    for fault in [silent as fn(&mut Exchange), broken] {
        for (tokens, attempts) in [(1_800, (1, 0)), (2_800, (2, 0)), (4_800, (3, 1))] {
            let (bad, fine) = (Upstream::start(fault), fine());
            let node = node(&bad, &fine, tokens);
            let mut connection = Connection::open(node.data);
            connection.ask(&request());
            let records = node.records_exactly(attempts.0 + attempts.1);
            assert_eq!((bad.count(), fine.count()), attempts, "{tokens}");
            let recorded: u64 = records.iter().map(|it| it.input + it.output).sum();
            assert!((900..=tokens).contains(&recorded), "{records:?}");
            assert_eq!(node.settled("demo", "tokens")["used"], json!(recorded));
        }
    }
}

#[test]
fn a_broken_response_counts_on_the_limits_of_its_own_provider() {
    let (bad, fine) = (Upstream::start(broken), fine());
    let node = node(&bad, &fine, 100_000);
    assert_eq!(node.ask(&request()).status(), 200);
    let records = node.records_exactly(4);
    let limits = node.admin("GET", "/api/limits").json();
    let limits = limits["data"].as_array().unwrap();
    for name in ["bad", "fine"] {
        let own = records
            .iter()
            .filter(|it| it.provider.as_deref() == Some(name));
        let recorded: u64 = own.map(|it| it.input + it.output).sum();
        let id = format!("provider/{name}/tokens/1h/sliding");
        let limit = limits.iter().find(|limit| limit["id"] == id).unwrap();
        assert_eq!(number(&limit["used"]), recorded as f64, "{name}");
    }
}
