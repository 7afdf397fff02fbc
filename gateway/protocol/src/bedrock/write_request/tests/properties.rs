//! What Converse requires of any conversation.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::conversation::{Media, MediaKind, MediaSource};

fn part() -> impl Strategy<Value = Part> {
    let id = prop::sample::select(vec!["a", "b", "c"]);
    prop_oneof![
        prop::sample::select(vec!["", " \n", "Hello", "x "]).prop_map(text),
        id.clone().prop_map(|id| call(id, "now", "")),
        id.prop_map(|id| result(id, vec![text("noon")])),
        Just(reasoning("hm", SignatureOrigin::Converse)),
        Just(cached(text("long"), CacheLifetime::Short)),
        Just(
            Content::Media(Media {
                kind: MediaKind::Document,
                source: MediaSource::Inline {
                    media_type: "text/csv".to_owned(),
                    data: "AAEC".to_owned(),
                },
                name: None,
                detail: None,
            })
            .into()
        ),
    ]
}

fn conversation() -> impl Strategy<Value = Vec<Message>> {
    let role = prop::sample::select(vec![Role::System, Role::User, Role::Assistant]);
    let message = (role, prop::collection::vec(part(), 0..4)).prop_map(|(role, mut parts)| {
        // Callers put each kind of content in messages of its role.
        parts.retain(|part| match &part.content {
            Content::Text(_) => true,
            Content::ToolCall(_) | Content::Reasoning(_) => role == Role::Assistant,
            _ => role == Role::User,
        });
        message(role, parts)
    });
    prop::collection::vec(message, 0..8)
}

/// The ids of all blocks of one kind in a message.
fn ids(message: &Value, kind: &str) -> BTreeSet<String> {
    let blocks = message["content"].as_array().unwrap().iter();
    let ids = blocks.filter_map(|block| block[kind]["toolUseId"].as_str());
    ids.map(str::to_owned).collect()
}

proptest! {
    #[test]
    fn every_conversation_is_valid(messages in conversation(), has_tools: bool) {
        for model in [HAIKU, SONNET, NOVA, LLAMA, MISTRAL, PROFILE] {
            let request = Request {
                messages: messages.clone(),
                tools: Vec::from_iter(has_tools.then(|| function("now", "{}"))),
                ..Request::default()
            };
            let (written, _) = write(&request, model);
            let messages = written["messages"].as_array().unwrap();
            let mut called = BTreeSet::new();
            for (index, message) in messages.iter().enumerate() {
                let role = if index % 2 == 0 { "user" } else { "assistant" };
                prop_assert_eq!(&message["role"], role);
                prop_assert_eq!(ids(message, "toolResult"), called);
                called = ids(message, "toolUse");
                let blocks = message["content"].as_array().unwrap();
                prop_assert!(!blocks.is_empty() && blocks[0]["cachePoint"].is_null());
                let texts = blocks.iter().filter_map(|block| block["text"].as_str());
                let count = texts.clone().count();
                prop_assert!(texts.clone().all(|text| !text.trim().is_empty()));
                let has_document = blocks.iter().any(|block| block["document"].is_object());
                prop_assert!(!has_document || count > 0);
            }
            prop_assert!(called.is_empty(), "the last calls have results");
            let has_blocks = written["messages"].to_string().contains("toolUse");
            prop_assert!(!has_blocks || written["toolConfig"]["tools"][0].is_object());
        }
    }
}
