//! Other spellings of a request, which a provider understands in the same way, pass no check.

use super::*;

#[test]
fn a_conversation_whose_id_cannot_be_read_is_refused() {
    let read = |value: &str| {
        let body = format!(r#"{{"model":"m","conversation":{value}}}"#);
        let facts = read_facts(body.as_bytes(), ApiOperation::Responses, DEPTH);
        facts.map(|facts| facts.stored.conversation).ok()
    };
    for value in [r#""c""#, r#"{"id":"c"}"#, r#"{"x":"\ud800","id":"c"}"#] {
        assert_eq!(read(value), Some(Some("c".into())), "{value}");
    }
    for value in [r#"{"id":"a","id":"c"}"#, r#"{"\ud800":1,"id":"c"}"#, "{}"] {
        assert_eq!(read(value), None, "{value}");
    }
    assert_eq!(read("null"), Some(None));
}

fn facts(endpoint: ApiOperation, fields: &str) -> RequestFacts {
    let body = format!(r#"{{"model":"m",{fields}}}"#);
    let read = read_facts(body.as_bytes(), endpoint, DEPTH);
    read.expect("a good body")
}

#[test]
fn all_that_may_be_spoken_is_counted() {
    for (input, characters) in [
        (r#""abc""#, 3),
        (r#""abc\ud800""#, 4),
        (r#"["abc"]"#, 7),
        (r#""""#, 0),
    ] {
        let read = facts(ApiOperation::Speech, &format!(r#""input":{input}"#));
        assert_eq!(read.units.characters, characters, "{input}");
    }
}

#[test]
fn sound_is_asked_for_with_escapes() {
    let read = facts(
        ApiOperation::ChatCompletions,
        r#""modalities":["text","\u0061udio"]"#,
    );
    assert_eq!(read.answer, OutputModality::Audio);
}

#[test]
fn a_thread_is_found_in_any_spelling() {
    for (fields, continues) in [
        (r#""system":"previous_message_id""#, false),
        (r#""thread":{"type":"create"}"#, false),
        (r#""thr\u0065ad":{"previous\u005fmessage_id":"m"}"#, true),
        (
            r#""x":1,"x":1,"thread":{"x":1,"x":1,"previous_message_id":"m"}"#,
            true,
        ),
    ] {
        let read = facts(ApiOperation::Messages, fields);
        assert_eq!(read.stored.continues_thread, continues, "{fields}");
    }
}

#[test]
fn tools_that_messages_add_name_models() {
    let long = "x".repeat(300);
    for (fields, expected) in [
        (
            r#""input":["\ud800",{"type":"additional_tools","tools":[{"model":"a"}]}]"#,
            "a",
        ),
        (
            r#""messages":[{"content":[{"text":"\ud800"},{"tool":{"definition":{"model":"a"}}}]}]"#,
            "a",
        ),
        (
            r#""messages":[{"model":"a","content":[{"type":"tool_use","input":{"tool":{"model":"a"}}}]}]"#,
            "",
        ),
        (
            r#""messages":[{"content":[{"tool_changes":[{"tool":{"definition":{"model":"a"}}}]}]}]"#,
            "a",
        ),
        (&format!(r#""models":["{long}"]"#), &long[..256]),
    ] {
        let read = facts(ApiOperation::Messages, fields);
        assert_eq!(read.named_models.join(","), expected, "{fields}");
    }
}

#[test]
fn only_the_beginning_of_a_long_id_is_kept() {
    let long = "x".repeat(5_000);
    let read = facts(
        ApiOperation::Responses,
        &format!(r#""conversation":"{long}","x":{{"file_id":"{long}"}}"#),
    );
    assert_eq!(read.stored.files.concat(), long[..4_096]);
    assert_eq!(read.stored.conversation.as_deref(), Some(&long[..4_096]));
}

#[test]
fn an_image_tool_without_a_model_runs_its_default() {
    let default = DEFAULT_IMAGE_MODEL;
    for (fields, expected) in [
        (r#""tools":[{"type":"image_generation"}]"#, default),
        (r#""tools":[{"type":"image\u005fgeneration"}]"#, default),
        (
            r#""tools":[{"type":"image_generation","model":null}]"#,
            default,
        ),
        (r#""tools":[{"model":"a","type":"image_generation"}]"#, "a"),
        (
            r#""tools":[{"model":"a"},{"type":"image_generation","x":{"model":"b"}}]"#,
            default,
        ),
        (
            r#""tools":[{"type":"image_generation","model":"a","svg":{"model":"b"}}]"#,
            "a",
        ),
        (
            r#""input":[{"tools":[{"type":"image_generation"}]}]"#,
            default,
        ),
        (r#""tool_choice":{"type":"image_generation"}"#, ""),
        (r#""input":[{"type":"image_generation_call"}]"#, ""),
    ] {
        let read = facts(ApiOperation::Responses, fields);
        let models = read.named_terms.image_models.join(",");
        assert_eq!(models, expected, "{fields}");
    }
}

#[test]
fn the_author_of_svg_is_an_additional_model() {
    let read = facts(ApiOperation::ImageGenerations, r#""svg":{"model":"a"}"#);
    assert_eq!(read.named_models.concat(), "a");

    let form = Separator::read(&http::HeaderMap::from_iter([(
        http::header::CONTENT_TYPE,
        http::HeaderValue::from_static("multipart/form-data; boundary=b"),
    )]))
    .unwrap();
    let model = "--b\r\ncontent-disposition: form-data; name=\"model\"\r\n\r\nm\r\n--b--\r\n";
    for (field, value, expected) in [
        ("svg[model]", "a", Some("a")),
        ("svg", r#"{"model":"a"}"#, Some("a")),
        ("svg", "{}", Some("")),
        ("svg", "", Some("")),
        ("svg", r#"{"model":"a","model":"b"}"#, None),
    ] {
        let body = form.with_first_field(model.as_bytes(), field, value);
        let read = units::form_facts(&body, &form, ApiOperation::ImageEdits).ok();
        let models = read.map(|read| read.named_models.concat());
        assert_eq!(models.as_deref(), expected, "{field}={value}");
    }
}
