//! The shape of `Content`, as requests and responses write it.

use serde::Serialize;
use serde_json::value::RawValue;

use crate::conversation::{Text, ToolCall};
use crate::message_parts::arguments_object;

/// A message.
#[derive(Debug, Serialize)]
pub(super) struct Content {
    /// `user` or `model`.
    pub(super) role: &'static str,
    pub(super) parts: Vec<Part>,
}

/// A part of a message. One of the fields is set, and perhaps a signature.
#[serde_with::skip_serializing_none]
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Part {
    pub(super) text: Option<Text>,
    /// The text is reasoning.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) thought: bool,
    pub(super) inline_data: Option<InlineData>,
    pub(super) file_data: Option<FileData>,
    pub(super) function_call: Option<FunctionCall>,
    pub(super) function_response: Option<FunctionResponse>,
    pub(super) thought_signature: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InlineData {
    pub(super) mime_type: String,
    /// In base64.
    pub(super) data: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FileData {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mime_type: Option<&'static str>,
    pub(super) file_uri: String,
}

#[derive(Debug, Serialize)]
pub(super) struct FunctionCall {
    pub(super) id: String,
    pub(super) name: String,
    /// An object.
    pub(super) args: Box<RawValue>,
}

#[derive(Debug, Serialize)]
pub(super) struct FunctionResponse {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) response: Output,
    /// Media that the function returned.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) parts: Vec<Part>,
}

/// What a function returned. It is text, because Google reads `$ref` within an object as a
/// reference to a medium.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Output {
    Output(Text),
    Error(Text),
}

impl Part {
    pub(super) fn text(text: impl Into<Text>) -> Self {
        Part {
            text: Some(text.into()),
            ..Part::default()
        }
    }

    pub(super) fn thought(text: String) -> Self {
        Part {
            thought: true,
            ..Part::text(text)
        }
    }

    pub(super) fn call(call: ToolCall) -> Self {
        let args = arguments_object(&call);
        let ToolCall { id, name, .. } = call;
        Part {
            function_call: Some(FunctionCall { id, name, args }),
            ..Part::default()
        }
    }

    pub(super) fn signed(self, thought_signature: Option<String>) -> Self {
        Part {
            thought_signature,
            ..self
        }
    }
}

/// The text of a JSON value without blanks between its tokens.
pub(super) fn compact(value: &str) -> String {
    let (mut is_text, mut is_escaped) = (false, false);
    let kept = value.chars().filter(|letter| {
        let is_kept = is_text || !letter.is_ascii_whitespace();
        is_text ^= *letter == '"' && !is_escaped;
        is_escaped = *letter == '\\' && !is_escaped;
        is_kept
    });
    kept.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_always_an_object() {
        for (arguments, is_custom, expected) in [
            (r#"{"b": 1, "a": 2}"#, false, r#"{"b": 1, "a": 2}"#),
            ("", false, "{}"),
            (" ", false, "{}"),
            (r#"{"a": "#, false, r#"{"input":"{\"a\": "}"#),
            ("[1]", false, r#"{"input":"[1]"}"#),
            ("*** Begin Patch", true, r#"{"input":"*** Begin Patch"}"#),
            ("{}", true, r#"{"input":"{}"}"#),
            ("", true, r#"{"input":""}"#),
        ] {
            let call = ToolCall {
                id: "c".to_owned(),
                name: "f".to_owned(),
                arguments: arguments.to_owned(),
                is_custom,
            };
            assert_eq!(arguments_object(&call).get(), expected);
        }
    }

    #[test]
    fn blanks_in_text_stay() {
        let pretty = "{\n  \"a b\": [1, \"x \\\" y\\\\\" ],\n \"c\" : \"\u{a0} d\"\n}";
        assert_eq!(
            compact(pretty),
            "{\"a b\":[1,\"x \\\" y\\\\\"],\"c\":\"\u{a0} d\"}"
        );
    }
}
