//! Messages, media and cache points.

use super::*;
use crate::conversation::{Media, MediaKind, MediaSource};

/// The messages of a conversation in which the model has a tool.
fn messages(conversation: Vec<Message>, model: &str) -> Value {
    let request = Request {
        messages: conversation,
        tools: vec![function("now", r#"{"type":"object","properties":{}}"#)],
        ..Request::default()
    };
    write(&request, model).0["messages"].take()
}

fn media(kind: MediaKind, media_type: &str, name: Option<&str>) -> Part {
    let source = MediaSource::Inline {
        media_type: media_type.to_owned(),
        data: "AAEC".to_owned(),
    };
    Content::Media(Media {
        kind,
        source,
        name: name.map(str::to_owned),
        detail: None,
    })
    .into()
}

fn at(kind: MediaKind, source: MediaSource) -> Part {
    Content::Media(Media {
        kind,
        source,
        name: None,
        detail: None,
    })
    .into()
}

#[test]
fn roles_alternate_and_begin_with_the_user() {
    let conversation = vec![
        model("Hi!"),
        message(Role::System, vec![text("Be brief.")]),
        user("One"),
        message(Role::User, vec![text(" \n"), text("Two")]),
        message(Role::Assistant, vec![text("")]),
        user("Three"),
        model("It is "),
    ];
    let expected = json!([
        {"role": "user", "content": [{"text": "."}]},
        {"role": "assistant", "content": [{"text": "Hi!"}]},
        {"role": "user", "content": [{"text": "<system-reminder>\nBe brief.\n</system-reminder>"},
            {"text": "One"}, {"text": "Two"}, {"text": "Three"}]},
        {"role": "assistant", "content": [{"text": "It is"}]},
    ]);
    assert_eq!(messages(conversation.clone(), HAIKU), expected);
    // Other models do not continue a message.
    let written = messages(conversation, SONNET);
    assert_eq!(written[3]["content"], json!([{"text": "It is "}]));
    assert_eq!(
        written[4],
        json!({"role": "user", "content": [{"text": "Continue."}]})
    );
    let only_system = vec![message(Role::System, vec![text("Write a poem.")])];
    let expected = json!([{"role": "user", "content": [{"text": "."}]}]);
    assert_eq!(messages(only_system, NOVA), expected);
}

#[test]
fn every_call_has_its_result_in_the_next_message() {
    let conversation = vec![
        user("When?"),
        message(
            Role::Assistant,
            vec![
                reasoning("hm", SignatureOrigin::Converse),
                reasoning("foreign", SignatureOrigin::Thinking),
                call("a", "now", ""),
                call("b|ü", "now", r#"{"zone": "CET"}"#),
                call("c", "old.tool", "[1]"),
            ],
        ),
        user("Be quick"),
        message(
            Role::User,
            vec![
                result("b|ü", vec![text("noon")]),
                result("a", vec![]),
                result("z", vec![text("lost")]),
            ],
        ),
        model("Noon."),
    ];
    let written = messages(conversation, HAIKU);
    let id = written[1]["content"][2]["toolUse"]["toolUseId"].clone();
    assert_eq!(id.as_str().map(str::len), Some(16));
    let signed = json!({"reasoningText": {"text": "hm", "signature": "RXFvQg=="}});
    let expected = json!([
        {"role": "user", "content": [{"text": "When?"}]},
        {"role": "assistant", "content": [
            {"reasoningContent": signed},
            {"toolUse": {"toolUseId": "a", "name": "now", "input": {}}},
            {"toolUse": {"toolUseId": id, "name": "now", "input": {"zone": "CET"}}},
            {"toolUse": {"toolUseId": "c", "name": "old_tool", "input": {"input": "[1]"}}},
        ]},
        {"role": "user", "content": [
            {"toolResult": {"toolUseId": id, "content": [{"text": "noon"}]}},
            {"toolResult": {"toolUseId": "a", "content": [{"text": "(no output)"}]}},
            {"toolResult": {"toolUseId": "c", "content": [{"text": "(no result)"}],
                "status": "error"}},
            {"text": "Be quick"},
            {"text": "[Result of a tool]"},
            {"text": "lost"},
        ]},
        {"role": "assistant", "content": [{"text": "Noon."}]},
    ]);
    assert_eq!(written, expected);
    let unanswered = vec![
        user("When?"),
        message(Role::Assistant, vec![call("a", "now", "{}")]),
    ];
    let written = messages(unanswered, HAIKU);
    assert_eq!(written[2]["content"][0]["toolResult"]["toolUseId"], "a");
}

#[test]
fn models_have_their_own_rules_for_results() {
    let picture = media(MediaKind::Image, "image/png", None);
    let conversation = |beside: Part| {
        vec![
            user("When?"),
            message(Role::Assistant, vec![call("call_1", "now", "{}")]),
            message(
                Role::User,
                vec![
                    result("call_1", vec![text("noon"), picture.clone()]),
                    beside,
                ],
            ),
        ]
    };
    let image = json!({"image": {"format": "png", "source": {"bytes": "AAEC"}}});
    let beside = json!({"text": "So?"});
    // Ids of Mistral's calls have nine letters and digits, and results no images.
    let written = messages(conversation(text("So?")), MISTRAL);
    let id = &written[1]["content"][0]["toolUse"]["toolUseId"];
    assert_eq!(id.as_str().map(str::len), Some(9));
    let noon = json!({"toolResult": {"toolUseId": id, "content": [{"text": "noon"}]}});
    assert_eq!(written[2]["content"], json!([noon, image, beside]));
    // Llama takes nothing beside results.
    let written = messages(conversation(text("So?")), LLAMA);
    let inside = json!([{"text": "noon"}, image]);
    let expected = json!([{"toolResult": {"toolUseId": "call_1", "content": inside}}]);
    assert_eq!(written[2]["content"], expected);
    assert_eq!(
        written[3],
        json!({"role": "assistant", "content": [{"text": "."}]})
    );
    assert_eq!(written[4], json!({"role": "user", "content": [beside]}));
    // Claude takes text, but no documents.
    let written = messages(conversation(text("So?")), HAIKU);
    assert_eq!(written[2]["content"][1], beside);
    let document = media(MediaKind::Document, "application/pdf", Some("a.pdf"));
    let written = messages(conversation(document), HAIKU);
    assert_eq!(written[4]["content"][0]["document"]["name"], "a pdf");
    assert_eq!(written[4]["content"][1]["text"], "See the document.");
}

#[test]
fn media_are_written_with_their_format() {
    let parts = vec![
        media(MediaKind::Image, "image/jpeg", Some("me.jpg")),
        media(MediaKind::Document, "application/pdf", Some("Q3: plan.pdf")),
        media(MediaKind::Video, "video/mp4", None),
        media(MediaKind::Audio, "audio/mpeg", None),
        media(MediaKind::Document, "text/csv", None),
        at(MediaKind::Document, MediaSource::Text("a,b".to_owned())),
    ];
    let bytes = json!({"bytes": "AAEC"});
    let expected = json!([
        {"image": {"format": "jpeg", "source": bytes}},
        {"document": {"format": "pdf", "name": "Q3 plan pdf", "source": bytes}},
        {"video": {"format": "mp4", "source": bytes}},
        {"audio": {"format": "mp3", "source": bytes}},
        {"document": {"format": "csv", "name": "Document", "source": bytes}},
        {"text": "a,b"},
    ]);
    let written = messages(vec![message(Role::User, parts)], NOVA);
    assert_eq!(written[0]["content"], expected);
}

#[test]
fn media_that_cannot_be_carried_are_refused() {
    let url = MediaSource::Url("https://example.com/a.png".to_owned());
    let bucket = MediaSource::Url("s3://bucket/a.png".to_owned());
    let file = MediaSource::File("file-1".to_owned());
    for (role, part, model, reason) in [
        (
            Role::User,
            at(MediaKind::Image, url),
            HAIKU,
            "it does not fetch addresses: send the data itself",
        ),
        (
            Role::User,
            at(MediaKind::Image, bucket),
            HAIKU,
            "it does not fetch addresses: send the data itself",
        ),
        (
            Role::User,
            at(MediaKind::Document, file),
            HAIKU,
            "it has no stored files: send the data itself",
        ),
        (
            Role::User,
            media(MediaKind::Image, "image/tiff", None),
            NOVA,
            "it does not read this format",
        ),
        (
            Role::User,
            media(MediaKind::Audio, "audio/wav", None),
            HAIKU,
            "it does not read such media",
        ),
        (
            Role::Assistant,
            media(MediaKind::Image, "image/png", None),
            HAIKU,
            "messages of the model can only have text",
        ),
        (
            Role::System,
            media(MediaKind::Image, "image/png", None),
            HAIKU,
            "instructions can only be text",
        ),
    ] {
        let request = Request {
            messages: vec![message(role, vec![part])],
            ..Request::default()
        };
        let expected = format!("'messages[].content' is not supported by this model: {reason}");
        assert_eq!(refusal(&request, model), expected);
    }
}

#[test]
fn cache_points_follow_what_is_cached() {
    let plain = media(MediaKind::Document, "text/plain", None);
    let request = Request {
        messages: vec![
            message(
                Role::System,
                vec![cached(text("Be brief."), CacheLifetime::Short)],
            ),
            message(
                Role::User,
                vec![
                    cached(text("Read this"), CacheLifetime::Hour),
                    cached(plain.clone(), CacheLifetime::Short),
                ],
            ),
            message(Role::Assistant, vec![call("a", "now", "{}")]),
            message(
                Role::User,
                vec![
                    text("So?"),
                    cached(result("a", vec![text("noon")]), CacheLifetime::Short),
                ],
            ),
        ],
        tools: vec![Tool {
            cache: Some(CacheLifetime::Hour),
            ..function("now", "{}")
        }],
        ..Request::default()
    };
    let point = json!({"cachePoint": {"type": "default"}});
    let long = json!({"cachePoint": {"type": "default", "ttl": "1h"}});
    let (written, notes) = write(&request, HAIKU);
    assert_eq!(written["system"][1], point);
    assert_eq!(written["toolConfig"]["tools"][1], long);
    // Not after a document that is no PDF.
    assert_eq!(written["messages"][0]["content"][1], long);
    assert_eq!(
        written["messages"][0]["content"].as_array().unwrap().len(),
        3
    );
    assert_eq!(written["messages"][2]["content"][1], point);
    assert_eq!(notes, None);
    // Nova takes them in the system prompt only, most models nowhere.
    for (model, points) in [(NOVA, 1), (LLAMA, 0), (PROFILE, 4)] {
        let (written, notes) = write(&request, model);
        assert_eq!(
            written.to_string().matches("cachePoint").count(),
            points,
            "{model}"
        );
        assert_eq!(notes.is_some(), points < 4, "{model}");
    }
}

#[test]
fn a_message_of_only_documents_gets_no_cache_point() {
    let pdf = media(MediaKind::Document, "application/pdf", Some("a.pdf"));
    let pdf = cached(pdf, CacheLifetime::Short);
    for (parts, points) in [(vec![pdf.clone()], 0), (vec![text("Read"), pdf], 1)] {
        let request = Request {
            messages: vec![message(Role::User, parts)],
            ..Request::default()
        };
        let (written, _) = write(&request, HAIKU);
        assert_eq!(written.to_string().matches("cachePoint").count(), points);
    }
}

#[test]
fn reasoning_returns_to_models_that_can_read_it() {
    let signed = reasoning("hm", SignatureOrigin::Converse);
    let encrypted = reasoning("", SignatureOrigin::RedactedConverse);
    let turn = vec![signed, encrypted, text("Noon.")];
    for (model, blocks) in [(HAIKU, 3), (PROFILE, 3), (GPT, 2), (NOVA, 1)] {
        let conversation = vec![user("When?"), message(Role::Assistant, turn.clone())];
        let written = messages(conversation, model);
        assert_eq!(
            written[1]["content"].as_array().unwrap().len(),
            blocks,
            "{model}"
        );
    }
}
