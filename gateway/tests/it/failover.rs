//! Attempts: which failure goes to the next key or choice, with the original
//! body, and what the caller sees when all are used up.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET};
use crate::harness::upstream::chat_completion;
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Exchange, Mock, Node, Upstream, ports};

const CHAT: &str = "/v1/chat/completions";
const QUICK: &str = "retries: {max: 2, backoff_min: 1ms, backoff_max: 5ms}";

fn chat(model: &str) -> Value {
    json!({"model": model, "messages": [{"role": "user", "content": "hi"}]})
}

/// Providers `p0`, `p1`, …, a model `m` on each, and the alias `any` over all.
fn chain(addresses: &[SocketAddr]) -> Conf {
    let mut conf = Conf::empty();
    let mut choices = Vec::new();
    let mut grants = Vec::new();
    for (number, address) in addresses.iter().enumerate() {
        let name = format!("p{number}");
        conf.providers +=
            &crate::harness::conf::provider(&name, "openai", *address, OPENAI_SECRET, QUICK);
        conf.models +=
            &format!("  - {{name: m, provider: {name}, price: {{input: 1, output: 1}}}}\n");
        choices.push(format!("{name}/m"));
        grants.push(format!("{{name: {name}}}"));
    }
    conf.models += &format!("  - {{name: any, choices: [{}]}}\n", choices.join(", "));
    conf.keys = format!(
        "  - name: demo\n    value: {KEY}\n    providers: [{}]\n    rate_limits: [{{requests: 100000, every: 1h}}]\n",
        grants.join(", ")
    );
    conf
}

fn good() -> Upstream {
    Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 10, 5)))
}

/// A provider whose first `times` requests are answered by `fault`.
fn failing(times: usize, fault: fn(&mut Exchange)) -> Upstream {
    Upstream::start(move |exchange| {
        if exchange.number < times {
            fault(exchange);
        } else {
            exchange.json(200, &chat_completion("pong", 10, 5));
        }
    })
}

/// What goes wrong, and how.
type Fault = (&'static str, fn(&mut Exchange));

fn faults() -> Vec<Fault> {
    vec![
        ("429", |exchange| exchange.fail(429, &[])),
        ("500", |exchange| exchange.fail(500, &[])),
        ("503", |exchange| exchange.fail(503, &[])),
        ("a reset", Exchange::reset),
        ("a close", Exchange::hang_up),
    ]
}

/// The records of attempts that cost something. The provider may bill a request whose connection was lost.
fn lost(what: &str, attempts: usize) -> usize {
    attempts * usize::from(what.starts_with("a "))
}

#[test]
fn each_fault_is_tried_again_and_counts_as_one_request() {
    for (what, fault) in faults() {
        let upstream = failing(1, fault);
        let node = Node::start(&chain(&[upstream.address]));
        let answer = node.post(CHAT, &chat("m"));
        assert_eq!(answer.status(), 200, "{what}: {}", answer.text());
        let record = node.records_exactly(1 + lost(what, 1)).remove(0);
        assert_eq!(
            (record.attempts, record.input, record.output),
            (2, 10, 5),
            "{what}: {record:?}"
        );
        assert_eq!(
            (
                upstream.count(),
                node.settled("demo", "requests")["used"].as_u64()
            ),
            (2, Some(1)),
            "{what}"
        );
    }
}

#[test]
fn each_fault_goes_on_to_the_next_choice_of_an_alias() {
    for (what, fault) in faults() {
        let (bad, fine) = (failing(usize::MAX, fault), good());
        let node = Node::start(&chain(&[bad.address, fine.address]));
        let answer = node.post(CHAT, &chat("any"));
        assert_eq!(answer.status(), 200, "{what}: {}", answer.text());
        let record = node.records_exactly(1 + lost(what, 3)).remove(0);
        assert_eq!(
            (record.provider.as_deref(), record.attempts),
            (Some("p1"), 4),
            "{what}: {record:?}"
        );
        assert_eq!((bad.count(), fine.count()), (3, 1), "{what}");
    }
}

#[test]
fn a_refused_connect_goes_on_to_the_next_choice() {
    let fine = good();
    let node = Node::start(&chain(&[ports::free(), fine.address]));
    assert_eq!(node.post(CHAT, &chat("any")).status(), 200);
    assert_eq!(node.records_exactly(1)[0].provider.as_deref(), Some("p1"));
}

#[test]
fn the_original_body_of_any_size_goes_to_each_attempt() {
    for size in [1_000, 100 * 1024, 20 * 1024 * 1024] {
        let bad = failing(usize::MAX, |exchange| exchange.fail(503, &[]));
        let fine = good();
        let conf = chain(&[ports::free(), bad.address, fine.address]);
        let node = Node::start(&conf);
        let padding = "p".repeat(size);
        let body = format!(
            "{{\"model\": \"any\" , \"messages\":[{{\"role\":\"user\",\"content\":\"{padding}\"}}]}}"
        );
        let answer = node.ask(&Ask::post_bytes(CHAT, body.clone()).bearer(KEY));
        assert_eq!(answer.status(), 200, "{size}: {}", answer.text());
        let expected = body.replacen("\"any\"", "\"m\"", 1).into_bytes();
        for seen in bad.seen().iter().chain(&fine.seen()) {
            assert!(seen.body == expected, "{size}: other bytes");
        }
        assert_eq!((bad.count(), fine.count()), (3, 1));
    }
}

#[test]
fn errors_of_the_request_pass_on_byte_for_byte() {
    for status in [400, 404, 409, 413, 422] {
        let body: &'static [u8] = b"{ \"error\": {\"message\":\"unknown role\",\"type\":\"invalid_request_error\",\"param\":\"messages\",\"code\":\"invalid_value\"} }";
        let bad = Upstream::start(move |exchange| {
            exchange.reply(status, &[("content-type", "application/json")], body);
        });
        let fine = good();
        let node = Node::start(&chain(&[bad.address, fine.address]));
        let answer = node.post(CHAT, &chat("any"));
        assert_eq!((answer.status(), answer.body.as_slice()), (status, body));
        assert_eq!(
            (bad.count(), fine.count()),
            (1, 0),
            "{status} is the caller's fault"
        );
    }
}

#[test]
fn each_attempt_takes_the_next_key() {
    let upstream = Upstream::start(|exchange| match exchange.seen.header("authorization") {
        Some("Bearer good-upstream-key-0001") => exchange.json(200, &chat_completion("pong", 1, 1)),
        _ => exchange.fail(429, &[]),
    });
    let mut conf = chain(&[upstream.address]);
    conf.providers = conf.providers.replace(
        &format!("keys: [{{name: main, value: {OPENAI_SECRET}}}]"),
        "keys: [{name: spent, value: spent-upstream-key-0001, weight: 1000}, {name: good, value: good-upstream-key-0001}]",
    );
    let node = Node::start(&conf);
    for _ in 0..10 {
        assert_eq!(node.post(CHAT, &chat("m")).status(), 200);
    }
    assert!(
        node.records_exactly(10)
            .iter()
            .all(|record| record.credential.as_deref() == Some("good"))
    );
    assert!(upstream.count() > 10, "the heavy key was tried first");
}

#[test]
fn keys_are_drawn_by_weight_and_by_model() {
    let upstream = good();
    let mut conf = chain(&[upstream.address]);
    conf.providers = conf.providers.replace(
        &format!("keys: [{{name: main, value: {OPENAI_SECRET}}}]"),
        "keys: [{name: a, value: key-of-weight-three-1, weight: 3}, {name: b, value: key-of-weight-one-01}, \
         {name: c, value: key-of-another-model, weight: 900, models: [n]}]",
    );
    conf.models += "  - {name: n, provider: p0, price: free}\n";
    let node = Node::start(&conf);
    for _ in 0..200 {
        assert_eq!(node.post(CHAT, &chat("m")).status(), 200);
    }
    let heavy = upstream
        .seen()
        .iter()
        .filter(|seen| seen.header("authorization") == Some("Bearer key-of-weight-three-1"))
        .count();
    let other = upstream
        .seen()
        .iter()
        .filter(|seen| seen.header("authorization") == Some("Bearer key-of-another-model"))
        .count();
    assert!(
        (110..190).contains(&heavy),
        "{heavy} of 200 at weight 3 of 4"
    );
    assert_eq!(other, 0, "the key of another model is not used");
}

#[test]
fn a_stream_fails_over_before_its_first_byte_only() {
    let bad = failing(usize::MAX, |exchange| exchange.fail(500, &[]));
    let mock = Mock::start();
    let node = Node::start(&chain(&[bad.address, mock.address]));
    let mut body = chat("any");
    body["stream"] = json!(true);
    let answer = node.post(CHAT, &body);
    assert!(
        answer.complete && answer.text().trim_end().ends_with("data: [DONE]"),
        "{}",
        answer.text()
    );
    let broken = failing(usize::MAX, |exchange| {
        exchange.stream();
        exchange.event(&crate::harness::upstream::chat_chunk("visible"));
        exchange.reset();
    });
    let node = Node::start(&chain(&[broken.address, mock.address]));
    let answer = node.post(CHAT, &body);
    assert!(
        answer.text().contains("visible") && answer.text().contains("\"error\""),
        "{}",
        answer.text()
    );
    assert_eq!(
        (broken.count(), answer.text().contains("[DONE]")),
        (1, false),
        "no replay after visible output"
    );
}

#[test]
fn an_early_answer_of_a_lingering_provider_gets_through() {
    static GAVE_UP: AtomicU32 = AtomicU32::new(0);
    let upstream = Upstream::before_body(|exchange| {
        exchange.read_some(1000);
        exchange.fail(413, &[("connection", "close")]);
        if exchange.left_within(Duration::from_secs(60)).is_none() {
            GAVE_UP.fetch_add(1, Ordering::SeqCst);
        }
    });
    let conf = chain(&[upstream.address]);
    let node = Node::start(&conf);
    let padding = "p".repeat(20 * 1024 * 1024);
    let body = json!({"model": "m", "messages": [{"role": "user", "content": padding}]});
    for _ in 0..5 {
        let answer = node.post(CHAT, &body);
        assert_eq!(answer.status(), 413, "{}", answer.text());
    }
    let gave_up = GAVE_UP.load(Ordering::SeqCst);
    assert_eq!(
        gave_up, 0,
        "the answer is read while the body is being sent"
    );
}

#[test]
fn the_pool_stays_healthy_after_retries() {
    let upstream = Upstream::start(|exchange| {
        if exchange.number % 2 == 0 {
            exchange.fail(503, &[]);
        } else {
            exchange.json(200, &chat_completion("pong", 1, 1));
        }
    });
    let mut conf = chain(&[upstream.address]);
    conf.providers = conf
        .providers
        .replace("retries: {", "retries: {budget: {enabled: false}, ");
    let node = Node::start(&conf);
    let mut connection = Connection::open(node.data);
    for _ in 0..40 {
        assert_eq!(
            connection.exchange(&Ask::post(CHAT, &chat("m"))).status(),
            200
        );
    }
    let connections = upstream.connections();
    assert!(
        connections <= 8,
        "{connections} connections for 80 exchanges one after the other"
    );
}

#[test]
fn a_kept_connection_that_the_provider_closed_is_no_failure() {
    let upstream = Upstream::start(|exchange| {
        exchange.json(200, &chat_completion("pong", 1, 1));
        exchange.hang_up();
    });
    let node = Node::start(&chain(&[upstream.address]));
    for _ in 0..50 {
        let answer = node.post(CHAT, &chat("m"));
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
}

#[test]
fn choices_that_do_not_serve_the_endpoint_are_skipped() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.models += "  - {name: fast, choices: [anthropic/claude-haiku-4-5, openai/gpt-4o-mini]}\n  \
                    - {name: claude-only, choices: [anthropic/claude-haiku-4-5]}\n";
    let node = Node::start(&conf);
    let embed = |model: &str| {
        let body = json!({"model": model, "input": "hello"});
        node.post("/v1/embeddings", &body)
    };
    let answer = embed("fast");
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(
        node.records_exactly(1)[0].provider.as_deref(),
        Some("openai")
    );
    let answer = embed("claude-only");
    assert_eq!(
        (answer.status(), &answer.json()["error"]["code"]),
        (400, &json!("unsupported_endpoint"))
    );
}

#[test]
fn private_addresses_are_refused_unless_the_provider_allows_them() {
    let upstream = good();
    let mut conf = chain(&[upstream.address]);
    conf.providers = conf
        .providers
        .replace("    allow_private_addresses: true\n", "");
    let mut refused = Node::launch(&conf);
    let status = refused.process.wait(SOON).expect("it ends");
    assert!(!status.success() && refused.process.log().contains("allow_private_addresses"));
    assert_eq!(upstream.count(), 0);
}

#[test]
fn a_refused_credential_is_not_tried_again_but_the_next_one_is() {
    let refuse = |exchange: &mut Exchange| exchange.fail(401, &[]);
    let (bad, fine) = (failing(usize::MAX, refuse), good());
    let node = Node::start(&chain(&[bad.address, fine.address]));
    assert_eq!(node.post(CHAT, &chat("any")).status(), 200);
    assert_eq!((bad.count(), fine.count()), (1, 1));
}

#[test]
fn broken_answers_are_told_apart() {
    let cut = Upstream::start(|exchange| {
        exchange.raw(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 1000\r\n\r\n{\"id\":");
        exchange.hang_up();
    });
    let node = Node::start(&chain(&[cut.address]));
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(CHAT, &chat("m")));
    let answer = connection.try_answer();
    let whole = answer
        .as_ref()
        .is_some_and(|a| a.complete && a.status() == 200);
    assert!(
        !whole,
        "half an answer is not passed off as a whole one: {answer:?}"
    );
    assert_eq!(node.requests_exactly(1)[0].end_reason, "upstream_error");
    let garbage = Upstream::start(|exchange| {
        exchange.raw(b"SSH-2.0-OpenSSH_9.2\r\n\r\n");
        exchange.hang_up();
    });
    let node = Node::start(&chain(&[garbage.address]));
    assert_eq!(node.post(CHAT, &chat("m")).status(), 502);
}

#[test]
fn an_answer_that_its_own_length_cuts_short_goes_to_the_next_choice() {
    let short = Upstream::start(|exchange| {
        exchange.raw(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 6\r\n\r\n{\"id\":1}");
        exchange.hang_up();
    });
    let fine = good();
    let node = Node::start(&chain(&[short.address, fine.address]));
    assert!(node.post(CHAT, &chat("any")).json()["choices"].is_array());
    assert_eq!(fine.count(), 1);
}

/// What an upstream answers, and how often each of two is asked.
type RuleCase = (&'static str, fn(&mut Exchange), [usize; 2], u16);

#[test]
fn rules_decide_what_follows_a_failure() {
    const RULES: &str = "backoff_max: 5ms, rules: [\
        {status: 400, code: content_filter, action: next_choice}, \
        {status: [501, 502], action: stop}, \
        {status: 5XX, action: next_choice}, \
        {fault: closed, action: next_choice}]";
    let cases: [RuleCase; 5] = [
        (
            "a filter",
            |exchange| {
                exchange.json(
                    400,
                    &json!({"error": {"message": "no", "code": "content_filter"}}),
                );
            },
            [1, 1],
            200,
        ),
        (
            "another 400",
            |exchange| exchange.fail(400, &[]),
            [1, 0],
            400,
        ),
        ("501", |exchange| exchange.fail(501, &[]), [1, 0], 501),
        ("503", |exchange| exchange.fail(503, &[]), [1, 1], 200),
        ("a reset", Exchange::reset, [1, 1], 200),
    ];
    for (what, fault, counts, status) in cases {
        let (bad, fine) = (failing(usize::MAX, fault), good());
        let mut conf = chain(&[bad.address, fine.address]);
        conf.providers = conf.providers.replace("backoff_max: 5ms", RULES);
        let node = Node::start(&conf);
        let answer = node.post(CHAT, &chat("any"));
        assert_eq!(answer.status(), status, "{what}: {}", answer.text());
        assert_eq!([bad.count(), fine.count()], counts, "{what}");
    }
}

#[test]
fn rules_that_cannot_match_are_refused() {
    for (rule, cause) in [
        ("{action: stop}", "has no condition"),
        (
            "{status: 200, action: stop}",
            "200 is not the status of a failed response",
        ),
        ("{status: 5x, action: stop}", "a status such as 429 or 5xx"),
        (
            "{fault: slow, action: stop}",
            "expected one of connect, closed",
        ),
        (
            "{fault: timeout, status: 504, action: stop}",
            "never matches",
        ),
        ("{status: 503, action: loop}", "next_choice"),
    ] {
        let mut conf = chain(&[ports::free()]);
        let rules = format!("backoff_max: 5ms, rules: [{rule}]");
        conf.providers = conf.providers.replace("backoff_max: 5ms", &rules);
        let mut refused = Node::launch(&conf);
        let status = refused.process.wait(SOON).expect("it ends");
        let log = refused.process.log();
        assert!(!status.success() && log.contains(cause), "{rule}: {log}");
    }
}
