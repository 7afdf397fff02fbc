//! What a service is sent, and what becomes of its changes.

use gateway_protocol::ApiOperation;
use proptest::prelude::*;

use super::*;

const SUBJECT: Subject<'_> = Subject {
    request_id: "r",
    key: "k",
    team: None,
    user: None,
    model: "m",
};

fn structure(endpoint: ApiOperation, direction: Direction, body: String) -> Structure {
    Structure::read(
        endpoint,
        direction,
        &body.into(),
        &WithheldValues::default(),
    )
    .unwrap()
}

/// Returns the changed texts after a service has replaced a string in one field; `None` if that blocks.
fn checked(
    texts: &[&str],
    structure: Structure,
    field: &str,
    [old, new]: [&str; 2],
) -> Option<Vec<Option<String>>> {
    let api = CheckerApi::Generic {
        parameters: Map::new(),
    };
    let texts = texts.iter().map(ToString::to_string).collect();
    let mut submission = Submission::new(&[0; 32], texts, structure, WithheldValues::default());
    for indexes in submission.calls(&api) {
        let entries = submission.select(&indexes);
        let request = api.request(Direction::Request, SUBJECT, &entries);
        let response = json!({"action": "GUARDRAIL_INTERVENED", field: request[field]})
            .to_string()
            .replace(old, new);
        let Verdict::Pass(changes) = api.verdict(response.as_bytes(), &entries).unwrap() else {
            return None;
        };
        for (index, changes) in indexes.into_iter().zip(changes) {
            submission.entries[index].changes = Some(changes.into());
        }
    }
    assert!(submission.calls(&api).is_empty());
    submission.changed_texts().ok()
}

#[test]
fn a_change_in_any_field_is_applied_or_blocks() {
    let arguments = r#"{"who": "Anna", "n": 1}"#;
    let call = json!({"id": "c", "function": {"name": "greet", "arguments": arguments}});
    let tool =
        json!({"type": "function", "function": {"name": "greet", "description": "for Anna"}});
    let messages = json!([{"role": "user", "content": "hi Anna"}, {"role": "assistant", "tool_calls": [call]}]);
    let body = json!({"tools": [tool], "messages": messages});
    for (field, change, expected) in [
        ("tools", ["Anna", "X"], Some(vec![true, false, false])),
        (
            "structured_messages",
            ["Anna", "X"],
            Some(vec![false, true, true]),
        ),
        ("tool_calls", ["Anna", "X"], Some(vec![false, false, true])),
        (
            "tool_calls",
            [r#""id""#, r#""index":0,"id""#],
            Some(vec![false; 3]),
        ),
        ("tool_calls", ["greet", "other"], None),
        ("tool_calls", ["who", "other"], None),
        (
            "structured_messages",
            [r#"messages":["#, r#"messages":[{},"#],
            None,
        ),
    ] {
        let structure = structure(
            ApiOperation::ChatCompletions,
            Direction::Request,
            body.to_string(),
        );
        let texts = checked(
            &["for Anna", "hi Anna", arguments],
            structure,
            field,
            change,
        );
        let is_masked =
            |text: &Option<String>| text.as_ref().is_some_and(|text| text.contains('X'));
        assert_eq!(
            texts.map(|texts| texts.iter().map(is_masked).collect()),
            expected,
            "{field} {change:?}"
        );
    }
}

#[test]
fn every_kind_of_response_shows_its_tool_calls() {
    let function = json!({"name": "f", "arguments": "{\"a\":1}"});
    let message = json!({"tool_calls": [{"index": 0, "id": "c", "function": function}]});
    let chat = json!({"choices": [{"message": message}]});
    let gemini = json!({"candidates": [{"content": {"parts": [{"functionCall": {"name": "f", "args": {"a": 1}}}]}}]});
    let response =
        json!({"output": [{"type": "function_call", "name": "f", "arguments": "{\"a\":1}"}]});
    let stream = |events: &[Value]| {
        String::from_iter(events.iter().map(|event| format!("data: {event}\n\n")))
    };
    for (endpoint, body) in [
        (ApiOperation::ChatCompletions, chat.to_string()),
        (
            ApiOperation::ChatCompletions,
            stream(&[
                json!({"choices": [{"index": 0, "delta": {"content": "no"}, "finish_reason": "stop"}]}),
                json!({"choices": [{"index": 1, "delta": message, "finish_reason": "tool_calls"}]}),
            ]),
        ),
        (
            ApiOperation::Messages,
            stream(&[
                json!({"type": "content_block_start", "index": 0, "content_block": {"type": "tool_use", "id": "c", "name": "f", "input": {}}}),
                json!({"type": "content_block_delta", "index": 0, "delta": {"type": "input_json_delta", "partial_json": "{\"a\":1}"}}),
                json!({"type": "content_block_stop", "index": 0}),
            ]),
        ),
        (ApiOperation::GenerateContent, gemini.to_string()),
        (ApiOperation::GenerateContent, stream(&[gemini])),
        (ApiOperation::StoredObjects, response.to_string()),
        (
            ApiOperation::Responses,
            stream(&[json!({"type": "response.completed", "response": response})]),
        ),
        (
            ApiOperation::Files,
            format!("{{}}\n{}\n", json!({"response": {"body": chat}})),
        ),
    ] {
        let calls = structure(endpoint, Direction::Response, body.clone()).tool_calls;
        assert_eq!(
            Vec::from_iter(calls.iter().map(|call| &call["function"])),
            [&function],
            "{body}"
        );
    }
}

#[test]
fn a_value_within_a_long_word_is_replaced_once() {
    let text = format!("{0}Anna{0}", "x".repeat(15_000));
    let changed = checked(&[&text], Structure::default(), "texts", ["Anna", "***"]);
    assert!(changed == Some(vec![Some(text.replace("Anna", "***"))]));
}

#[test]
fn json_that_cannot_be_parsed_is_not_taken_for_empty() {
    assert!(structure::parse_object(br#"{"tools": [], "n": 1e999}"#).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn parts_give_the_same_result_as_the_whole_text(
        filler in prop::sample::select(vec!["lorem ", "x", "語", "a line\n", "1,2,"]),
        replacement in prop::sample::select(vec!["<PERSON>", "someone", "****", "", "Dr Anna Berg"]),
        gaps in prop::collection::vec(prop_oneof![0..40usize, 1_900..2_100usize, 13_900..16_100usize], 2..8),
    ) {
        let text = Vec::from_iter(gaps.iter().map(|gap| filler.repeat(gap / filler.len()))).join(" Anna Berg; ");
        prop_assert!(parts::split(&text).all(|part| part.len() <= parts::PART_BYTES));
        let changed = checked(&[&text], Structure::default(), "texts", ["Anna Berg", replacement]);
        prop_assert!(changed == Some(vec![Some(text.replace("Anna Berg", replacement))]));
    }
}
