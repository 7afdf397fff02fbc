//! Names, ids and arguments of tool calls, as Converse allows them.

use std::borrow::Cow;

use serde_json::value::RawValue;

use super::model::Model;
use super::wire::ToolInput;
use crate::conversation::{ToolCall, identifier};
use crate::vendor::CallIds;

/// The longest name of a tool, and the longest id of a call.
const NAME_MAX: usize = 64;

/// The length of an id in calls of Mistral's models.
const SHORT_ID: usize = 9;

/// Returns true for a name that Converse allows.
pub(super) fn is_name(name: &str) -> bool {
    identifier::is_plain(name, NAME_MAX)
}

/// The name of a tool in an earlier call. It may be one that is not offered any more.
pub(super) fn past_name(name: &str) -> Cow<'_, str> {
    match name {
        "" => "_".into(),
        name => identifier::sanitized(name, NAME_MAX),
    }
}

/// The id of a call in the characters that the model allows. It is the same in each request of a
/// conversation, so that cached prompts match.
pub(super) fn call_id<'a>(id: &'a str, model: &Model<'_>) -> Cow<'a, str> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    let is_taken = if model.profile.call_ids == CallIds::NineAlphanumeric {
        id.len() == SHORT_ID && is_plain
    } else {
        (1..=NAME_MAX).contains(&id.len()) && id.bytes().all(is_allowed)
    };
    if is_taken {
        return id.into();
    }
    let mut id = format!("{:016x}", identifier::fingerprint(id));
    if model.profile.call_ids == CallIds::NineAlphanumeric {
        id.truncate(SHORT_ID);
    }
    id.into()
}

/// The arguments of a call as an object.
pub(super) fn write_input(call: &ToolCall) -> ToolInput<'_> {
    let text = ToolInput::Text {
        input: &call.arguments,
    };
    if call.is_custom {
        return text;
    }
    match serde_json::from_str::<&RawValue>(&call.arguments) {
        Ok(object) if object.get().starts_with('{') => ToolInput::Given(object),
        Ok(null) if null.get() == "null" => ToolInput::Empty {},
        Err(_) if call.arguments.trim().is_empty() => ToolInput::Empty {},
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_ids_have_the_allowed_characters() {
        for (name, expected) in [
            ("get-weather_2", "get-weather_2"),
            ("files.read/ü", "files_read__"),
            ("", "_"),
        ] {
            assert_eq!(past_name(name), expected);
        }
        assert_eq!(past_name(&"x".repeat(100)).len(), NAME_MAX);
        let claude = Model::new(crate::vendor::target("aws", "anthropic.claude-sonnet-5"));
        let mistral = Model::new(crate::vendor::target(
            "aws",
            "mistral.ministral-3-8b-instruct",
        ));
        assert_eq!(call_id("tooluse_a.b:c-1", &claude), "tooluse_a.b:c-1");
        assert_eq!(call_id("D681PevKs", &mistral), "D681PevKs");
        for (id, model, len) in [("a|b", &claude, 16), ("tooluse_a", &mistral, SHORT_ID)] {
            let written = call_id(id, model);
            assert_eq!(written.len(), len);
            assert!(written.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            assert_eq!(written, call_id(id, model));
            assert_ne!(written, call_id("a|c", model));
        }
    }

    #[test]
    fn arguments_are_objects() {
        for (arguments, expected) in [
            (r#" {"b": 1, "a": 2}"#, r#"{"b": 1, "a": 2}"#),
            ("", "{}"),
            ("null", "{}"),
            ("[1]", r#"{"input":"[1]"}"#),
            (r#"{"cut": "o"#, r#"{"input":"{\"cut\": \"o"}"#),
        ] {
            let mut call = ToolCall {
                id: "a".to_owned(),
                name: "b".to_owned(),
                arguments: arguments.to_owned(),
                is_custom: false,
            };
            let written = serde_json::to_string(&write_input(&call)).unwrap();
            assert_eq!(written, expected);
            call.is_custom = true;
            let written = serde_json::to_string(&write_input(&call)).unwrap();
            assert!(written.starts_with(r#"{"input":"#), "{written}");
        }
    }
}
