use std::sync::LazyLock;

use regex::Regex;
use ring::hmac;

use super::*;
use crate::detector::{Detector, Kind};

static DETECTOR: LazyLock<Detector> = LazyLock::new(|| Detector::new(&Kind::ALL, &[]).unwrap());
static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\[[A-Z]+_[0-9a-f]{8}]").unwrap());

/// The deltas of all protocols. `%` stands for the text.
const DELTAS: [&str; 10] = [
    r#"{"choices":[{"index":0,"delta":{"content":%}}]}"#,
    r#"{"choices":[{"delta":{"reasoning_content":%},"index":1}]}"#,
    r#"{"choices":[{"delta":{"reasoning":%,"reasoning_content":%}}]}"#,
    r#"{"choices":[{"delta":{"tool_calls":[{"index":2,"function":{"arguments":%}}]}}]}"#,
    r#"{"choices":[{"text":%}]}"#,
    r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":%}}"#,
    r#"{"type":"content_block_delta","index":1,"delta":{"type":"input_json_delta","partial_json":%}}"#,
    r#"{"type":"response.output_text.delta","output_index":1,"content_index":0,"delta":%,"logprobs":[]}"#,
    r#"{"type":"response.function_call_arguments.delta","output_index":0,"delta":%}"#,
    r#"{"candidates":[{"content":{"parts":[{"text":%}]}}]}"#,
];

/// Returns what is released, with `#` for each placeholder.
fn mask(body: &mut Body, bytes: &str, is_last: bool) -> String {
    body.push(bytes.to_owned().into(), is_last).unwrap();
    for text in body.texts() {
        for finding in text.scan(&DETECTOR) {
            text.mask(&finding, &hmac::Key::new(hmac::HMAC_SHA256, b""));
        }
    }
    PLACEHOLDER
        .replace_all(std::str::from_utf8(&body.release(false)).unwrap(), "#")
        .into_owned()
}

fn event(template: &str, text: &str) -> String {
    format!(
        "data: {}\n\n",
        template.replace('%', &gateway_protocol::json_text(text))
    )
}

#[test]
fn a_value_is_masked_wherever_a_stream_splits_it() {
    let value = r"ann\u0040example.com";
    for template in DELTAS {
        for at in 1..value.len() {
            let mut body = Body::new(Format::Events);
            let first = mask(
                &mut body,
                &event(template, &format!("{{\"to\":\"{}", &value[..at])),
                false,
            );
            let rest = mask(
                &mut body,
                &event(template, &format!("{}\"}}", &value[at..])),
                true,
            );
            assert_eq!(
                first + &rest,
                event(template, "{\"to\":\"#") + &event(template, "\"}")
            );
        }
    }
}

#[test]
fn interleaved_choices_and_calls_are_separate_texts() {
    for one in [DELTAS[1], DELTAS[3], DELTAS[7]] {
        let other = &one.replace(['1', '2'], "7");
        let stream = |texts: [&str; 3]| {
            event(one, texts[0]) + &event(other, texts[1]) + &event(one, texts[2])
        };
        assert_eq!(
            mask(
                &mut Body::new(Format::Events),
                &stream(["\"ann@exa", "! ", "mple.com"]),
                true
            ),
            stream(["\"#", "! ", ""])
        );
    }
}

#[test]
fn an_event_waits_only_for_the_next_one() {
    let stop = "data: {\"type\":\"content_block_stop\",\"index\":0}\n\n".to_owned();
    for (template, end) in [(DELTAS[5], stop), (DELTAS[0], event(DELTAS[3], "{"))] {
        let mut body = Body::new(Format::Events);
        assert_eq!(mask(&mut body, &event(template, "Hello"), false), "");
        assert_eq!(
            mask(&mut body, &event(template, " world"), false),
            event(template, "Hello")
        );
        assert_eq!(
            mask(&mut body, &end, false),
            event(template, " world") + &end
        );
    }
}

#[test]
fn a_clean_stream_is_unchanged_and_unusual_framing_hides_nothing() {
    let clean = format!(
        ": hi\r\n\r\nid: 1\r\n{}data: [DONE]",
        event(DELTAS[0], "a b")
    );
    let lines = "data: {\"text\":\ndata: \"ann@example.com\"}\n\n";
    for (stream, expected) in [(&*clean, &*clean), (lines, "data: {\"text\": \"#\"}\n\n")] {
        let mut body = Body::new(Format::Events);
        let released: String = (0..stream.len())
            .map(|at| mask(&mut body, &stream[at..=at], at + 1 == stream.len()))
            .collect();
        assert_eq!(released, expected);
    }
}

#[test]
fn documents_change_only_in_their_values() {
    for (document, expected) in [
        (
            r#"{ "new" : ["a\u0040b.org"], "n": 1.0, "x": "\u00e4" }"#,
            r##"{ "new" : ["#"], "n": 1.0, "x": "\u00e4" }"##,
        ),
        (
            r#"{"text":"a@b.org \ud83d","text":"c@d.org"}"#,
            "{\"text\":\"# \u{fffd}\",\"text\":\"#\"}",
        ),
        (
            r#"{"input":{"id":"a@b.org","c@d.org":4111111111111111}}"#,
            r##"{"input":{"id":"#","#":"#"}}"##,
        ),
        (
            r#"{"args":{"password":"aB3dE6gH9jK2mN5pQ8sT1v"}}"#,
            r##"{"args":{"password":"#"}}"##,
        ),
        (
            r#"{"arguments":"{\"a\":\"\\\" a@b.org\",\"n\":4111111111111111}"}"#,
            r##"{"arguments":"{\"a\":\"\\\" #\",\"n\":\"#\"}"}"##,
        ),
        (
            "\u{feff}{\"a\":\"a@b.org\"}\r\n\r\n{\"a\":\"a@b.org\"}\n",
            "\u{feff}{\"a\":\"#\"}\r\n\r\n{\"a\":\"#\"}\n",
        ),
        ("write \"a@b.org\"\n", "write \"#\"\n"),
    ] {
        assert_eq!(
            mask(&mut Body::new(Format::Document), document, true),
            expected
        );
    }
    let signed = r#"{"type":"thinking","thinking":"a@b.org","signature":"sk-0123456789abcdefgh"}"#;
    assert_eq!(mask(&mut Body::new(Format::Document), signed, true), signed);
    let deep = format!(
        "{{\"a\":{}\"a@b.org\"{}}}",
        "[".repeat(5_000),
        "]".repeat(5_000)
    );
    assert!(!mask(&mut Body::new(Format::Document), &deep, true).contains('@'));
}

#[test]
fn what_is_no_text_is_reported() {
    for (document, expected) in [
        (
            r#"{"content":[{"image_url":{"url":"data:image/png;base64,AA"}}]}"#,
            Some(Unchecked::Media),
        ),
        (
            r#"{"content":[{"source":{"type":"base64","data":"AA"}}]}"#,
            Some(Unchecked::Media),
        ),
        (
            r#"{"functionResponse":{"parts":[{"inlineData":{}}]}}"#,
            Some(Unchecked::Media),
        ),
        (
            r#"{"content":[{"type":"image","data":"AA"}]}"#,
            Some(Unchecked::Media),
        ),
        ("%PDF-1.7", Some(Unchecked::Media)),
        (r#"{"input":[[1,2]]}"#, Some(Unchecked::Tokens)),
        (
            r#"{"logprobs":{"content":[{"token":"a"}]}}"#,
            Some(Unchecked::Tokens),
        ),
        (
            r#"{"input":{"image":"a.png","input":1},"input_schema":{"properties":{"image":{}}}}"#,
            None,
        ),
        (
            r#"{"source":{"type":"text","data":"a"},"audio":null,"logprobs":null}"#,
            None,
        ),
    ] {
        let mut body = Body::new(Format::Document);
        mask(&mut body, document, true);
        assert_eq!(body.unchecked.pop_first(), expected, "{document}");
    }
    let many = format!("{{\"a\":[{}0]}}", "\"a\",".repeat(80_000));
    assert!(Body::new(Format::Document).push(many.into(), true).is_err());
}
