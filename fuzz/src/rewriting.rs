//! Rewritten bodies stay JSON.
//!
//! An input is checked as a request, and its lines as the events of a stream. Its first line also cuts
//! the rest into events and spans; see `private/masked_json.rs`.

use std::sync::LazyLock;

use bytes::Bytes;
use gateway_content::body::{Body, Format, Text, fuzzing};
use gateway_content::detector::{Detector, Kind};
use gateway_content::parameters::{ParameterRules, Stage};
use gateway_content::restore::{Masker, Restorer, ValueSource, ValueTable};
use gateway_protocol::ApiOperation;
use gateway_protocol::json_index::JsonIndex;
use serde_json::value::RawValue;
use serde_json::{Value, json};

const OPERATIONS: [ApiOperation; 4] = [
    ApiOperation::ChatCompletions,
    ApiOperation::Responses,
    ApiOperation::Messages,
    ApiOperation::GenerateContent,
];

static DETECTOR: LazyLock<Detector> = LazyLock::new(|| {
    let patterns = [("part", "77|ru|b"), ("greedy", r"x\S{0,9}")];
    Detector::new(&Kind::ALL, &patterns).expect("the patterns are valid")
});

static RULES: LazyLock<ParameterRules> = LazyLock::new(|| {
    let object = |value: Value| value.as_object().cloned().expect("it is an object");
    let defaults = object(json!({"stop": "\"", "reasoning_effort": "low"}));
    let overrides = object(json!({"top_p": 1, "metadata": {"team": "a"}}));
    let ceilings = object(json!({"max_tokens": 2000, "temperature": 0.5}));
    ParameterRules::new(&defaults, &overrides, &["seed".to_owned()])
        .and_then(|rules| rules.with_ceilings(&ceilings))
        .expect("the rules are valid")
});

pub fn check(bytes: &[u8]) {
    let input = String::from_utf8_lossy(bytes);
    if is_object(input.as_bytes()) {
        check_request(&input);
    } else if let Some((lengths, text)) = input.split_once('\n') {
        fuzzing::check_masking(text, lengths.as_bytes());
        check_stream(text);
    }
}

fn check_request(request: &str) {
    let read = || {
        let mut body = Body::new(Format::Document);
        let bytes = Bytes::copy_from_slice(request.as_bytes());
        body.push(bytes, true).expect("it is small");
        body
    };
    assert_eq!(read().release(true), request);

    let mut body = read();
    body.texts().for_each(mask);
    let masked = body.release(true);
    assert_object(&masked);

    let bytes = Bytes::copy_from_slice(request.as_bytes());
    let mut body = Body::new(Format::Document);
    body.use_index(JsonIndex::new(&bytes).expect("it is JSON"));
    body.push(bytes, true).expect("it is small");
    body.texts().for_each(mask);
    assert_eq!(body.release(true), masked, "with an index");

    let mut body = read();
    for text in body.texts() {
        let changed = text.value.replace(['7', ','], "<X>");
        text.replace(&changed);
    }
    assert_object(&body.release(true));

    check_restoring(read());
    for operation in OPERATIONS {
        if let Ok(changed) = RULES.apply(Stage::All, operation, request, Some(8_000)) {
            assert_object(changed.body.as_bytes());
        }
    }
}

/// Masks a request, and restores it as if the provider had repeated it.
fn check_restoring(mut body: Body) {
    let mut masker = Masker::new(b"key");
    for text in body.texts() {
        for finding in text.scan(&DETECTOR) {
            masker.add_finding(text, finding.range, &finding.kind);
        }
    }
    let table = masker.mask_request(&mut body).expect("it is small");
    let masked = body.release(true);
    assert_object(&masked);
    let mut restorer = Restorer::new(Format::Document, vec![Trusting(table)]);
    if let Ok(restored) = restorer.push(masked, true) {
        assert_object(&restored);
    }
}

/// A stream keeps its events, and each stays JSON, however its bytes arrive.
fn check_stream(text: &str) {
    let events: Vec<String> = text
        .split(['\n', '\r'])
        .filter_map(|line| line.strip_prefix("data: "))
        .filter(|data| is_object(data.as_bytes()))
        .map(|data| format!("data: {data}\n\n"))
        .collect();
    let stream = events.concat();
    for size in [7, usize::MAX] {
        let mut body = Body::new(Format::Events);
        let mut released = Vec::new();
        for piece in stream.as_bytes().chunks(size).chain([&[][..]]) {
            let is_last = piece.is_empty();
            body.push(Bytes::copy_from_slice(piece), is_last)
                .expect("it is small");
            body.texts().for_each(mask);
            released.extend(body.release(is_last));
        }
        let released = String::from_utf8(released).expect("the stream stays text");
        assert_eq!(released.matches("\n\n").count(), events.len());
        for event in released.split_terminator("\n\n") {
            assert_object(
                event
                    .strip_prefix("data: ")
                    .expect("it is an event")
                    .as_bytes(),
            );
        }
    }
}

fn mask(text: &mut Text) {
    for finding in text.scan(&DETECTOR) {
        text.mask_range(finding.range, "<\"\\\n>");
    }
}

fn is_object(bytes: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(bytes).is_ok_and(|json| json.get().starts_with('{'))
}

#[track_caller]
fn assert_object(bytes: &[u8]) {
    assert!(is_object(bytes), "{}", String::from_utf8_lossy(bytes));
}

struct Trusting(ValueTable);

impl ValueSource for Trusting {
    fn table(&self) -> &ValueTable {
        &self.0
    }

    fn trusts(&self, _: &str) -> bool {
        true
    }
}
