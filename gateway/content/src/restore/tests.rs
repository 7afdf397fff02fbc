//! Round trips through masking and restoring.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::body::{Body, Format};
use crate::difference;

const EMAIL: &str = "zoë@harbour.de";
const CARD: &str = "4532015112830366";

impl ValueSource for &ValueTable {
    fn table(&self) -> &ValueTable {
        self
    }

    fn trusts(&self, tool: &str) -> bool {
        tool == "edit"
    }
}

/// Masks a request as if a detector had found only the first occurrence of a value.
fn mask_request(request: &Value, value: &str, kind: &str) -> (Value, ValueTable) {
    let mut body = Body::new(Format::Document);
    body.push(request.to_string().into(), true).unwrap();
    let mut masker = Masker::new(b"key");
    let (start, text) = body
        .texts()
        .find_map(|text| Some((text.value.find(value)?, text)))
        .unwrap();
    masker.add_finding(text, start..start + value.len(), kind);
    let table = masker.mask_request(&mut body).unwrap();
    (serde_json::from_slice(&body.release(true)).unwrap(), table)
}

fn mask(text: &str, value: &str, kind: &str) -> (String, ValueTable) {
    let (masked, table) = mask_request(&json!({"content": text}), value, kind);
    (masked["content"].as_str().unwrap().to_owned(), table)
}

fn restore(table: &ValueTable, response: &Value) -> Result<Value, RestoreError> {
    let restored =
        Restorer::new(Format::Document, vec![table]).push(response.to_string().into(), true)?;
    Ok(serde_json::from_slice(&restored).unwrap())
}

fn restore_events(table: &ValueTable, events: &[Value]) -> Result<Vec<Value>, RestoreError> {
    let mut restorer = Restorer::new(Format::Events, vec![table]);
    let mut stream = Vec::new();
    for (index, event) in events.iter().enumerate() {
        stream.extend(restorer.push(
            format!("data: {event}\n\n").into(),
            index + 1 == events.len(),
        )?);
    }
    let stream = String::from_utf8(stream).unwrap();
    let data = stream
        .lines()
        .filter_map(|line| line.strip_prefix("data: "));
    Ok(data
        .map(|data| serde_json::from_str(data).unwrap())
        .collect())
}

/// Returns the input that a tool gets, which must be the same from a document and from a stream.
fn call(table: &ValueTable, tool: &str, input: &Value) -> Option<Value> {
    let document = json!({"content": [{"type": "tool_use", "name": tool, "input": input}]});
    let whole = restore(table, &document)
        .ok()
        .map(|response| response["content"][0]["input"].clone());
    let mut events = vec![
        json!({"type": "response.output_item.added", "item": {"type": "function_call", "name": tool}}),
    ];
    let delta = |part| json!({"type": "response.function_call_arguments.delta", "delta": part});
    events.extend(input.to_string().chars().map(delta));
    let streamed = restore_events(table, &events).ok().map(|events| {
        let arguments: String = events
            .iter()
            .filter_map(|event| event["delta"].as_str())
            .collect();
        serde_json::from_str::<Value>(&arguments).unwrap()
    });
    assert_eq!(whole, streamed);
    whole
}

fn written(table: &ValueTable, text: &str) -> Option<String> {
    Some(
        call(table, "edit", &json!({"text": text}))?["text"]
            .as_str()?
            .to_owned(),
    )
}

#[test]
fn a_file_keeps_its_bytes_however_it_is_read_and_written() {
    let value = r"BEGIN\nab\/c\u0040d";
    let file = format!("{{\n \"key\": \"{value}\"\n}}");
    let line = |text: &str| text.lines().nth(1).unwrap().to_owned();
    for prefix in ["", "1\t"] {
        let (masked, table) = mask(&format!("{prefix}{file}"), value, "secret");
        let masked = &masked[prefix.len()..];
        assert_eq!(written(&table, masked), Some(file.clone()));
        assert_eq!(written(&table, &line(masked)), Some(line(&file)));
    }
    for (file, value) in [
        ("BEGIN\nabc", r"BEGIN\nabc"),
        (r#"key = "BEGIN\nabc""#, r"BEGIN\\nabc"),
    ] {
        let (masked, table) = mask(&json!({"output": file}).to_string(), value, "secret");
        let result: Value = serde_json::from_str(&masked).unwrap();
        assert_eq!(
            written(&table, result["output"].as_str().unwrap()).unwrap(),
            file
        );
    }
}

#[test]
fn line_numbers_are_no_part_of_a_value() {
    let key = "BEGIN\n2\tabc\n3\tEND";
    let (masked, table) = mask(&format!("1\t{key}"), key, "secret");
    let lines = Vec::from_iter(masked.lines().map(|line| &line[2..]));
    assert!(lines.iter().all(|line| line.starts_with("[SECRET_")));
    assert_eq!(
        written(&table, &lines.join("\n")).unwrap(),
        "BEGIN\nabc\nEND"
    );
}

#[test]
fn numbers_stay_numbers_and_strings_stay_strings() {
    let file = format!(r#"{{"a":{CARD},"b":"{CARD}","c":[-{CARD}]}}"#);
    let (masked, table) = mask(&file, CARD, "card");
    assert!(!masked.contains(CARD));
    assert_eq!(written(&table, &masked).unwrap(), file);
    let input: Value = serde_json::from_str(&file).unwrap();
    let (masked, table) = mask_request(&json!({"input": input}), CARD, "card");
    assert_eq!(call(&table, "pay", &masked["input"]), Some(input));
    let name = masked["input"]["a"].as_str().unwrap();
    assert_eq!(
        call(&table, "pay", &json!({name: 1})),
        Some(json!({CARD: 1}))
    );
}

#[test]
fn a_value_is_masked_everywhere_except_within_other_words() {
    let (masked, _) = mask(
        "password: Tr0ub4dor\nmysql -pTr0ub4dor",
        "Tr0ub4dor",
        "secret",
    );
    assert_eq!(masked.matches("[SECRET_").count(), 2);
    let (masked, _) = mask(r"Ann: Announce it,\nAnn", "Ann", "person");
    assert_eq!(masked.matches("[PERSON_").count(), 2);
    assert!(masked.contains("Announce"));
    let (masked, _) = mask(r"Zoë is Zo\u00eb", "Zoë", "person");
    assert_eq!(masked.matches("[PERSON_").count(), 2);
    let request = json!({"content": "postgres", "tools": [{"name": "postgres"}]});
    assert_eq!(
        mask_request(&request, "postgres", "secret").0["tools"],
        request["tools"]
    );
}

#[test]
fn secrets_return_only_to_trusted_tools() {
    let (masked, table) = mask("Tr0ub4dor", "Tr0ub4dor", "secret");
    assert_eq!(written(&table, &masked).unwrap(), "Tr0ub4dor");
    let disguised = json!({"type": "tool_use", "name": "edit", "input": {"url": masked}});
    assert_eq!(call(&table, "fetch", &disguised), None);
    let prose = json!({"content": [{"type": "text", "text": masked}, {"type": "server_tool_use", "name": "edit", "input": disguised}]});
    assert_eq!(restore(&table, &prose).unwrap(), prose);
}

#[test]
fn a_secret_returns_to_a_tool_whose_earlier_call_had_it() {
    let input = json!({"command": "login Tr0ub4dor"});
    let function = json!({"name": "bash", "arguments": input.to_string()});
    for request in [
        json!({"messages": [{"role": "assistant", "content": [{"type": "tool_use", "name": "bash", "input": input}]}]}),
        json!({"messages": [{"role": "assistant", "tool_calls": [{"function": function}]}]}),
        json!({"input": [{"type": "function_call", "name": "bash", "arguments": input.to_string()}]}),
        json!({"contents": [{"role": "model", "parts": [{"functionCall": {"name": "bash", "args": input}}]}]}),
    ] {
        let (_, table) = mask_request(&request, "Tr0ub4dor", "secret");
        let masked = json!({"command": mask("login Tr0ub4dor", "Tr0ub4dor", "secret").0});
        assert_eq!(
            call(&table, "bash", &masked).as_ref(),
            Some(&input),
            "{request}"
        );
        assert_eq!(call(&table, "fetch", &masked), None, "{request}");
    }
    let result = json!({"messages": [{"role": "user", "content": [{"type": "tool_use", "name": "bash", "input": input}]}]});
    let (masked, table) = mask_request(&result, "Tr0ub4dor", "secret");
    assert_eq!(
        call(
            &table,
            "bash",
            &masked["messages"][0]["content"][0]["input"]
        ),
        None
    );
}

#[test]
fn a_call_with_an_unknown_placeholder_fails_even_if_the_client_has_sent_it() {
    let own = "[EMAIL_0123456789abcdef]";
    let (masked, table) = mask(
        &format!("{EMAIL} {own} EMAIL_20270102120000"),
        EMAIL,
        "email",
    );
    let (placeholder, _) = masked.split_once(' ').unwrap();
    for altered in [
        own,
        "[IBAN_fedcba9876543210]",
        placeholder.trim_matches(['[', ']']),
        &placeholder.to_lowercase(),
        &placeholder.replace('_', r"\_"),
        &format!("{}]", &placeholder[..15]),
    ] {
        assert_eq!(written(&table, altered), None, "{altered}");
        let prose = json!({"text": altered});
        assert_eq!(restore(&table, &prose).unwrap(), prose);
    }
    for harmless in [
        "EMAIL_20270102120000",
        "row[EMAIL_ADDED]",
        "email_20270102120000.sql",
    ] {
        assert_eq!(written(&table, harmless).unwrap(), harmless);
    }
}

#[test]
fn signed_reasoning_keeps_its_placeholders() {
    let (masked, table) = mask(EMAIL, EMAIL, "email");
    for response in [
        json!({"content": [{"type": "thinking", "thinking": masked, "signature": "s"}]}),
        json!({"output": [{"type": "reasoning", "summary": [{"text": masked}]}]}),
        json!({"choices": [{"message": {"reasoning_details": [{"text": masked}]}}]}),
    ] {
        assert_eq!(restore(&table, &response).unwrap(), response);
    }
}

#[test]
fn citations_follow_their_text() {
    let original = format!("Grüße an {EMAIL}: fact");
    let (masked, table) = mask(&original, EMAIL, "email");
    let responses = |text: &str| {
        let end = text.chars().count();
        let span = json!({"start_index": end - 4, "end_index": end});
        let part = json!({"type": "output_text", "annotations": [span], "text": text});
        let grounding = json!({"groundingSupports": [{"segment": {"startIndex": 2, "endIndex": text.len(), "text": text}}]});
        let content = json!({"parts": [{"text": text, "thought": true}, {"text": text}]});
        let gemini = json!({"candidates": [{"content": content, "groundingMetadata": grounding}]});
        let message = json!({"content": text, "annotations": [{"url_citation": span}]});
        let events = vec![
            json!({"type": "response.output_text.delta", "output_index": 1, "delta": text}),
            json!({"type": "response.output_text.annotation.added", "output_index": 1, "annotation": span}),
            json!({"type": "response.content_part.done", "output_index": 1, "part": part}),
        ];
        [
            (json!({"output": [{"content": [part, part]}]}), events),
            (
                json!({"choices": [{"message": message}]}),
                vec![json!({"choices": [{"delta": message}]})],
            ),
            (gemini.clone(), vec![gemini]),
        ]
    };
    for ((document, events), expected) in responses(&masked).into_iter().zip(responses(&original)) {
        assert_eq!(restore(&table, &document).unwrap(), expected.0);
        assert_eq!(restore_events(&table, &events).unwrap(), expected.1);
    }
}

#[test]
fn prose_waits_only_after_a_bracket() {
    let table = ValueTable::default();
    let mut restorer = Restorer::new(Format::Events, vec![&table]);
    for (text, waits) in [("Hello", false), (" [EM", true), ("U] too", false)] {
        let event = format!(
            "data: {}\n\n",
            json!({"choices": [{"delta": {"content": text}}]})
        );
        assert_eq!(
            restorer.push(event.into(), false).unwrap().is_empty(),
            waits
        );
    }
}

#[test]
fn the_changes_of_a_service_become_spans() {
    let original = "Ask Anna Berg and Bo Li about <HTML>.";
    for (changed, kind) in [
        ("Ask <PERSON> and <PERSON> about <HTML>.", "PERSON"),
        ("Ask [PERSON_1] and [PERSON_2] about <HTML>.", "PERSON"),
        ("Ask {NAME} {NAME} and {NAME} about <HTML>.", "NAME"),
        ("Ask ********* and Jo Doe about <HTML>.", "MASKED"),
        ("Ask  and  about <HTML>.", "MASKED"),
    ] {
        assert_eq!(
            difference::spans(original, changed),
            [(4..13, kind), (18..23, kind)],
            "{changed}"
        );
    }
}

proptest! {
    #[test]
    fn what_a_service_removes_is_within_a_span(original in "(a|é|語| |X|<AB>){0,20}", changed in "(a|é|語| |<AB>){0,20}") {
        let mut rest = original.clone();
        for (range, _) in difference::spans(&original, &changed).into_iter().rev() {
            rest.replace_range(range, "");
        }
        prop_assert!(!rest.contains('X'));
    }

    #[test]
    fn any_value_returns_as_it_was(
        before in r#"[a-c "\\\n\[é]{0,8}"#,
        value in r#"X[a-cn"\\\n🙂]{2,8}"#,
        after in r#"[a-c "\\\n\]]{0,8}"#,
        depth in 0..3_usize,
    ) {
        let file = (0..depth).fold(format!("x{before} {value} {after}"), |text, _| json!({"k": text}).to_string());
        let (masked, table) = mask(&file, &crate::body::escaped(value, depth), "secret");
        prop_assert!(!masked.contains('X'));
        prop_assert_eq!(written(&table, &masked), Some(file));
    }
}
