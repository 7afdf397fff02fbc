//! Clients reach models of providers with another protocol.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::records::Record;
use crate::harness::upstream::{Exchange, chat_chunk, chat_end};
use crate::harness::{Answer, Ask, Conf, Mock, Node, Upstream, conf};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";
const RESPONSES: &str = "/v1/responses";
const GPT: &str = "gpt-4o-mini";
const CLAUDE: &str = "claude-haiku-4-5";

/// A request in the protocol of `path`, which is Google's if it names a model.
fn request(path: &str, model: &str, text: &str, stream: bool) -> Ask {
    let message = json!([{"role": "user", "content": text}]);
    let body = match path {
        CHAT => json!({"model": model, "messages": message, "stream": stream, "seed": 1}),
        MESSAGES => {
            json!({"model": model, "messages": message, "stream": stream, "max_tokens": 100})
        }
        RESPONSES => json!({"model": model, "input": message, "stream": stream, "store": false}),
        _ => {
            let method = if stream {
                "streamGenerateContent?alt=sse"
            } else {
                "generateContent"
            };
            let path = format!("/genai/v1beta/models/{model}:{method}");
            return Ask::post(&path, &json!({"contents": [{"parts": [{"text": text}]}]}));
        }
    };
    Ask::post(path, &body)
}

fn buckets(record: &Record) -> [u64; 6] {
    [
        record.input,
        record.cache_read,
        record.cache_write,
        record.cache_write_1h,
        record.output,
        record.reasoning,
    ]
}

/// The last event of a stream, or the whole answer.
fn last(answer: &Answer) -> Value {
    let text = answer.text();
    let mut events = text.lines().filter_map(|line| line.strip_prefix("data: "));
    let last = events.rfind(|data| *data != "[DONE]");
    serde_json::from_str(last.unwrap_or(&text)).expect("JSON")
}

/// The price depends on what the provider counted, also where the client's protocol has no field
/// for it.
#[test]
fn usage_is_that_of_the_provider_to_the_token() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let text = "hello [[mock input=1000 cached=300 cache_write=200 cache_write_1h=100 output=70]]";
    let mut count = 0;
    for path in [CHAT, RESPONSES, "google"] {
        for stream in [false, true] {
            let answer = node.ask(&request(path, CLAUDE, text, stream));
            assert_eq!(answer.status(), 200, "{path}: {}", answer.text());
            count += 1;
            let records = node.records_exactly(count);
            let record = records.last().expect("a record");
            assert_eq!(
                buckets(record),
                [400, 300, 200, 100, 70, 0],
                "{path} {stream}"
            );
            assert_eq!(record.end_reason, "success");
            assert_eq!(record.provider.as_deref(), Some("anthropic"));
        }
    }
    let text = "hello [[mock input=1000 cached=400 output=70 reasoning=20]]";
    for path in [MESSAGES, "google"] {
        for stream in [false, true] {
            let answer = node.ask(&request(path, GPT, text, stream));
            assert_eq!(answer.status(), 200, "{path}: {}", answer.text());
            let usage = &last(&answer);
            count += 1;
            let records = node.records_exactly(count);
            let record = records.last().expect("a record");
            assert_eq!(
                buckets(record),
                [600, 400, 0, 0, 50, 20],
                "{path} {stream}: {usage}"
            );
        }
    }
}

#[test]
fn what_a_provider_does_not_know_is_listed_or_refused() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let answer = node.ask(&request(CHAT, CLAUDE, "hello", false));
    assert_eq!(answer.header("x-tyr-ignored"), Some("seed"));
    let two = json!({"model": CLAUDE, "n": 2, "messages": [{"role": "user", "content": "hello"}]});
    let refused = node.post(CHAT, &two);
    assert_eq!(refused.status(), 400);
    assert_eq!(refused.json()["error"]["param"], "n");
    assert_eq!(mock.requests(), 1, "it was not sent");
    let records = node.records_exactly(2);
    assert_eq!(
        (records[1].end_reason.as_str(), records[1].cost_nano_usd),
        ("refused", 0)
    );
}

#[test]
fn a_choice_that_can_serve_the_request_takes_it() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.models += &format!("  - {{name: fast, choices: [anthropic/{CLAUDE}, openai/{GPT}]}}\n");
    let node = Node::start(&conf);
    let body = |n: u64| json!({"model": "fast", "n": n, "messages": [{"role": "user", "content": "hello"}]});
    for (n, provider) in [(1, "anthropic"), (2, "openai")] {
        let answer = node.post(CHAT, &body(n));
        assert_eq!(answer.status(), 200, "{}", answer.text());
        let records = node.records_exactly(usize::try_from(n).expect("small"));
        assert_eq!(
            records.last().expect("a record").provider.as_deref(),
            Some(provider)
        );
    }
}

#[test]
fn a_picture_skips_a_text_model_with_the_clients_protocol() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.models += "  - {name: text, provider: openai, price: catalogue, catalogue_name: deepseek/deepseek-v4-pro}\n";
    conf.models += &format!("  - {{name: fast, choices: [openai/text, openai/{GPT}]}}\n");
    let node = Node::start(&conf);
    let picture = json!([{"type": "image_url", "image_url": {"url": "https://example.com/a.png"}}]);
    for (model, content, served) in [
        ("fast", &json!("what is an image?"), "text"),
        ("fast", &picture, GPT),
        ("text", &picture, "text"),
    ] {
        let body = json!({"model": model, "messages": [{"role": "user", "content": content}]});
        assert_eq!(node.post(CHAT, &body).json()["model"], served, "{body}");
    }
}

#[test]
fn a_refusal_of_too_many_tools_reaches_every_client() {
    let message = "Invalid 'tools': array too long. Expected at most 32 items.";
    let upstream = Upstream::start(move |exchange| {
        let error = json!({"message": message, "type": "invalid_request_error", "param": "tools"});
        exchange.json(400, &json!({"error": error}));
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for path in [CHAT, MESSAGES, RESPONSES, "google"] {
        let answer = node.ask(&request(path, GPT, "hello", false));
        assert_eq!(answer.status(), 400, "{path}");
        assert_eq!(answer.json()["error"]["message"], message, "{path}");
    }
}

#[test]
fn errors_have_the_form_of_the_client() {
    let error = json!({"type": "error", "error": {"type": "invalid_request_error",
        "message": "prompt is too long: 210000 tokens > 200000 maximum"}});
    let upstream = Upstream::start(move |exchange| exchange.json(400, &error));
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let answer = node.ask(&request(CHAT, CLAUDE, "hello", true));
    assert_eq!(answer.status(), 400);
    let error = &answer.json()["error"];
    assert_eq!(error["code"], "context_length_exceeded");
    assert!(
        error["message"]
            .as_str()
            .is_some_and(|it| it.starts_with("prompt is too long"))
    );
    let answer = node.ask(&request("google", CLAUDE, "hello", false));
    assert_eq!(
        (answer.status(), &answer.json()["error"]["code"]),
        (400, &json!(400))
    );
    assert_eq!(upstream.count(), 2, "the request itself is at fault");
}

/// The official SDKs raise an error for each of these ends.
#[test]
fn a_stream_that_breaks_off_ends_with_an_error_of_the_clients_protocol() {
    let upstream = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(r#"{"type":"message_start","message":{"id":"msg_1","usage":{"input_tokens":9,"output_tokens":1}}}"#);
        exchange.event(
            r#"{"type":"content_block_start","index":0,"content_block":{"type":"text","text":""}}"#,
        );
        exchange.event(r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"half"}}"#);
        exchange.hang_up();
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for (path, error) in [
        (CHAT, "/error/message"),
        (RESPONSES, "/error/message"),
        ("google", "/error/message"),
    ] {
        let answer = node.ask(&request(path, CLAUDE, "hello", true));
        let text = answer.text();
        assert!(
            text.contains("half") && !text.contains("[DONE]"),
            "{path}: {text}"
        );
        let end = last(&answer);
        let message = end.pointer(error).and_then(Value::as_str);
        assert!(
            message.is_some_and(|it| it.contains("interrupted")),
            "{path}: {end}"
        );
    }
    let records = node.records_exactly(3);
    assert!(
        records
            .iter()
            .all(|record| record.end_reason == "upstream_error")
    );
}

#[test]
fn tyr_applies_stop_sequences_that_the_responses_api_lacks() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    let (provider, secret) = (
        crate::harness::conf::provider,
        crate::harness::conf::OPENAI_SECRET,
    );
    conf.providers = provider(
        "openai",
        "openai",
        mock.address,
        secret,
        "responses_api: true",
    ) + &provider("anthropic", "anthropic", mock.address, secret, "");
    let node = Node::start(&conf);
    let mut body = json!({"model": GPT, "max_tokens": 100,
        "messages": [{"role": "user", "content": "hello [[mock output=20]]"}]});
    let whole = node.post(MESSAGES, &body).json();
    let text = whole["content"][0]["text"].as_str().expect("a text");
    let (first, _) = text.trim_start().split_once(' ').expect("several words");
    let stop = &text[text.find(first).expect("the word") + first.len()..][..2];
    body["stop_sequences"] = json!([stop]);
    let cut = node.post(MESSAGES, &body).json();
    assert_eq!(cut["stop_reason"], "stop_sequence", "{cut}");
    let (before, _) = text.split_once(stop).expect("the sequence");
    assert_eq!(cut["content"][0]["text"], before);
    assert_eq!(cut["usage"]["output_tokens"], 20);
    body["stream"] = true.into();
    let events = node.post(MESSAGES, &body).text();
    assert!(
        events.contains(r#""stop_reason":"stop_sequence""#),
        "{events}"
    );
}

#[test]
fn a_stream_without_an_answer_or_its_end_gives_an_error() {
    let cut = r#"{"choices":[{"index":0,"delta":{"content":"a"},"finish_reason":""}]}"#;
    for (path, event) in [(CHAT, cut), (MESSAGES, "[DONE]")] {
        let (node, _provider) = chat_provider(move |exchange| {
            exchange.stream();
            exchange.event(event);
            exchange.end();
        });
        let answer = node.ask(&request(path, GPT, "hi", true));
        assert!(last(&answer)["error"].is_object(), "{}", answer.text());
    }
}

/// A node whose provider of chat completions runs `script`.
fn chat_provider(script: impl Fn(&mut Exchange) + Send + Sync + 'static) -> (Node, Upstream) {
    let provider = Upstream::start(script);
    let mut conf = Conf::for_upstream(provider.address);
    let options = "responses_api: false";
    conf.providers = conf::provider("openai", "openai", provider.address, "a-secret", options)
        + &conf::provider("anthropic", "anthropic", provider.address, "b-secret", "");
    (Node::start(&conf), provider)
}

fn send_answer(exchange: &mut Exchange) {
    exchange.stream();
    exchange.event(&chat_chunk("Danube"));
    for event in chat_end(7, 5) {
        exchange.event(&event);
    }
    exchange.event("[DONE]");
}

#[test]
fn a_stream_that_was_not_requested_becomes_a_response() {
    let (node, _provider) = chat_provider(|exchange| {
        send_answer(exchange);
        exchange.end();
    });
    let answer = node.ask(&request(MESSAGES, GPT, "hi", false));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(answer.json()["content"][0]["text"], "Danube");
    assert_eq!(buckets(&node.records_exactly(1)[0]), [7, 0, 0, 0, 5, 0]);
}

#[test]
fn no_event_of_a_stream_is_lost_unnoticed() {
    let chunk = r#"{"choices":[{"delta":{"content":"Rhine "}}]}"#;
    let bytes = |text: String| {
        let replaced = text.bytes().map(|it| if it == b'?' { 0xff } else { it });
        replaced.collect::<Vec<u8>>()
    };
    for (first, expected) in [
        (format!("data: {chunk}\n"), Some("Rhine Danube")),
        (
            format!("data: {}\n\n", chunk.replace(' ', "?")),
            Some("Rhine\u{fffd}Danube"),
        ),
        ("data: ping\n\n".to_owned(), Some("Danube")),
        (format!("data: {chunk}{chunk}\n\n"), None),
        (format!("data: {}\n\n", &chunk[..30]), None),
    ] {
        let sent = bytes(first.clone());
        let (node, _provider) = chat_provider(move |exchange| {
            exchange.stream();
            exchange.chunk(&sent);
            exchange.event(&chat_chunk("Danube"));
            for event in chat_end(7, 5) {
                exchange.event(&event);
            }
            exchange.event("[DONE]");
            exchange.end();
        });
        let end = last(&node.ask(&request(RESPONSES, GPT, "hi", true)));
        let is_complete = end["type"] == "response.completed";
        let text = end["response"]["output"][0]["content"][0]["text"].as_str();
        assert_eq!(text.filter(|_| is_complete), expected, "{first}: {end}");
    }
}

#[test]
fn a_stream_ends_although_the_provider_keeps_its_body_open() {
    let (node, _provider) = chat_provider(|exchange| {
        send_answer(exchange);
        exchange.left_within(Duration::from_secs(600));
    });
    let answer = node.ask(&request(MESSAGES, GPT, "hi", true));
    assert_eq!(last(&answer)["type"], "message_stop");
    assert_eq!(node.records_exactly(1)[0].end_reason, "success");
}

#[test]
fn a_finish_reason_that_becomes_an_error_is_recorded_as_one() {
    let (node, _provider) = chat_provider(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("Danube"));
        exchange.event(r#"{"choices":[{"delta":{},"finish_reason":"malformed_function_call"}]}"#);
        exchange.event("[DONE]");
        exchange.end();
    });
    let answer = node.ask(&request(MESSAGES, GPT, "hi", true));
    assert_eq!(last(&answer)["type"], "error");
    assert_eq!(node.records_exactly(1)[0].end_reason, "upstream_error");
}

#[test]
fn a_deployment_is_translated_for_the_model_behind_it() {
    let provider = Upstream::chat();
    let mut conf = Conf::for_upstream(provider.address);
    let options = "responses_api: false";
    conf.providers = conf::provider("openai", "openai", provider.address, "a-secret", options)
        + &conf::provider("anthropic", "anthropic", provider.address, "b-secret", "");
    let rows = [
        ("price: free", true),
        ("price: catalogue, catalogue_name: gpt-6-luna", true),
        ("price: catalogue, catalogue_name: azure/gpt-6-luna", false),
        ("price: catalogue, base_model: gpt-6-luna", false),
        ("price: free, base_model: gpt-5", false),
    ];
    for (index, (fields, _)) in rows.iter().enumerate() {
        conf.models += &format!("  - {{name: prod-{index}, provider: openai, {fields}}}\n");
    }
    let node = Node::start(&conf);
    for (index, (fields, has_temperature)) in rows.into_iter().enumerate() {
        let model = format!("prod-{index}");
        let body = json!({"model": model, "max_tokens": 100, "temperature": 0,
            "messages": [{"role": "user", "content": "hello"}]});
        assert_eq!(node.post(MESSAGES, &body).status(), 200, "{fields}");
        let sent = provider.seen()[index].json();
        assert_eq!(sent["model"], model);
        assert_eq!(sent["temperature"].is_number(), has_temperature, "{fields}");
    }
}

#[test]
fn other_protocols_cannot_name_files_of_openai() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let document = json!({"type": "document", "source": {"type": "file", "file_id": "file-1"}});
    let messages = json!([{"role": "user", "content": [document]}]);
    let contents = json!([{"parts": [{"fileData": {"fileUri": "file-1"}}]}]);
    for (path, body) in [
        (
            "/v1/messages",
            json!({"model": "gpt-4o-mini", "max_tokens": 5, "messages": messages}),
        ),
        (
            "/genai/v1beta/models/gpt-4o-mini:generateContent",
            json!({"contents": contents}),
        ),
    ] {
        let answer = node.post(path, &body);
        assert_eq!(answer.status(), 400, "{}", answer.text());
        assert!(answer.text().contains("files stored elsewhere"));
    }
    assert_eq!(upstream.count(), 0);
}
