//! What a caller gets and what is charged when no provider gives an answer:
//! the provider's own error, without a word about our credentials.

use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};

use crate::harness::conf::{ANTHROPIC_SECRET, KEY, OPENAI_SECRET, provider};
use crate::harness::upstream::{chat_chunk, chat_completion};
use crate::harness::{Answer, Ask, Conf, Exchange, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";
const QUICK: &str = "retries: {max: 2, backoff_min: 1ms, backoff_max: 5ms}";
const IMPATIENT: &str = "first_byte: 500ms";
/// The answer of a provider that is too late for `IMPATIENT`.
const LONG: Duration = Duration::from_secs(20);

/// Both providers at one address, with quick retries.
fn conf(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, QUICK)
        + &provider(
            "anthropic",
            "anthropic",
            upstream.address,
            ANTHROPIC_SECRET,
            QUICK,
        );
    conf
}

fn chat() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
    Ask::post(CHAT, &body)
}

fn message() -> Ask {
    let body = json!({"model": "claude-haiku-4-5", "max_tokens": 5, "messages": [{"role": "user", "content": "hi"}]});
    Ask::post(MESSAGES, &body).header("anthropic-version", "2023-06-01")
}

/// What both callers get of a provider that always answers so.
fn both(script: impl Fn(&mut Exchange) + Send + Sync + 'static) -> (Answer, Answer, Upstream) {
    let upstream = Upstream::start(script);
    let node = Node::start(&conf(&upstream));
    let answers = (node.ask(&chat()), node.ask(&message()));
    let records = node.records_exactly(2);
    let free = records.iter().all(|record| record.cost_nano_usd == 0);
    assert!(free, "a refusal costs nothing: {records:?}");
    (answers.0, answers.1, upstream)
}

#[test]
fn status_type_code_and_details_reach_the_caller() {
    let body: &[u8] = br#"{ "type":"error", "error": {"type":"some_error","code":"some_code","message":"why","details":{"a":1}} }"#;
    for (status, attempts, again) in [
        (400, 1, "false"),
        (403, 1, "false"),
        (404, 1, "false"),
        (409, 1, "true"),
        (429, 3, "true"),
        (500, 3, "true"),
        (503, 3, "true"),
        (529, 3, "true"),
    ] {
        let json = [
            ("content-type", "application/json"),
            ("request-id", "req_1"),
        ];
        let (openai, anthropic, upstream) =
            both(move |exchange| exchange.reply(status, &json, body));
        for answer in [openai, anthropic] {
            let found = (answer.status(), answer.body.as_slice());
            assert_eq!(found, (status, body), "{}", answer.text());
            assert_eq!(answer.header("x-should-retry"), Some(again), "{status}");
            assert_eq!(answer.header("x-upstream-request-id"), Some("req_1"));
        }
        assert_eq!(upstream.count(), 2 * attempts, "{status}");
    }
}

#[test]
fn what_concerns_our_credential_becomes_a_fault_of_the_gateway() {
    for status in [401, 402, 403] {
        let body = json!({"error": {"type": "permission_error", "message": "your API key sk-1***9 may not"}});
        let (openai, anthropic, _) = both(move |exchange| exchange.json(status, &body));
        assert_eq!(
            (openai.status(), anthropic.status()),
            (502, 500),
            "{status}"
        );
        assert_eq!(anthropic.json()["error"]["type"], "api_error");
        for (answer, name) in [(openai, "'openai'"), (anthropic, "'anthropic'")] {
            let text = answer.text();
            assert!(text.contains(name) && !text.contains("sk-1"), "{text}");
            assert_eq!(answer.header("x-should-retry"), Some("false"), "{text}");
        }
    }
}

#[test]
fn a_redirect_is_an_error_that_names_the_base_url() {
    for status in [301, 302, 307, 308] {
        let to = [(
            "location",
            "https://elsewhere.example/v1/chat/completions?key=1",
        )];
        let (openai, anthropic, upstream) = both(move |exchange| exchange.reply(status, &to, b""));
        assert_eq!((openai.status(), anthropic.status()), (502, 500));
        for answer in [openai, anthropic] {
            let text = answer.text();
            assert!(
                text.contains("base_url") && !text.contains("elsewhere"),
                "{text}"
            );
        }
        assert_eq!(upstream.count(), 2, "asking again would lead there again");
    }
}

#[test]
fn a_provider_that_cannot_be_reached_is_a_fault_of_the_gateway() {
    let upstream = Upstream::start(Exchange::reset);
    let node = Node::start(&conf(&upstream));
    let (openai, anthropic) = (node.ask(&chat()), node.ask(&message()));
    assert_eq!((openai.status(), anthropic.status()), (502, 500));
    assert_eq!(openai.header("x-should-retry"), Some("true"));
}

/// How often a provider is asked that always answers 429 or 503 with this
/// header, and what the client is told.
fn asked(status: u16, name: &'static str, value: &str) -> (usize, Answer) {
    let value = value.to_owned();
    let upstream = Upstream::start(move |exchange| exchange.fail(status, &[(name, &value)]));
    let node = Node::start(&conf(&upstream));
    let answer = node.ask(&chat());
    (upstream.count(), answer)
}

#[test]
fn a_providers_word_on_retries_is_obeyed_and_passed_on() {
    const DATE: &str = "in 30 seconds, as a date";
    for status in [429, 503] {
        for (name, value, again) in [
            ("x-should-retry", "false", "false"),
            ("retry-after", "7", "true"),
            ("retry-after", DATE, "true"),
            ("retry-after", "3600", "false"),
        ] {
            let begun = Instant::now();
            let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(30));
            let value = if value == DATE { &date } else { value };
            let (count, answer) = asked(status, name, value);
            assert_eq!((count, answer.status()), (1, status), "{name}: {value}");
            assert_eq!(
                answer.header("x-should-retry"),
                Some(again),
                "{name}: {value}"
            );
            let wait = answer.header("retry-after").map(|wait| wait.parse::<u64>());
            match value.parse::<u64>() {
                Ok(seconds) => assert_eq!(wait, Some(Ok(seconds.min(300)))),
                Err(_) if name == "retry-after" => {
                    let wait = wait.expect("a wait").expect("in seconds");
                    // The date has whole seconds.
                    let left = 28_u64.saturating_sub(begun.elapsed().as_secs());
                    assert!((left..=30).contains(&wait), "{wait}");
                }
                Err(_) => assert_eq!(wait, None),
            }
        }
    }
}

/// Nothing comes in time.
fn silent(exchange: &mut Exchange) {
    exchange.left_within(LONG);
}

#[test]
fn a_timeout_is_charged_and_not_repeated() {
    let upstream = Upstream::start(silent);
    let conf = conf(&upstream)
        .timeouts("openai", IMPATIENT)
        .timeouts("anthropic", IMPATIENT);
    let node = Node::start(&conf.limited("rate_limits: [{tokens: 100000, every: 1h}]"));
    for (ask, name) in [(chat(), "server_error"), (message(), "timeout_error")] {
        let answer = node.ask(&ask);
        assert_eq!(answer.status(), 504, "{}", answer.text());
        assert_eq!(answer.json()["error"]["type"], name);
        assert_eq!(answer.header("x-should-retry"), Some("false"));
    }
    assert_eq!(upstream.count(), 2, "each was sent once");
    let records = node.records_exactly(2);
    for record in &records {
        assert!(record.input > 0 && record.cost_nano_usd > 0, "{record:?}");
        let found = (record.basis.as_str(), record.end_reason.as_str());
        assert_eq!(found, ("partial_estimate", "timeout"), "{record:?}");
    }
    let sum: u64 = records.iter().map(|it| it.input + it.output).sum();
    assert_eq!(node.settled("demo", "tokens")["used"], json!(sum));
}

/// A response that breaks off before the client has seen any of it.
fn broken(exchange: &mut Exchange) {
    exchange.stream();
    exchange.hang_up();
}

#[test]
fn another_provider_answers_after_a_failure_that_costs_and_both_are_charged() {
    // A broken response is retried, and the provider may bill each.
    for (fault, stream, end, sent) in [
        (silent as fn(&mut Exchange), false, "timeout", 1),
        (broken, true, "upstream_error", 6),
    ] {
        let slow = Upstream::start(fault);
        let fine = Upstream::start(move |exchange| {
            let usage = json!({"prompt_tokens": 10, "completion_tokens": 5});
            if !stream {
                return exchange.json(200, &chat_completion("pong", 10, 5));
            }
            exchange.stream();
            exchange.event(&chat_chunk("pong").to_string());
            exchange.event(&json!({"choices": [], "usage": usage}).to_string());
            exchange.event("[DONE]");
            exchange.end();
        });
        let mut conf = Conf::empty();
        for (name, upstream) in [("slow", &slow), ("fine", &fine)] {
            conf.providers += &provider(name, "openai", upstream.address, OPENAI_SECRET, QUICK);
            for model in ["m", "n"] {
                conf.models += &format!(
                    "  - {{name: {model}, provider: {name}, price: {{input: 1, output: 1}}}}\n"
                );
            }
        }
        if end == "timeout" {
            conf = conf.timeouts("slow", IMPATIENT);
        }
        conf.models += "  - {name: any, choices: [slow/m, slow/n, fine/m]}\n";
        conf.keys = format!(
            "  - {{name: demo, value: {KEY}, providers: [{{name: slow}}, {{name: fine}}], rate_limits: [{{tokens: 1000000, every: 1h}}]}}\n"
        );
        let node = Node::start(&conf);
        let body = json!({"model": "any", "stream": stream, "messages": [{"role": "user", "content": "hi"}]});
        let answer = node.post(CHAT, &body);
        assert_eq!(answer.status(), 200, "{}", answer.text());
        assert_eq!((slow.count(), fine.count()), (sent, 1));
        let records = node.records_exactly(sent + 1);
        let (answered, others) = records.split_first().unwrap();
        let facts = (answered.provider.as_deref(), answered.basis.as_str());
        assert_eq!(facts, (Some("fine"), "reported"));
        assert_eq!((answered.input, answered.output), (10, 5));
        let mut ids: Vec<&str> = others.iter().map(|record| &*record.request_id).collect();
        ids.sort_unstable();
        let numbered = (1..=sent).map(|number| format!("{}.{number}", answered.request_id));
        assert_eq!(ids, numbered.collect::<Vec<_>>());
        for record in others {
            let facts = (record.provider.as_deref(), record.basis.as_str());
            assert_eq!(facts, (Some("slow"), "partial_estimate"));
            // Nothing is known yet of the length of this key's responses.
            let output = if stream { 0 } else { 1_024 };
            assert_eq!((record.end_reason.as_str(), record.output), (end, output));
            assert!(record.input > 0, "{record:?}");
        }
        for record in &records {
            let tokens = record.input + record.output;
            assert_eq!(record.cost_nano_usd, tokens * 1_000, "{record:?}");
        }
        // All count towards limits.
        let used = node.settled("demo", "tokens")["used"].as_u64();
        let sum = others.iter().map(|it| it.input + it.output).sum::<u64>();
        assert_eq!(used, Some(15 + sum));
    }
}

#[test]
fn an_error_in_place_of_an_answer_costs_nothing() {
    let start = json!({"type": "message_start", "message": {"id": "m", "model": "claude",
        "usage": {"input_tokens": 90, "output_tokens": 1}}});
    let overloaded =
        json!({"type": "error", "error": {"type": "overloaded_error", "message": "x"}});
    let upstream = Upstream::start(move |exchange| {
        let error = json!({"error": {"message": "x", "code": 502}});
        if exchange.seen.json()["stream"] != true {
            return exchange.json(200, &error);
        }
        exchange.stream();
        if exchange.seen.path.ends_with("/messages") {
            exchange.chunk(format!("event: message_start\ndata: {start}\n\n").as_bytes());
            exchange.chunk(format!("event: error\ndata: {overloaded}\n\n").as_bytes());
        } else {
            exchange.event(&error.to_string());
        }
        exchange.end();
    });
    let node = Node::start(&conf(&upstream));
    let streamed = |ask: Ask| {
        let mut body: Value = serde_json::from_slice(&ask.body).expect("JSON");
        body["stream"] = json!(true);
        Ask::post(&ask.path, &body)
    };
    let asks = [chat(), streamed(chat()), streamed(message())];
    assert_eq!(asks.map(|ask| node.ask(&ask).status()), [502, 200, 200]);
    for record in node.records_exactly(3) {
        let found = (record.basis.as_str(), record.input, record.cost_nano_usd);
        assert_eq!(found, ("none", 0, 0), "{record:?}");
        assert_eq!(record.end_reason, "upstream_error", "{record:?}");
    }
    // After some output the provider bills what it said.
    let upstream = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("visible"));
        exchange.event(r#"{"error":{"message":"x"}}"#);
        exchange.end();
    });
    let node = Node::start(&conf(&upstream));
    node.ask(&streamed(chat()));
    let record = node.records_exactly(1).remove(0);
    assert!(record.input > 0 && record.output > 0, "{record:?}");
}

#[test]
fn the_log_explains_https_to_a_server_without_tls() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut conf = Conf::for_upstream(server.local_addr().expect("its address"));
    conf.providers = conf.providers.replace("http://", "https://");
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut client in server.incoming().flatten() {
            let _ = std::io::Write::write_all(&mut client, b"HTTP/1.1 400 Bad Request\r\n\r\n");
            open.push(client);
        }
    });
    let node = Node::start(&conf);
    assert_eq!(node.ask(&crate::harness::client::chat(1)).status(), 502);
    node.await_log(&["does not use TLS"]);
}

/// After a failover, or with keys of several organizations, a conversation reaches another account.
#[test]
fn reasoning_that_another_account_signed_is_left_out_of_a_second_attempt() {
    let upstream = Upstream::start(|exchange| {
        let error = match exchange.seen.json().to_string() {
            sent if sent.contains("gAAAA") => json!({"code": "invalid_encrypted_content"}),
            sent if sent.contains("reasoning_text") => {
                let message = "Invalid 'input[0].content': array too long. Expected an array with \
                               maximum length 0, but got an array with length 1 instead.";
                json!({"message": message})
            }
            sent if sent.contains("c2ln") => {
                json!({"message": "messages.1.content.0: Invalid `signature` in `thinking` block"})
            }
            _ => return exchange.json(200, &json!({"usage": {"input_tokens": 9}})),
        };
        exchange.json(400, &json!({"error": error}));
    });
    let node = Node::start(&conf(&upstream));
    let asked = json!({"role": "user", "content": "hi"});
    let responses = |kind: &str| {
        let signed = json!({"type": kind, "encrypted_content": "gAAAA"});
        json!({"model": "gpt-4o-mini", "store": false, "input": [signed, asked]})
    };
    let thought = json!({"type": "thinking", "thinking": "plan", "signature": "c2ln"});
    let messages = json!([asked, {"role": "assistant", "content": [thought]}, asked]);
    let message = json!({"model": "claude-haiku-4-5", "max_tokens": 5, "messages": messages});
    let mut in_text = responses("reasoning");
    let content = json!([{"type": "reasoning_text", "text": "plan"}]);
    in_text["input"][0] = json!({"type": "reasoning", "summary": [], "content": content});
    for (path, body, status, attempts) in [
        ("/v1/responses", responses("reasoning"), 200, 2),
        ("/v1/responses", in_text, 200, 2),
        (MESSAGES, message, 200, 2),
        // It is the conversation itself.
        ("/v1/responses", responses("compaction"), 400, 1),
    ] {
        let before = upstream.count();
        let answer = node.post(path, &body);
        assert_eq!(answer.status(), status, "{}", answer.text());
        assert_eq!(upstream.count() - before, attempts, "{body}");
    }
}

#[test]
fn a_request_that_only_another_account_accepts_goes_to_the_next_key() {
    let too_large = json!({"code": "rate_limit_exceeded", "message": "Request too large for m"});
    for (status, error) in [
        (404, json!({"message": "Container with id 'c' not found."})),
        (404, json!({"message": "Item with id 'msg_1' not found."})),
        (400, json!({"code": "invalid_encrypted_content"})),
        (404, json!({"code": "model_not_found"})),
        (404, json!({"message": "model: claude-2"})),
        (410, json!({"message": "It has reached its end of life."})),
        (400, json!({"message": "This exceeds the service quota."})),
        (413, too_large.clone()),
        (429, too_large),
    ] {
        let upstream =
            Upstream::start(
                move |exchange| match exchange.seen.header("authorization") {
                    Some("Bearer sk-second-0001") => {
                        exchange.json(200, &json!({"status": "completed", "output": []}))
                    }
                    _ => exchange.json(status, &json!({"error": error})),
                },
            );
        let mut conf = conf(&upstream);
        let keys = "keys: [{name: second, value: sk-second-0001, weight: 0}, ";
        conf.providers = conf.providers.replacen("keys: [", keys, 1);
        let node = Node::start(&conf);
        let body = json!({"model": "gpt-4o-mini", "store": false, "input": "hi"});
        // The first key is not avoided afterwards.
        for attempts in [2, 4] {
            let answer = node.post("/v1/responses", &body);
            assert_eq!(
                (answer.status(), upstream.count()),
                (200, attempts),
                "{status}"
            );
        }
    }
}

#[test]
fn a_whole_response_that_failed_is_repeated_unless_it_was_billed() {
    for (usage, attempts) in [(Value::Null, 3), (json!({"input_tokens": 9}), 1)] {
        let upstream = Upstream::start(move |exchange| {
            let error = json!({"code": "server_error", "message": "why"});
            // Written by hand: the order of the fields is the provider's.
            let body = format!(r#"{{"id":"r","status":"failed","error":{error},"usage":{usage}}}"#);
            exchange.reply(
                200,
                &[("content-type", "application/json")],
                body.as_bytes(),
            );
        });
        let node = Node::start(&conf(&upstream));
        let body = json!({"model": "gpt-4o-mini", "store": false, "input": "hi"});
        let answer = node.post("/v1/responses", &body);
        assert_eq!(answer.json()["error"]["message"], "why");
        assert_eq!(upstream.count(), attempts);
    }
}
