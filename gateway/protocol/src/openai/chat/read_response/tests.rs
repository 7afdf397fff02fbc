use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::conversation::{Content, Part, ReasoningText, Signature, SignatureOrigin, ToolCall};

/// What each event of a stream gives. The last item is what its end gives.
fn read(data: &[&str]) -> Vec<Vec<StreamEvent>> {
    let mut reader = Reader::default();
    let mut all = Vec::new();
    for data in data {
        let mut events = Vec::new();
        reader.read(&Event { name: "", data }, &mut events);
        all.push(events);
    }
    let mut events = Vec::new();
    reader.end(&mut events);
    all.push(events);
    all
}

/// Reads chunks whose choice has these fields.
fn choices(choices: &[Value]) -> Vec<Vec<StreamEvent>> {
    let chunks = choices.iter().map(|choice| {
        let choices = [choice];
        json!({"id": "c1", "object": "chat.completion.chunk", "choices": choices}).to_string()
    });
    let chunks: Vec<String> = chunks.collect();
    let chunks: Vec<&str> = chunks.iter().map(String::as_str).collect();
    read(&chunks)
}

fn deltas(deltas: &[Value]) -> Vec<Vec<StreamEvent>> {
    let all: Vec<Value> = deltas.iter().map(|delta| json!({"delta": delta})).collect();
    choices(&all)
}

fn response(events: Vec<Vec<StreamEvent>>) -> Option<Response> {
    Response::from_events(events.into_iter().flatten().collect())
}

fn call(id: &str, name: &str, arguments: &str) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: arguments.to_owned(),
        is_custom: false,
    })
}

fn contents(response: Response) -> Vec<Content> {
    response
        .parts
        .into_iter()
        .map(|part| part.content)
        .collect()
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn reasoning(text: &str) -> Content {
    let (text, signature) = (text.to_owned(), None);
    Content::Reasoning(ReasoningText { text, signature })
}

fn append(text: &str) -> StreamEvent {
    StreamEvent::Append(text.to_owned())
}

#[test]
fn a_stream_of_openai() {
    let events = read(&[
        r#"{"id":"","object":"","created":0,"model":"","choices":[],"prompt_filter_results":[]}"#,
        r#"{"id":"chatcmpl-1","choices":[{"index":0,"delta":{"role":"assistant","content":"","refusal":null},"finish_reason":null}],"usage":null,"obfuscation":"x"}"#,
        r#"{"id":"chatcmpl-1","choices":[{"index":0,"delta":{"content":"Hi"},"finish_reason":null}],"usage":null}"#,
        r#"{"id":"chatcmpl-1","choices":[{"index":0,"delta":{"content":"!\n"},"finish_reason":null}],"usage":null}"#,
        r#"{"id":"chatcmpl-1","choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":null}"#,
        r#"{"id":"chatcmpl-1","choices":[],"usage":{"prompt_tokens":9,"completion_tokens":5,"total_tokens":14,"prompt_tokens_details":{"cached_tokens":4},"completion_tokens_details":{"reasoning_tokens":3}}}"#,
        "[DONE]",
    ]);
    let start = StreamEvent::Start {
        id: "chatcmpl-1".to_owned(),
        usage: Usage::default(),
    };
    let finish = StreamEvent::Finish {
        stop: StopReason::End,
        usage: Usage {
            input: 5,
            cache_read: 4,
            output: 2,
            reasoning: 3,
            ..Usage::default()
        },
    };
    let expected = [
        vec![],
        vec![start],
        vec![StreamEvent::Begin(text("")), append("Hi")],
        vec![append("!\n")],
        vec![],
        vec![],
        vec![finish],
        vec![],
    ];
    assert_eq!(events, expected);
}

#[test]
fn mixed_calls_are_put_one_after_another() {
    let piece = |index: u64, arguments: &str| {
        let function = json!({"arguments": arguments});
        json!({"tool_calls": [{"index": index, "function": function}]})
    };
    let begin = |index: u64, id: &str| {
        json!({"index": index, "id": id, "type": "function",
            "function": {"name": "f", "arguments": ""}})
    };
    let mut events = deltas(&[
        json!({"tool_calls": [begin(0, "a"), begin(1, "b")]}),
        piece(0, "{\"x\": \"}"),
        piece(1, "{\"y\":"),
        json!({"content": "late"}),
        piece(0, "\"}"),
        piece(1, "2}"),
        piece(0, ""),
    ]);
    events[0].remove(0);
    let expected = [
        vec![StreamEvent::Begin(call("a", "f", ""))],
        vec![append("{\"x\": \"}")],
        vec![],
        vec![],
        vec![
            append("\"}"),
            StreamEvent::Begin(call("b", "f", "")),
            append("{\"y\":"),
        ],
        vec![append("2}"), StreamEvent::Begin(text("")), append("late")],
        vec![],
        vec![],
    ];
    assert_eq!(events, expected);
}

#[test]
fn calls_are_told_apart_however_they_are_numbered() {
    let whole = |index: Value, id: Value, name: &str| {
        let function = json!({"name": name, "arguments": "{\"a\":1}"});
        json!({"index": index, "id": id, "function": function})
    };
    let null = Value::Null;
    for (name, all) in [
        // Gemini's endpoint gave each the same index.
        (
            "one index",
            vec![json!([
                whole(json!(0), json!("x"), "f"),
                whole(json!(0), json!("y"), "g")
            ])],
        ),
        (
            "no index",
            vec![
                json!([whole(null.clone(), json!("x"), "f")]),
                json!([whole(null.clone(), json!("y"), "g")]),
            ],
        ),
        (
            "a name that comes late",
            vec![
                json!([{"index": 1, "id": "x"}]),
                json!([{"index": 1, "function": {"arguments": "{\"a\""}}]),
                json!([{"index": 1, "function": {"name": "f", "arguments": ":1}"}}]),
                json!([whole(json!(2), json!("y"), "g")]),
            ],
        ),
        (
            "an index for each piece",
            vec![
                json!([{"index": 0, "id": "x", "function": {"name": "f"}}]),
                json!([{"index": 1, "function": {"arguments": "{\"a\""}}]),
                json!([{"index": 2, "id": "x", "function": {"arguments": ":1}"}}]),
                json!([whole(json!(3), json!("y"), "g")]),
            ],
        ),
        (
            "a name in each piece",
            vec![
                json!([{"index": 0, "id": "x", "function": {"name": "f", "arguments": "{\"a\""}}]),
                json!([{"index": 0, "id": "x", "function": {"name": "f", "arguments": ":1}"}}]),
                json!([{"index": 0, "function": {"name": "f", "arguments": ""}}]),
                json!([whole(json!(1), json!("y"), "g")]),
            ],
        ),
    ] {
        let mut all: Vec<Value> = all
            .into_iter()
            .map(|calls| json!({"delta": {"tool_calls": calls}}))
            .collect();
        all.push(json!({"delta": {}, "finish_reason": "stop"}));
        let response = response(choices(&all)).unwrap();
        assert_eq!(response.stop, StopReason::ToolCalls);
        let expected = [call("x", "f", "{\"a\":1}"), call("y", "g", "{\"a\":1}")];
        assert_eq!(contents(response), expected, "{name}");
    }
}

#[test]
fn calls_without_ids_or_arguments_are_completed() {
    let all = [
        json!({"delta": {"tool_calls": [
            {"index": 0, "function": {"name": "f", "arguments": " "}},
            {"index": 1, "function": {"name": "g"}}]}}),
        json!({"delta": {"tool_calls": [
            {"index": 3, "id": "c", "type": "custom", "custom": {"name": "run", "input": "l"}}]}}),
        json!({"delta": {"tool_calls": [{"index": 3, "custom": {"input": "s"}}]},
            "finish_reason": "tool_calls"}),
    ];
    let parts = contents(response(choices(&all)).unwrap());
    let calls = parts.iter().map(|part| match part {
        Content::ToolCall(call) => call,
        other => panic!("a call: {other:?}"),
    });
    let calls: Vec<&ToolCall> = calls.collect();
    let arguments: Vec<&str> = calls.iter().map(|call| &*call.arguments).collect();
    assert_eq!(arguments, ["{}", "{}", "ls"]);
    assert!(calls[0].id.starts_with("call_") && calls[0].id != calls[1].id);
    assert!(calls[2].is_custom && calls[2].id == "c");
    let old = json!({"delta": {"function_call": {"name": "f", "arguments": "{\"a\""}}});
    let end = json!({"delta": {"function_call": {"arguments": ":1}"}},
        "finish_reason": "function_call"});
    let response = response(choices(&[old, end])).unwrap();
    let Content::ToolCall(call) = &response.parts[0].content else {
        panic!("a call: {response:?}");
    };
    assert_eq!((&*call.name, &*call.arguments), ("f", "{\"a\":1}"));
    assert_eq!(
        (response.parts.len(), response.stop),
        (1, StopReason::ToolCalls)
    );
}

#[test]
fn reasoning_has_several_names() {
    let thinking = json!([{"type": "thinking", "thinking": [{"type": "text", "text": "a"}]},
        {"type": "text", "text": "b"}]);
    for delta in [
        json!({"reasoning_content": "a", "content": "b", "tool_calls": []}),
        json!({"content": "b", "reasoning": "a",
            "reasoning_details": [{"type": "reasoning.text", "text": "a"}]}),
        json!({"content": "b", "reasoning_details": [{"type": "reasoning.text", "text": "a"}]}),
        json!({"content": thinking}),
    ] {
        let all = [json!({"delta": delta, "finish_reason": "stop"})];
        let response = response(choices(&all)).unwrap();
        assert_eq!(contents(response), [reasoning("a"), text("b")], "{delta}");
    }
}

#[test]
fn geminis_signature_stands_before_its_call() {
    let signed = json!({"tool_calls": [{"index": 0, "id": "c",
        "function": {"name": "f", "arguments": "{}"},
        "extra_content": {"google": {"thought_signature": "G"}}}]});
    let data = "G".to_owned();
    let origin = SignatureOrigin::Gemini;
    let signature = Some(Signature { origin, data });
    for thought in ["", "hm"] {
        let mut delta = signed.clone();
        delta["reasoning_content"] = json!(thought);
        let all = [json!({"delta": delta, "finish_reason": "tool_calls"})];
        let text = thought.to_owned();
        let before = Content::Reasoning(ReasoningText {
            text,
            signature: signature.clone(),
        });
        let response = response(choices(&all)).unwrap();
        assert_eq!(contents(response), [before, call("c", "f", "{}")]);
    }
}

#[test]
fn usage_is_found_in_every_place() {
    let used = json!({"prompt_tokens": 2, "completion_tokens": 3, "total_tokens": 5});
    let end = json!({"delta": {"content": "x"}, "finish_reason": "length"});
    let mut moonshot = end.clone();
    moonshot["usage"] = used.clone();
    for chunk in [
        json!({"id": "1", "choices": [end], "usage": used}),
        json!({"id": "1", "choices": [end], "x_groq": {"id": "r", "usage": used}}),
        json!({"id": "1", "choices": [moonshot]}),
    ] {
        // There is no `[DONE]`.
        let response = response(read(&[&chunk.to_string()])).unwrap();
        let tokens = (response.usage.input, response.usage.output);
        assert_eq!(
            (response.stop, tokens),
            (StopReason::MaxTokens, (2, 3)),
            "{chunk}"
        );
    }
}

#[test]
fn errors_end_a_stream() {
    let begun = r#"{"id":"1","choices":[{"index":0,"delta":{"content":"a"}}]}"#;
    for (name, data, message, kind) in [
        (
            "",
            r#"{"error":{"message":"busy","type":"overloaded_error","code":null}}"#,
            "busy",
            "overloaded_error",
        ),
        (
            "",
            r#"{"id":"1","error":{"code":502,"message":"gone"},"choices":[{"index":0,"delta":{"content":""},"finish_reason":"error"}]}"#,
            "gone",
            "502",
        ),
        ("", r#"{"error":"broken"}"#, "broken", ""),
        (
            "",
            r#"{"object":"error","message":"bad","type":"BadRequestError","code":400}"#,
            "bad",
            "BadRequestError",
        ),
        ("error", r#"{"message":"no","code":"x"}"#, "no", "x"),
        (
            "",
            r#"{"id":"1","choices":[{"delta":{},"finish_reason":"abort"}]}"#,
            "the provider stopped the response",
            "abort",
        ),
        (
            "",
            r#"{"id":"1","choices":[{"delta":{},"finish_reason":"insufficient_system_resource"}]}"#,
            "the provider stopped the response",
            "insufficient_system_resource",
        ),
    ] {
        let mut reader = Reader::default();
        let mut events = Vec::new();
        reader.read(
            &Event {
                name: "",
                data: begun,
            },
            &mut events,
        );
        events.clear();
        reader.read(&Event { name, data }, &mut events);
        let data = "[DONE]";
        reader.read(&Event { name: "", data }, &mut events);
        reader.end(&mut events);
        let (message, kind) = (message.to_owned(), kind.to_owned());
        assert_eq!(events, [StreamEvent::Error(StreamError { message, kind })]);
    }
}

#[test]
fn a_stream_that_breaks_off_has_no_finish() {
    let events = deltas(&[json!({"content": "a"}), json!({"content": "b"})]);
    assert_eq!(events.last().unwrap(), &vec![]);
    assert_eq!(response(events), None);
    assert_eq!(read(&["[DONE]"]).concat(), []);
    assert_eq!(read(&["{\"choices\":[{\"del", "null", ""]).concat(), []);
}

#[test]
fn whole_responses_are_read() {
    let read = |body: &Value| read_response(body.to_string().as_bytes());
    let body = json!({"id": "chatcmpl-1", "object": "chat.completion", "choices": [{"index": 0,
        "message": {"role": "assistant", "content": "a", "refusal": null, "annotations": [],
            "reasoning_content": "r", "tool_calls": [
                {"id": "1", "type": "function", "function": {"name": "f", "arguments": "{\"x\""}},
                {"id": "2", "type": "function", "function": {"name": "g", "arguments": ""}},
                {"id": "3", "type": "function", "function": {"name": "h", "arguments": "{}"}}]},
        "logprobs": null, "finish_reason": "tool_calls"}],
        "usage": {"prompt_tokens": 1, "completion_tokens": 2, "total_tokens": 3}});
    let contents = [
        reasoning("r"),
        text("a"),
        call("1", "f", "{\"x\""),
        call("2", "g", "{}"),
        call("3", "h", "{}"),
    ];
    let expected = Response {
        id: "chatcmpl-1".to_owned(),
        parts: contents.into_iter().map(Part::from).collect(),
        stop: StopReason::ToolCalls,
        usage: Usage {
            input: 1,
            output: 2,
            ..Usage::default()
        },
        citations: Vec::new(),
    };
    assert_eq!(read(&body), Some(expected));
    let bare = json!([{"function": {"name": "f"}}, {"function": {"name": "f"}}]);
    let two = read(&json!({"choices": [{"message": {"tool_calls": bare}}]}));
    assert_eq!(two.map(|response| response.parts.len()), Some(2));
    for (field, value, stop) in [
        ("finish_reason", json!(null), StopReason::End),
        (
            "finish_reason",
            json!("content_filter"),
            StopReason::Refusal,
        ),
        (
            "stop_reason",
            json!("END"),
            StopReason::StopSequence(Some("END".to_owned())),
        ),
        ("stop_reason", json!(128_009), StopReason::End),
        ("message", json!({"refusal": "No."}), StopReason::Refusal),
    ] {
        let mut choice = json!({"message": {"content": "a"}, "finish_reason": "stop"});
        choice[field] = value;
        let stopped = read(&json!({"choices": [choice]})).map(|response| response.stop);
        assert_eq!(stopped, Some(stop), "{choice}");
    }
    for body in [
        json!({}),
        json!({"choices": []}),
        json!({"choices": [{"text": "a"}]}),
        json!({"error": {"message": "x"}, "choices": [{"message": {}}]}),
    ] {
        assert_eq!(read(&body), None, "{body}");
    }
    assert_eq!(
        read_response(b"{\"choices\":[{\"message\":{\"content\":\"a\"}}"),
        None
    );
}

proptest! {
    /// The pieces of three calls arrive in any order of the calls.
    #[test]
    fn no_piece_of_a_call_is_lost(
        texts in prop::collection::vec("[a-z\\[\\]{}\"\\\\é]{0,8}", 3),
        order in prop::collection::vec((0..3_usize, 1..6_usize), 0..40),
    ) {
        let wanted: Vec<String> = texts.iter().map(|it| json!({"a": [it]}).to_string()).collect();
        let mut left: Vec<Vec<char>> = wanted.iter().map(|it| it.chars().collect()).collect();
        let rest = (0..3).map(|index| (index, usize::MAX));
        let mut deltas = Vec::new();
        for (index, length) in order.into_iter().chain(rest) {
            let length = length.min(left[index].len());
            let piece: String = left[index].drain(..length).collect();
            let id = format!("c{index}");
            deltas.push(json!({"delta": {"tool_calls": [{"index": index, "id": id,
                "function": {"name": id, "arguments": piece}}]}}));
        }
        deltas.push(json!({"delta": {}, "finish_reason": "tool_calls"}));
        let response = response(choices(&deltas)).unwrap();
        let mut calls: Vec<(String, String)> = contents(response).into_iter().map(|it| match it {
            Content::ToolCall(call) => (call.id, call.arguments),
            other => panic!("a call: {other:?}"),
        }).collect();
        calls.sort();
        let ids = ["c0", "c1", "c2"].map(str::to_owned);
        prop_assert_eq!(calls, ids.into_iter().zip(wanted).collect::<Vec<_>>());
    }

    #[test]
    fn any_event_is_survived(events in prop::collection::vec(
        "(\\{\"choices\":\\[\\{\"delta\":\\{\"tool_calls\":\\[)?[{}\\[\\]\":,a-e0-9]{0,40}", 0..6)
    ) {
        let events: Vec<&str> = events.iter().map(String::as_str).collect();
        read(&events);
    }
}

#[test]
fn no_call_loses_its_arguments() {
    let piece = |arguments: &str| {
        let call =
            json!({"index": 0, "id": "a", "function": {"name": "f", "arguments": arguments}});
        json!({"delta": {"tool_calls": [call]}})
    };
    let stop = json!({"delta": {}, "finish_reason": "stop"});
    for stream in [
        vec![
            piece(""),
            stop.clone(),
            piece(r#"{"x":"#),
            stop.clone(),
            piece("1}"),
            stop.clone(),
        ],
        vec![piece("{}"), piece(r#"{"x":1}"#), stop],
    ] {
        let read = response(choices(&stream)).unwrap();
        assert_eq!(contents(read), [call("a", "f", r#"{"x":1}"#)]);
    }
    let split = json!({"choices": [{"message": {"content": "look"}},
        {"message": piece(r#"{"x":1}"#)["delta"]}]});
    let read = read_response(split.to_string().as_bytes()).unwrap();
    assert_eq!(contents(read), [text("look"), call("a", "f", r#"{"x":1}"#)]);
}

#[test]
fn parallel_calls_with_one_id_get_two() {
    let call = |index| json!({"index": index, "id": "null", "function": {"name": "f"}});
    let stream = [json!({"delta": {"tool_calls": [call(0), call(1)]}, "finish_reason": "stop"})];
    let read = contents(response(choices(&stream)).unwrap());
    let [Content::ToolCall(first), Content::ToolCall(second)] = &read[..] else {
        panic!("two calls: {read:?}");
    };
    assert!(first.id == "null" && second.id != first.id);
}

#[test]
fn reasons_of_other_servers_are_known_by_their_words() {
    for (reason, expected) in [
        (
            "model_context_window_exceeded",
            Some(StopReason::ContextWindow),
        ),
        ("MAX_TOKENS", Some(StopReason::MaxTokens)),
        ("sensitive", Some(StopReason::Refusal)),
        ("content_filter: RECITATION", Some(StopReason::Refusal)),
        ("aborted", None),
        ("MALFORMED_FUNCTION_CALL", None),
        ("eos_token", Some(StopReason::End)),
        ("stop_sequence", Some(StopReason::End)),
    ] {
        assert_eq!(StopReason::read(reason), expected, "{reason}");
    }
}
