//! Plants a value in each kind of part of each protocol, and searches what each kind of provider receives.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use proptest::prelude::*;

use super::*;

/// Name, kind and further fields.
const PROVIDERS: [(&str, &str, &str); 6] = [
    ("deepseek", "openai", "responses_api: false"),
    ("openai", "openai", "responses_api: true"),
    ("anthropic", "anthropic", ""),
    ("google", "gemini", ""),
    ("aws", "bedrock", ""),
    ("local", "openai", ""),
];

/// The spellings of one text.
#[derive(Debug)]
pub(super) struct Planted {
    pub(super) text: String,
    /// As a stream has cut it.
    pieces: [String; 2],
    media_type: &'static str,
    base64: String,
}

impl Planted {
    fn url(&self) -> String {
        format!("data:{};base64,{}", self.media_type, self.base64)
    }
}

pub(super) fn planted() -> impl Strategy<Value = Planted> {
    let types = ["text/csv", "application/json", "application/octet-stream"];
    let cut = 1..EMAIL.len();
    (
        "[a-z?>]{0,9}",
        cut,
        prop::sample::select(types.to_vec()),
        0..4,
    )
        .prop_map(|(word, cut, media_type, encoding)| {
            let text = format!("é{word} {EMAIL} end");
            let (first, second) = text.split_at(word.len() + 3 + cut);
            let utf16 = std::iter::once(0xfeff).chain(text.encode_utf16());
            let base64 = match encoding {
                0 => STANDARD.encode(&text),
                1 => URL_SAFE_NO_PAD.encode(&text),
                2 => STANDARD.encode(Vec::from_iter(utf16.flat_map(u16::to_le_bytes))),
                _ => STANDARD.encode(Vec::from_iter(text.chars().map(|it| it as u8))),
            };
            let pieces = [first, second].map(str::to_owned);
            Planted {
                text,
                pieces,
                media_type,
                base64,
            }
        })
}

fn chat_turns(it: &Planted) -> Vec<Value> {
    let user = |part: Value| json!([{"role": "user", "content": [part]}]);
    let after = |reply: Value| json!([{"role": "user", "content": it.text}, with(json!({"role": "assistant", "content": "ok"}), &reply)]);
    let function = json!({"name": "f", "arguments": json!({"id": it.text}).to_string()});
    let details = it.pieces.each_ref().map(
        |text| json!({"type": "reasoning.text", "index": 0, "format": "unknown", "text": text}),
    );
    let thinking = it
        .pieces
        .each_ref()
        .map(|text| json!({"type": "text", "text": text}));
    vec![
        json!([{"role": "system", "content": it.text}]),
        user(json!({"type": "text", "text": it.text})),
        user(json!({"type": "file", "file": {"filename": "a.csv", "file_data": it.url()}})),
        user(json!({"type": "file", "file": {"filename": "a.csv", "file_data": it.base64}})),
        user(
            json!({"type": "file", "file": {"filename": it.text, "file_data": "data:text/plain;base64,aGk="}}),
        ),
        user(json!({"type": "image_url", "image_url": {"url": it.url()}})),
        after(json!({"reasoning_content": it.text})),
        after(json!({"refusal": it.text})),
        after(json!({"reasoning_details": details})),
        after(
            json!({"content": [{"type": "thinking", "thinking": thinking}, {"type": "text", "text": "ok"}]}),
        ),
        json!([{"role": "assistant", "tool_calls": [{"id": "c", "type": "function", "function": function}]},
            {"role": "tool", "tool_call_id": "c", "content": it.text}]),
    ]
}

fn responses_turns(it: &Planted) -> Vec<Value> {
    let user = |part: Value| json!([{"role": "user", "content": [part]}]);
    let file = json!({"type": "input_file", "filename": "a.csv", "file_data": it.url()});
    let result = |output: Value| {
        json!([{"type": "function_call", "call_id": "c", "name": "f", "arguments": json!({"to": it.text}).to_string()},
            {"type": "function_call_output", "call_id": "c", "output": output}])
    };
    vec![
        user(json!({"type": "input_text", "text": it.text})),
        user(file.clone()),
        user(json!({"type": "input_file", "filename": "a.csv", "file_data": it.base64})),
        user(json!({"type": "input_image", "image_url": it.url()})),
        result(json!(it.text)),
        result(json!([file])),
        json!([{"role": "user", "content": it.text},
            {"type": "reasoning", "id": "rs_1", "encrypted_content": "c2ln", "summary": [{"type": "summary_text", "text": it.text}]},
            {"role": "assistant", "content": "ok"}]),
    ]
}

fn anthropic_turns(it: &Planted) -> Vec<Value> {
    let user = |part: &Value| json!([{"role": "user", "content": [part]}]);
    let document = |source: Value| json!({"type": "document", "source": source});
    let file = document(json!({"type": "base64", "media_type": it.media_type, "data": it.base64}));
    let text = json!({"type": "text", "text": it.text});
    vec![
        user(&text),
        user(&file),
        user(&document(
            json!({"type": "text", "media_type": "text/plain", "data": it.text}),
        )),
        user(&document(json!({"type": "content", "content": [text]}))),
        user(&json!({"type": "search_result", "source": "s", "title": it.text, "content": [text]})),
        json!([{"role": "assistant", "content": [{"type": "tool_use", "id": "c", "name": "f", "input": {"to": it.text}}]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c", "content": [text, file]}]}]),
        json!([{"role": "user", "content": it.text}, {"role": "assistant", "content": [
            {"type": "thinking", "thinking": it.text, "signature": "c2ln"}, {"type": "text", "text": "ok"}]}]),
    ]
}

fn gemini_turns(it: &Planted) -> Vec<Value> {
    let turn = |role: &str, part: Value| json!({"role": role, "parts": [part]});
    let file = json!({"inlineData": {"mimeType": it.media_type, "data": it.base64}});
    let chunks = |thought: bool| {
        it.pieces
            .each_ref()
            .map(|text| json!({"text": text, "thought": thought}))
    };
    let [first, second] = chunks(true).map(|part| turn("model", part));
    vec![
        json!([turn("user", json!({"text": it.text}))]),
        json!([turn("user", file.clone())]),
        json!([turn(
            "user",
            json!({"inline_data": {"display_name": it.text, "mime_type": "application/pdf", "data": "JVBERi0x"}})
        )]),
        json!([{"role": "model", "parts": chunks(false)}]),
        json!(chunks(false).map(|part| turn("model", part))),
        json!([
            turn("user", json!({"text": it.text})),
            first,
            second,
            turn("model", json!({"text": "ok"}))
        ]),
        json!([turn(
            "model",
            json!({"executableCode": {"language": "PYTHON", "code": it.text}})
        )]),
        json!([
            turn(
                "model",
                json!({"functionCall": {"name": "f", "args": {"to": it.text}}})
            ),
            turn(
                "user",
                json!({"functionResponse": {"name": "f", "response": {"output": it.text}, "parts": [file]}})
            )
        ]),
    ]
}

pub(super) fn requests(model: &str, it: &Planted) -> Vec<Ask> {
    let within = |turns: Value, user: Value| {
        json!([&[user.clone()][..], turns.as_array().unwrap(), &[user]].concat())
    };
    let user = || json!({"role": "user", "content": "go on"});
    let mut all = Vec::new();
    for (path, field, limit, turns) in [
        (CHAT, "messages", "max_tokens", chat_turns(it)),
        (
            "/v1/responses",
            "input",
            "max_output_tokens",
            responses_turns(it),
        ),
        (
            "/v1/messages",
            "messages",
            "max_tokens",
            anthropic_turns(it),
        ),
    ] {
        let body = |turns| json!({"model": model, limit: 50, field: within(turns, user())});
        all.extend(turns.into_iter().map(|turns| Ask::post(path, &body(turns))));
    }
    for turns in gemini_turns(it) {
        let contents = within(turns, json!({"role": "user", "parts": [{"text": "go on"}]}));
        all.push(Ask::post(
            &format!("/genai/v1beta/models/{model}:generateContent"),
            &json!({"contents": contents}),
        ));
    }
    all
}

/// All that a model could read: the strings in a row, and whatever they decode to. It shares no code with Tyr.
pub(super) fn readable(value: &Value, all: &mut String) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| readable(item, all)),
        Value::Object(fields) => {
            let texts = fields
                .iter()
                .filter(|(name, _)| !["type", "role", "format"].contains(&&***name));
            texts.for_each(|(_, value)| readable(value, all));
        }
        Value::String(text) => {
            let data = text.rsplit(',').next().unwrap().trim_end_matches('=');
            let decoded = STANDARD_NO_PAD.decode(data.replace('-', "+").replace('_', "/"));
            match decoded {
                Ok(bytes) if data.len() > 30 => {
                    all.extend(bytes.into_iter().filter(|byte| *byte != 0).map(char::from))
                }
                _ => all.push_str(text),
            }
        }
        _ => {}
    }
}

/// Returns the requests with the value an upstream has received since `from`.
pub(super) fn leaks(upstream: &Upstream, from: usize) -> Vec<String> {
    let bodies = upstream
        .seen()
        .into_iter()
        .skip(from)
        .map(|seen| seen.json());
    let has_value = |body: &Value| {
        let mut all = String::new();
        readable(body, &mut all);
        all.contains(EMAIL)
    };
    bodies
        .filter(has_value)
        .map(|body| body.to_string())
        .collect()
}

fn node(cloud: &Upstream, local: &Upstream, guardrail: &str) -> Node {
    let mut conf = Conf::empty();
    for (name, kind, fields) in PROVIDERS {
        let address = if name == "local" {
            local.address
        } else {
            cloud.address
        };
        let fields =
            format!("retries: {{max: 0, rules: [{{status: 418, action: next_choice}}]}}\n{fields}");
        conf.providers += &conf::provider(name, kind, address, "a-secret-of-the-test", &fields);
        conf.models += &conf::model(&format!("at-{name}"), name, "free", 100);
        if name != "local" {
            conf.models += &format!(
                "  - {{name: then-{name}, choices: [local/at-local, {name}/at-{name}]}}\n"
            );
        }
    }
    let grants = PROVIDERS
        .map(|(name, ..)| format!("{{name: {name}}}"))
        .join(", ");
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{grants}]}}\n");
    conf.more = format!(
        "guardrails: [{{name: pii, type: builtin, detect: [email], global: true, allow_unchecked: [media], \
         except_providers: [local], {guardrail}}}]\n"
    );
    Node::start(&conf)
}

#[test]
fn no_provider_reads_a_value_in_any_part_even_after_an_exempt_one() {
    let refusing =
        |status| Upstream::start(move |it| it.json(status, &json!({"error": {"message": "seen"}})));
    let (cloud, local) = (refusing(422), refusing(418));
    let nodes =
        ["action: mask", "action: mask, restore: true"].map(|fields| node(&cloud, &local, fields));
    let config = ProptestConfig {
        cases: 4,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    proptest!(config, |(planted in planted(), restores: bool)| {
        let node = &nodes[usize::from(restores)];
        for (name, ..) in &PROVIDERS[..5] {
            for model in [format!("at-{name}"), format!("then-{name}")] {
                let (before, exempt_before) = (cloud.count(), local.count());
                let requests = requests(&model, &planted);
                requests.iter().for_each(|request| drop(node.ask(request)));
                prop_assert_eq!(leaks(&cloud, before), [""; 0], "{}", model);
                // A provider may lack a kind of part, but most requests must arrive.
                prop_assert!(4 * (cloud.count() - before) >= 3 * requests.len(), "{}", model);
                let exempt = leaks(&local, exempt_before).len();
                prop_assert!(model.starts_with("at-") || 4 * exempt >= 3 * requests.len(), "{}: {}", model, exempt);
            }
        }
    });
}

#[test]
fn a_text_file_is_masked_and_stays_a_file() {
    let upstream = Upstream::chat();
    let node = Node::start(&guarded(upstream.address, "action: mask"));
    let send = |content: &[u8]| {
        let file = json!({"filename": "a", "file_data": format!("data:text/csv;base64,{}", STANDARD.encode(content))});
        let content = json!([{"type": "file", "file": file}]);
        node.post(
            CHAT,
            &json!({"model": GPT, "messages": [{"role": "user", "content": content}]}),
        )
    };
    served(send(format!("name,mail\r\nZoë,{EMAIL}\r\n").as_bytes()));
    let sent = upstream.seen()[0].json()["messages"][0]["content"][0]["file"]["file_data"].take();
    let data = sent.as_str().unwrap().strip_prefix("data:text/csv;base64,");
    let text = String::from_utf8(STANDARD.decode(data.unwrap()).unwrap()).unwrap();
    assert_masked(&text);
    assert!(text.starts_with("name,mail\r\nZoë,[EMAIL_") && text.ends_with("]\r\n"));
    assert_blocked(&send(b"PK\x03\x04\0\0"));
}
