//! Counts that a provider leaves out.

use super::*;

#[test]
fn an_answer_without_a_count_is_estimated_in_every_protocol() {
    let gemini = r#"{"candidates":[{"content":{"parts":[{"text":"TEXT"}]},"finishReason":"STOP"}],
        "usageMetadata":{"promptTokenCount":7}}"#;
    let message = r#"{"content":[{"type":"text","text":"TEXT"}],"stop_reason":"end_turn",
        "usage":{"input_tokens":7}}"#;
    let converse = r#"{"output":{"message":{"content":[{"text":"TEXT"}]}},"stopReason":"end_turn",
        "usage":{"inputTokens":7}}"#;
    let read = |endpoint, body: &str| {
        let mut meter = Meter::for_json(endpoint);
        meter.on_chunk(body.replace("TEXT", &"word ".repeat(80)).as_bytes());
        meter
    };
    for (endpoint, body) in [
        (ApiOperation::GenerateContent, gemini),
        (ApiOperation::Messages, message),
        (ApiOperation::Converse, converse),
    ] {
        let meter = read(endpoint, body);
        assert_eq!(meter.reported(), None, "{endpoint:?}");
        let usage = meter.partial(PROMPT);
        assert!(usage.input == 7 && usage.output >= 100, "{usage:?}");
    }
    let blocked = converse.replace("end_turn", "guardrail_intervened");
    assert!(read(ApiOperation::Converse, &blocked).reported().is_some());
}

#[test]
fn events_without_a_blank_line_between_them_are_read_one_by_one() {
    let text = "event: a\ndata: {}\nevent: b\ndata: {\"c\":\ndata: {}}\n\ndata: {}\nevent: d\n\n";
    let events = crate::meter::Events::new(text.as_bytes(), true);
    let read = events.map(|mut event| {
        let event = event.as_text();
        format!("{} {}", event.name, event.data)
    });
    assert_eq!(read.collect::<Vec<_>>(), ["a {}", "b {\"c\":\n{}}", "d {}"]);
}
