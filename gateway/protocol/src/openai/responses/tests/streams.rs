//! Streamed responses.

use policy::Usage;

use super::*;
use crate::conversation::{
    Event, Part, Response, StopReason, StreamError, StreamEvent, StreamReader, StreamWriter,
};
use crate::openai::responses::{Reader, Writer, read_response, write_response};

/// Reads events, and returns what each one means.
fn read_each(data: &[Value]) -> Vec<Vec<StreamEvent>> {
    let mut reader = Reader::default();
    let mut read = |data: &Value| {
        let mut events = Vec::new();
        let data = data.to_string();
        reader.read(
            &Event {
                name: "",
                data: &data,
            },
            &mut events,
        );
        events
    };
    data.iter().map(&mut read).collect()
}

fn read_all(data: &[Value]) -> Vec<StreamEvent> {
    read_each(data).into_iter().flatten().collect()
}

/// Writes events, and returns the names and the data.
fn write_all(events: Vec<StreamEvent>) -> Vec<(String, Value)> {
    let mut writer = Writer::new(caller());
    let mut out = String::new();
    events
        .into_iter()
        .for_each(|event| writer.write(event, &mut out));
    let events = out.split_terminator("\n\n").map(|event| {
        let (name, data) = event.split_once('\n').unwrap();
        let name = name.strip_prefix("event: ").unwrap().to_owned();
        let data = data.strip_prefix("data: ").unwrap();
        (name, serde_json::from_str(data).unwrap())
    });
    events.collect()
}

fn start(id: &str) -> StreamEvent {
    StreamEvent::Start {
        id: id.to_owned(),
        usage: Usage::default(),
    }
}

fn append(text: &str) -> StreamEvent {
    StreamEvent::Append(text.to_owned())
}

fn finish(stop: StopReason, output: u64) -> StreamEvent {
    let usage = Usage {
        output,
        ..Usage::default()
    };
    StreamEvent::Finish { stop, usage }
}

fn added(index: u64, item: &Value) -> Value {
    json!({"type": "response.output_item.added", "output_index": index, "item": item})
}

fn done(index: u64, item: &Value) -> Value {
    json!({"type": "response.output_item.done", "output_index": index, "item": item})
}

fn delta(kind: &str, index: u64, delta: &str) -> Value {
    json!({"type": format!("response.{kind}.delta"), "output_index": index, "delta": delta})
}

fn end(kind: &str, response: &Value) -> Value {
    json!({"type": format!("response.{kind}"), "response": response})
}

fn function(call_id: &str, name: &str, arguments: &str) -> Value {
    json!({"type": "function_call", "call_id": call_id, "name": name, "arguments": arguments})
}

/// Reads the events of a response one by one, and compares what each means.
fn check_steps(steps: Vec<(Value, Vec<StreamEvent>)>) {
    let data: Vec<Value> = steps.iter().map(|(data, _)| data.clone()).collect();
    for (read, (data, expected)) in read_each(&data).into_iter().zip(steps) {
        assert_eq!(read, expected, "{data}");
    }
}

#[test]
fn each_text_of_a_provider_passes_on_at_once() {
    let created = json!({"id": "resp_1", "status": "in_progress", "output": []});
    let summary = |index: u64, text: &str| {
        let mut event = delta("reasoning_summary_text", 0, text);
        event["summary_index"] = index.into();
        event
    };
    let message = json!({"type": "message", "id": "msg_1", "content": []});
    let reasoning = json!({"type": "reasoning", "id": "rs_1", "encrypted_content": "gA"});
    let usage = json!({"input_tokens": 0, "output_tokens": 9});
    let signature = Signature {
        origin: SignatureOrigin::Responses,
        data: "rs_1:gA".to_owned(),
    };
    let begin = StreamEvent::Begin;
    let thought = Content::Reasoning(ReasoningText::default());
    let refusal = Content::Refusal("".into());
    let part = json!({"type": "response.content_part.added", "output_index": 1});
    check_steps(vec![
        (end("created", &created), vec![start("resp_1")]),
        (end("in_progress", &created), vec![]),
        (added(0, &reasoning), vec![]),
        (summary(0, "a"), vec![begin(thought), append("a")]),
        (summary(0, "b"), vec![append("b")]),
        (summary(1, "c"), vec![append("\n\n"), append("c")]),
        (done(0, &reasoning), vec![StreamEvent::Sign(signature)]),
        (added(1, &message), vec![]),
        (part, vec![]),
        (
            delta("output_text", 1, "H"),
            vec![begin(text("")), append("H")],
        ),
        (delta("output_text", 1, "i"), vec![append("i")]),
        (
            delta("refusal", 1, "No"),
            vec![begin(refusal), append("No")],
        ),
        (done(1, &message), vec![]),
        (
            end("completed", &json!({"usage": usage})),
            vec![finish(StopReason::Refusal, 9)],
        ),
        (delta("output_text", 2, "late"), vec![]),
    ]);
}

#[test]
fn calls_of_a_provider_pass_on_at_once() {
    let arguments = |text: &str| delta("function_call_arguments", 1, text);
    let search = json!({"type": "web_search_call", "id": "ws_1", "action": {}});
    let searching = json!({"type": "response.web_search_call.searching", "output_index": 0});
    let (ls, now) = (|text| function("c1", "ls", text), function("c2", "now", ""));
    let patch = json!({"type": "custom_tool_call", "call_id": "c3", "name": "p", "input": "xy"});
    let begin = StreamEvent::Begin;
    check_steps(vec![
        (added(0, &search), vec![start("")]),
        (searching, vec![]),
        (done(0, &search), vec![]),
        (added(1, &ls("")), vec![begin(call("c1", "ls", ""))]),
        (arguments("{\"a"), vec![append("{\"a")]),
        (arguments("\":1}"), vec![append("\":1}")]),
        (done(1, &ls("{\"a\":1}")), vec![]),
        (added(2, &now), vec![begin(call("c2", "now", ""))]),
        (done(2, &now), vec![append("{}")]),
        (added(3, &patch), vec![begin(custom_call("c3", "p", ""))]),
        (delta("custom_tool_call_input", 3, "xy"), vec![append("xy")]),
        (done(3, &patch), vec![]),
        (
            end("completed", &json!({})),
            vec![finish(StopReason::ToolCalls, 0)],
        ),
    ]);
}

#[test]
fn items_that_overlap_are_read_one_after_another() {
    let (first, second) = (
        function("c1", "f", "{\"a\":1}"),
        function("c2", "g", "{\"b\":2}"),
    );
    let arguments = |index, text| delta("function_call_arguments", index, text);
    for second_ends_first in [true, false] {
        let mut events = vec![
            added(0, &first),
            added(1, &second),
            arguments(0, "{\"a\""),
            arguments(1, "{\"b\""),
            arguments(0, ":1}"),
        ];
        if second_ends_first {
            events.extend([arguments(1, ":2}"), done(1, &second), done(0, &first)])
        } else {
            events.extend([done(0, &first), arguments(1, ":2}"), done(1, &second)])
        }
        events.push(end("completed", &json!({})));
        let read = Response::from_events(read_all(&events)).unwrap();
        let expected = [call("c1", "f", "{\"a\":1}"), call("c2", "g", "{\"b\":2}")];
        assert_eq!(read.parts, expected.map(Into::into));
        assert_eq!(read.stop, StopReason::ToolCalls);
    }
}

#[test]
fn a_text_that_began_within_another_item_is_read_whole() {
    let message =
        |text: &str| json!({"type": "message", "content": [{"type": "output_text", "text": text}]});
    let events = [
        added(0, &message("")),
        delta("output_text", 0, "a"),
        added(1, &message("")),
        delta("output_text", 1, "b"),
        done(0, &message("a")),
        delta("output_text", 1, "c"),
        done(1, &message("bc")),
        end("completed", &json!({})),
    ];
    let read = Response::from_events(read_all(&events)).unwrap();
    assert_eq!(read.parts, [text("a"), text("bc")].map(Into::into));
}

#[test]
fn sparse_streams_are_read() {
    let message = json!({"type": "message", "content": [{"type": "output_text", "text": "Hi"}]});
    let response = json!({"id": "r", "output": [message]});
    for events in [
        vec![end("completed", &response)],
        vec![done(0, &message), end("completed", &response)],
        vec![
            added(0, &message),
            done(0, &message),
            end("completed", &json!({"id": "r"})),
        ],
        vec![delta("output_text", 0, "Hi"), end("completed", &response)],
    ] {
        let read = Response::from_events(read_all(&events)).unwrap();
        assert_eq!(read.parts, [text("Hi").into()], "{events:?}");
    }
    for (reason, stop) in [
        ("max_output_tokens", StopReason::MaxTokens),
        ("content_filter", StopReason::Refusal),
    ] {
        let details = json!({"incomplete_details": {"reason": reason}});
        let events = [end("incomplete", &details)];
        assert_eq!(read_all(&events)[1], finish(stop, 0));
    }
    let cut = [added(0, &message), delta("output_text", 0, "H")];
    assert_eq!(Response::from_events(read_all(&cut)), None);
}

#[test]
fn errors_of_providers_are_read_once() {
    let error = json!({"code": "server_error", "message": "Broken."});
    let nested = json!({"type": "error", "error": {"type": "overloaded", "message": "Broken."}});
    for (event, kind) in [
        (
            end("failed", &json!({"status": "failed", "error": error})),
            "server_error",
        ),
        (
            json!({"type": "error", "code": "server_error", "message": "Broken."}),
            "server_error",
        ),
        (nested, "overloaded"),
        (
            json!({"type": "error", "error": {"code": 502, "message": "Broken."}}),
            "502",
        ),
    ] {
        let events = [
            event,
            end("failed", &json!({})),
            delta("output_text", 0, "x"),
        ];
        let expected = StreamEvent::Error(StreamError {
            message: "Broken.".to_owned(),
            kind: kind.to_owned(),
        });
        assert_eq!(read_all(&events), [expected]);
    }
}

/// A response of a model with each kind of content.
fn answer() -> Response {
    let contents = [
        thought("Think.", SignatureOrigin::Thinking, "Eq"),
        thought("", SignatureOrigin::RedactedThinking, "Ab"),
        text("One."),
        text("Two."),
        Content::Refusal("No.".into()),
        call("c1", "ls", "{\"a\":1}"),
        call("c2", "now", ""),
        call("c3", "apply_patch", "{\"input\":\"a\\nb\"}"),
        call("c4", "apply_patch", "odd"),
        custom_call("c5", "native", "raw"),
        custom_call("c7", "native", ""),
        call("c6", "openai--tool_search", "{\"query\":\"x\"}"),
    ];
    Response {
        id: "msg_1".to_owned(),
        parts: contents.map(Into::into).into(),
        stop: StopReason::ToolCalls,
        usage: Usage::default(),
        citations: Vec::new(),
    }
}

#[test]
fn a_stream_ends_with_the_complete_response() {
    let mut whole = answer();
    let events = write_all(whole.clone().into_events());
    // The stream has an object for absent arguments.
    whole.parts[6] = call("c2", "now", "{}").into();
    let (name, last) = events.last().unwrap();
    assert_eq!(name, "response.completed");
    assert_eq!(last["response"], write_response(whole, &caller()));
    for (number, (name, data)) in events.iter().enumerate() {
        assert_eq!(data["type"], **name);
        assert_eq!(data["sequence_number"], number);
    }
    let finished = events
        .iter()
        .filter(|(name, _)| name == "response.output_item.done");
    let items: Vec<&Value> = finished.map(|(_, data)| &data["item"]).collect();
    assert_eq!(json!(items), last["response"]["output"]);
    let data: Vec<Value> = events.into_iter().map(|(_, data)| data).collect();
    assert!(Response::from_events(read_all(&data)).is_some());
}

#[test]
fn pieces_are_written_in_the_order_that_clients_expect() {
    let events = write_all(vec![
        start(""),
        StreamEvent::Begin(Content::Reasoning(ReasoningText::default())),
        append("t"),
        StreamEvent::Begin(text("")),
        append("H"),
        append("i"),
        StreamEvent::Begin(call("c1", "apply_patch", "")),
        append("{\"input\": \"a\\"),
        append("nb\"}"),
        finish(StopReason::ToolCalls, 1),
        append("late"),
    ]);
    let names = events
        .iter()
        .map(|(name, _)| name.strip_prefix("response.").unwrap());
    let names: Vec<&str> = names.collect();
    let expected = [
        "created",
        "in_progress",
        "output_item.added",
        "reasoning_summary_part.added",
        "reasoning_summary_text.delta",
        "reasoning_summary_text.done",
        "reasoning_summary_part.done",
        "output_item.done",
        "output_item.added",
        "content_part.added",
        "output_text.delta",
        "output_text.delta",
        "output_text.done",
        "content_part.done",
        "output_item.done",
        "output_item.added",
        "custom_tool_call_input.delta",
        "custom_tool_call_input.delta",
        "custom_tool_call_input.done",
        "output_item.done",
        "completed",
    ];
    assert_eq!(names, expected);
    assert_eq!(
        events[4].1,
        json!({
            "type": "response.reasoning_summary_text.delta", "sequence_number": 4,
            "item_id": "rs_r1_0", "output_index": 0, "summary_index": 0, "delta": "t",
        })
    );
    assert_eq!(
        events[11].1,
        json!({
            "type": "response.output_text.delta", "sequence_number": 11,
            "item_id": "msg_r1_1", "output_index": 1, "content_index": 0, "delta": "i",
            "logprobs": [],
        })
    );
    assert_eq!(
        (&events[16].1["delta"], &events[17].1["delta"]),
        (&json!("a"), &json!("\nb"))
    );
    assert_eq!(events[18].1["input"], "a\nb");
}

#[test]
fn a_response_that_is_cut_off_has_an_incomplete_item() {
    let events = write_all(vec![
        start(""),
        StreamEvent::Begin(call("c1", "ls", "")),
        finish(StopReason::MaxTokens, 1),
    ]);
    let (name, last) = events.last().unwrap();
    assert_eq!(name, "response.incomplete");
    let item = &last["response"]["output"][0];
    assert_eq!(
        (&item["status"], &item["arguments"]),
        (&json!("incomplete"), &json!(""))
    );
}

#[test]
fn an_error_ends_the_stream_without_the_open_item() {
    let error = |kind: &str| {
        StreamEvent::Error(StreamError {
            message: "Too much.".to_owned(),
            kind: kind.to_owned(),
        })
    };
    let events = write_all(vec![
        start(""),
        StreamEvent::Begin(text("")),
        append("a"),
        StreamEvent::Begin(call("c1", "ls", "")),
        append("{"),
        error("rate_limit_error"),
        error("again"),
    ]);
    let [.., (failed, response), (name, data)] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!((&**failed, &**name), ("response.failed", "error"));
    let response = &response["response"];
    assert_eq!(
        response["error"],
        json!({"code": "rate_limit_exceeded", "message": "Too much."})
    );
    assert_eq!(response["output"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        (&data["code"], &data["message"]),
        (&json!("rate_limit_error"), &json!("Too much."))
    );
    assert_eq!(data["sequence_number"], events.len() - 1);
}

#[test]
fn the_id_of_an_item_never_changes() {
    let reasoning = thought("t", SignatureOrigin::Responses, "rs_9:gAAA");
    let response = Response {
        parts: vec![reasoning.into()],
        ..Response::default()
    };
    let events = write_all(response.into_events());
    let items = events.iter().filter_map(|(_, data)| data.get("item"));
    let items: Vec<&Value> = items.collect();
    assert_eq!(items.len(), 2);
    assert_eq!(items[0]["id"], items[1]["id"]);
    assert_eq!(items[1]["encrypted_content"], "tyr.responses.rs_9:gAAA");
}

#[test]
fn commentary_is_left_out_of_an_answer_in_json() {
    let messages = [("commentary", "Let me see."), ("final_answer", "{}")];
    for (format, expected) in [("text", &messages[..]), ("json_schema", &messages[1..])] {
        let mut response = json!({"id": "r", "text": {"format": {"type": format}}, "output": []});
        let mut data = vec![json!({"type": "response.created", "response": response})];
        for (index, (phase, text)) in messages.into_iter().enumerate() {
            let item = json!({"type": "message", "phase": phase, "content": [{"text": text}]});
            data.extend([
                json!({"type": "response.output_item.added", "output_index": index, "item": item}),
                json!({"type": "response.output_text.delta", "output_index": index, "delta": text}),
                json!({"type": "response.output_item.done", "output_index": index, "item": item}),
            ]);
            response["output"].as_array_mut().unwrap().push(item);
        }
        data.push(json!({"type": "response.completed", "response": response}));
        let texts = expected.iter().map(|(_, text)| (*text).to_owned());
        let expected: Vec<Part> = texts
            .map(|text| Content::Text(text.into()).into())
            .collect();
        let streamed = Response::from_events(read_all(&data));
        let whole = read_response(response.to_string().as_bytes());
        assert_eq!(streamed.unwrap().parts, expected);
        assert_eq!(whole.unwrap().parts, expected);
    }
}
