//! Masked JSON stays JSON, also within strings, whatever is masked and however a stream splits it.
//! The property tests of `gateway-content` run the same checks.

use std::sync::LazyLock;

use gateway_protocol::json_text;
use serde_json::Value;

use super::{Body, Format};
use crate::detector::{Detector, Kind};

/// An external service may return any text.
const PLACEHOLDER: &str = "<\"\\\n>";

/// The patterns begin and end within numbers, literals and escapes, and run across leaves.
static DETECTOR: LazyLock<Detector> = LazyLock::new(|| {
    let patterns = [
        ("part", "77|ru|b"),
        ("greedy", r"x\S{0,9}"),
        ("pair", r#"":\d"#),
    ];
    Detector::new(&Kind::ALL, &patterns).expect("the patterns are valid")
});

/// `lengths` cuts the text into the events of a stream, and into spans of which every other is masked.
pub fn check_masking(text: &str, lengths: &[u8]) {
    let mut cuts = vec![0];
    for length in lengths {
        cuts.push(text.ceil_char_boundary(cuts[cuts.len() - 1] + usize::from(length % 16)));
    }
    cuts.push(text.len());
    assert_stays_json(text, &mask_stream(text, &[0, text.len()]));
    assert_stays_json(text, &mask_stream(text, &cuts));
    assert_stays_json(text, &mask_spans(text, &cuts[1..]));
    let replaced = replace_spans(text, &cuts[1..]);
    if serde_json::from_str::<Value>(text).is_ok_and(|json| json.is_array() || json.is_object()) {
        let mut documents =
            serde_json::Deserializer::from_str(&replaced).into_iter::<serde::de::IgnoredAny>();
        assert!(
            documents.all(|document| document.is_ok()),
            "{text} became {replaced}"
        );
    }
}

/// Changes the text as a service does that knows nothing of JSON.
fn replace_spans(text: &str, cuts: &[usize]) -> String {
    let mut changed = text.to_owned();
    for [start, end] in cuts.as_chunks().0.iter().rev() {
        changed.replace_range(*start..*end, if start % 4 == 0 { "**" } else { "<PERSON>" });
    }
    let mut body = Body::new(Format::Document);
    body.push(document(text).into(), true).expect("it is small");
    body.texts().for_each(|text| text.replace(&changed));
    content(&body.release(true))
}

fn mask_stream(text: &str, cuts: &[usize]) -> String {
    let mut body = Body::new(Format::Events);
    let mut released = Vec::new();
    let events = cuts
        .windows(2)
        .map(|cut| format!("data: {}\n\n", document(&text[cut[0]..cut[1]])));
    for event in events.chain([String::new()]) {
        let is_last = event.is_empty();
        body.push(event.into(), is_last).expect("it is small");
        for text in body.texts() {
            for finding in text.scan(&DETECTOR) {
                text.mask_range(finding.range, PLACEHOLDER);
            }
        }
        released.extend(body.release(is_last));
    }
    let lines = released.split(|byte| *byte == b'\n');
    lines
        .filter_map(|line| line.strip_prefix(b"data: "))
        .map(content)
        .collect()
}

fn mask_spans(text: &str, cuts: &[usize]) -> String {
    let mut body = Body::new(Format::Document);
    body.push(document(text).into(), true).expect("it is small");
    for text in body.texts() {
        for [start, end] in cuts.as_chunks().0 {
            text.mask_range(*start..*end, PLACEHOLDER);
        }
    }
    content(&body.release(true))
}

fn document(content: &str) -> String {
    format!(r#"{{"content":{}}}"#, json_text(content))
}

fn content(document: &[u8]) -> String {
    let document: Value = serde_json::from_slice(document).expect("the body is JSON");
    document["content"]
        .as_str()
        .expect("it is a string")
        .to_owned()
}

fn assert_stays_json(original: &str, masked: &str) {
    if let Ok(before @ (Value::Array(_) | Value::Object(_) | Value::String(_))) =
        serde_json::from_str(original)
    {
        let after = serde_json::from_str(masked)
            .unwrap_or_else(|error| panic!("{original} became {masked}: {error}"));
        assert_same_shape(&before, &after);
    }
}

fn assert_same_shape(before: &Value, after: &Value) {
    match (before, after) {
        (Value::String(before), Value::String(after)) => assert_stays_json(before, after),
        (Value::Array(before), Value::Array(after)) => {
            assert_eq!(before.len(), after.len());
            for (before, after) in before.iter().zip(after) {
                assert_same_shape(before, after);
            }
        }
        // Masked names may coincide, so fields cannot be paired. Lists cover the nested cases.
        (Value::Object(_), Value::Object(_))
        | (Value::Number(_) | Value::Bool(_) | Value::Null, Value::String(_)) => {}
        _ => assert_eq!(before, after),
    }
}
