//! What was written is read back.

use policy::Usage;

use super::super::{Reader, Writer, read_response, write_response};
use super::*;
use crate::conversation::{
    CacheLifetime, Caller, Effort, Event, OutputFormat, Reasoning, Response, StopReason,
    StreamReader, StreamWriter, ToolChoice,
};

#[test]
fn requests_come_back() {
    let mut system = message(Role::System, vec![text("s")]);
    system.parts[0].cache = Some(CacheLifetime::Hour);
    let image = media(MediaKind::Image, inline("image/png", "AA=="), None);
    let pdf = media(
        MediaKind::Document,
        MediaSource::Url("https://x".into()),
        Some("t"),
    );
    let request = Request {
        messages: vec![
            system,
            message(Role::User, vec![text("1"), image, pdf]),
            message(
                Role::Assistant,
                vec![
                    thought("hm", SignatureOrigin::Thinking, "Eq=="),
                    thought("", SignatureOrigin::RedactedThinking, "Em=="),
                    text("2"),
                    call("toolu_1", "f", r#"{"z": 1, "a": []}"#),
                ],
            ),
            message(
                Role::User,
                vec![result("toolu_1", vec![text("3")]), text("4")],
            ),
        ],
        tools: vec![tool(
            "f",
            Some(r#"{"type":"object","properties":{"z":{},"a":{}}}"#),
        )],
        tool_choice: ToolChoice::Auto,
        parallel_tool_calls: Some(false),
        max_output_tokens: Some(20_000),
        stop: vec!["END".to_owned()],
        reasoning: Reasoning {
            effort: Some(Effort::Max),
            budget_tokens: None,
            is_shown: true,
        },
        format: OutputFormat::JsonSchema {
            name: None,
            description: None,
            schema: raw(r#"{"type":"string","title":"t"}"#),
            strict: Some(true),
        },
        user: Some("u".to_owned()),
        stream: true,
        ..Request::default()
    };
    let (body, left_out) = write_text(&request, "claude-opus-5-5").unwrap();
    assert_eq!(left_out, "");
    let (back, left_out) = read(&body).unwrap();
    assert_eq!(left_out, "");
    assert_eq!(format!("{back:#?}"), format!("{request:#?}"));
}

#[test]
fn responses_come_back() {
    let contents = vec![
        thought("hm", SignatureOrigin::Thinking, "Eq=="),
        text("Hi"),
        call("c", "f", r#"{"a":1}"#),
        call("d", "f", "{}"),
    ];
    let response = Response {
        id: "msg_r1".to_owned(),
        parts: message(Role::Assistant, contents).parts,
        stop: StopReason::ToolCalls,
        usage: Usage {
            input: 1,
            cache_read: 2,
            cache_write: 3,
            cache_write_1h: 4,
            output: 5,
            reasoning: 6,
            web_search: 7,
            ..Usage::default()
        },
        citations: Vec::new(),
    };
    let caller = Caller {
        request_id: "r1".to_owned(),
        ..Caller::default()
    };
    let body = write_response(response.clone(), &caller);
    assert_eq!(read_response(body.as_bytes()), Some(response.clone()));

    let mut writer = Writer::new(caller);
    let mut reader = Reader::default();
    let (mut stream, mut back) = (String::new(), Vec::new());
    for event in response.clone().into_events() {
        writer.write(event, &mut stream);
    }
    for data in stream
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
    {
        reader.read(&Event { name: "", data }, &mut back);
    }
    assert_eq!(back, response.clone().into_events());
    assert_eq!(Response::from_events(back), Some(response));
}
