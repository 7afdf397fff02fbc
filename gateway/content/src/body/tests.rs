use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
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
    mask_with(&DETECTOR, body, bytes, is_last)
}

fn mask_with(detector: &Detector, body: &mut Body, bytes: &str, is_last: bool) -> String {
    body.push(bytes.to_owned().into(), is_last).unwrap();
    for text in body.texts() {
        for finding in text.scan(detector) {
            text.mask_range(
                finding.range.clone(),
                &finding.placeholder(&hmac::Key::new(hmac::HMAC_SHA256, b"")),
            );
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
        (
            r#"{"format":{"properties":{"image":{"type":"string"}},"$defs":{"blob":{}}}}"#,
            None,
        ),
        (
            r#"{"tools":[{"input_examples":[{"image":"a.png"}]}]}"#,
            None,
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

/// JSON as it may be written, with more JSON in some of its strings.
fn any_json() -> impl Strategy<Value = String> {
    const STRING: &str =
        r#""([ abx7ä\[{:]|\\["\\/bnt]|\\u00(22|37|5c)|\\ud83d\\ude00|ann@corp\.org){0,6}""#;
    let scalar = r"true|false|null|-?(0|[17]{1,5}|4111111111111111)(\.[17]{1,3})?([eE][+-]?77?)?";
    prop_oneof![scalar, STRING].prop_recursive(5, 24, 3, |inner| {
        let list = prop::collection::vec(inner.clone(), 0..4)
            .prop_map(|items| format!("[{}]", items.join("\n, ")));
        let field = (STRING, inner).prop_map(|(name, value)| format!("{name}:{value}"));
        prop_oneof![
            list.clone(),
            list.prop_map(|json| gateway_protocol::json_text(&json)),
            prop::collection::vec(field, 0..4)
                .prop_map(|fields| format!("{{{}}}", fields.join(","))),
        ]
    })
}

proptest! {
    #[test]
    fn masked_json_stays_json(json in any_json(), lengths in prop::collection::vec(0..8_u8, 0..80)) {
        fuzzing::check_masking(&json, &lengths);
    }

    #[test]
    fn broken_json_is_masked_without_a_panic(json in any_json(), at in 0..60_usize, noise in r#"[\\"\]}u7]|\\ud83d"#, lengths: Vec<u8>) {
        let (before, after) = json.split_at(json.floor_char_boundary(at));
        fuzzing::check_masking(&[before, &noise, after].concat(), &lengths);
    }
}

#[test]
fn only_the_leaves_of_json_are_masked() {
    let patterns = [
        ("id", "777"),
        ("token", r"token=\S+"),
        ("pin", r#"pin":\d+"#),
    ];
    let detector = Detector::new(&[Kind::Email, Kind::Ssn], &patterns).unwrap();
    for (text, expected) in [
        ("[777, -17771.777e3]", r##"["#", "-1#1.#e3"]"##),
        (r#"{"a":"{\"b\":777}"}"#, r##"{"a":"{\"b\":\"#\"}"}"##),
        ("[1]\n[777]", "[1]\n[\"#\"]"),
        (
            r#"{"a":"?token=x","n":1,"b":"a@b.org"}"#,
            r##"{"a":"?#","n":1,"b":"#"}"##,
        ),
        (r#"{"pin":1234}"#, r##"{"#":""}"##),
        ("777", "#"),
        ("[536-22-8741] is 777", "[#] is #"),
        (r#""CORP\joe@b.org""#, r##""CORP\#""##),
    ] {
        let whole = mask_with(
            &detector,
            &mut Body::new(Format::Events),
            &event(DELTAS[0], text),
            true,
        );
        assert_eq!(whole, event(DELTAS[0], expected));

        let mut body = Body::new(Format::Events);
        let stream: String = (0..text.len())
            .map(|at| {
                mask_with(
                    &detector,
                    &mut body,
                    &event(DELTAS[0], &text[at..=at]),
                    at + 1 == text.len(),
                )
            })
            .collect();
        assert_eq!(
            texts_of(Body::new(Format::Events), &stream, |_| true),
            [expected]
        );
    }
}

#[test]
fn the_text_of_a_service_is_repaired_only_if_it_breaks_json() {
    for (original, changed, expected) in [
        (
            r#"{"a":123,"b":"Ann"}"#,
            r#"{"a":<PHONE>,"b":"<PERSON>"}"#,
            r#"{"a":"<PHONE>","b":"<PERSON>"}"#,
        ),
        (
            r#"["{\"a\":-12}"]"#,
            r#"["{\"a\":-**}"]"#,
            r#"["{\"a\":\"-**\"}"]"#,
        ),
        (
            r#"["Hi\nAnn"]"#,
            r#"["Hi\<PERSON>"]"#,
            r#"["Hi\n<PERSON>"]"#,
        ),
        (r#"{"a":"b.org"}"#, r#"{"a":"<URL>}"#, r#"{"a":"<URL>"}"#),
        (r#"{"a":1,"b":2}"#, r#"{"a": 0}"#, r#"{"a": 0}"#),
        ("[12] is Ann", "[<ID>] is X", "[<ID>] is X"),
    ] {
        let mut body = Body::new(Format::Events);
        for at in 0..original.len() {
            let is_last = at + 1 == original.len();
            body.push(event(DELTAS[3], &original[at..=at]).into(), is_last)
                .unwrap();
        }
        body.texts().for_each(|text| text.replace(changed));
        let stream = String::from_utf8(body.release(true).into()).unwrap();
        assert_eq!(
            texts_of(Body::new(Format::Events), &stream, |_| true),
            [expected]
        );
    }
}

fn texts_of(mut body: Body, bytes: &str, is_wanted: impl Fn(&Text) -> bool) -> Vec<String> {
    body.push(bytes.to_owned().into(), true).unwrap();
    body.texts()
        .filter(|text| is_wanted(text))
        .map(|text| text.value.clone())
        .collect()
}

#[test]
fn a_repeated_event_is_masked_in_all_of_its_fields() {
    let template = r#"{"note":"a@b.org","delta":%}"#;
    let stream = event(template, "hi ").repeat(3);
    assert_eq!(
        mask(&mut Body::new(Format::Events), &stream, true),
        stream.replace("a@b.org", "#")
    );
}

#[test]
fn everything_but_listed_settings_is_content() {
    let request = r#"{"tool_choice":"auto","new":"word","input":[{"name":"run","stdout":"a,b"},
        {"name":"Ann Lee","input":{"phone":-12,"tools":[{"name":"saw"}]}}],
        "tools":[{"name":"run","description":"Runs","parameters":{"type":"object","required":["a"]}}]}"#;
    let content = |is_definition| {
        texts_of(Body::new(Format::Document), request, |text| {
            text.is_content && text.is_definition == is_definition
        })
    };
    assert_eq!(content(false), ["word", "a,b", "Ann Lee", "-12", "saw"]);
    assert_eq!(content(true), ["Runs"]);
}

#[test]
fn a_location_names_the_message_and_quotes_nothing() {
    for (document, expected) in [
        (
            r#"{"messages":[{"content":"a"},{"content":[{"text":"b"}]}]}"#,
            Some("messages[1]"),
        ),
        (r#" {"system":"a"}"#, Some("system")),
        ("{\"a\":\"a\"}\n{\"a\":\"b\"}", Some("line 2")),
        (r#"{"a@b.org":"a"}"#, None),
        ("prose", None),
    ] {
        let mut body = Body::new(Format::Document);
        body.push(document.into(), true).unwrap();
        let last = body.texts().last().unwrap().id;
        assert_eq!(body.location_of(last).as_deref(), expected);
    }
}

#[test]
fn only_clean_messages_of_the_same_client_and_guardrail_are_skipped() {
    let messages = Arc::<CleanMessages>::default();
    let body = |guardrail, client| {
        let mut body = Body::new(Format::Document);
        body.skip_clean_messages(CleanHistory {
            messages: messages.clone(),
            guardrail: [guardrail; 32],
            client: [client; 32],
            keeps_texts: false,
        });
        body
    };
    let clean = r#"{"id":"c@d.org","content":"clean"}"#;
    let request = format!(
        r#"{{"input":[{clean},{{"role":"user","content":"a@b.org"}},{{"text":"photo","image_url":"x"}}]}}"#
    );
    for _ in 0..2 {
        let mut body = body(0, 0);
        body.use_index(JsonIndex::new(request.as_bytes()).unwrap());
        assert_eq!(
            mask(&mut body, &request, true),
            request.replace("a@b.org", "#")
        );
        assert!(body.unchecked.contains(&Unchecked::Media));
    }
    assert_eq!(
        texts_of(body(0, 0), &request, |_| true),
        ["a@b.org", "photo"]
    );
    let mut keeping = body(0, 0);
    keeping.history.as_mut().unwrap().keeps_texts = true;
    assert_eq!(texts_of(keeping, &request, Text::is_clean), ["clean"]);
    for other in [body(1, 0), body(0, 1)] {
        assert_eq!(texts_of(other, &request, |_| true).len(), 3);
    }
    // As the arguments of a tool, the same JSON has no exempt `id`.
    for field in ["input", "args"] {
        assert!(!mask(&mut body(0, 0), &format!(r#"{{"{field}":{clean}}}"#), true).contains('@'));
    }
}
