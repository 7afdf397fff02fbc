//! Conversions of the parts of messages that several protocols need.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::conversation::{Content, MediaKind, Part, ReasoningText, Signature, ToolCall};

/// Returns the arguments of a call as an object. The text of a custom tool, or arguments that were
/// cut off, are wrapped in one.
pub(crate) fn arguments_object(call: &ToolCall) -> Box<RawValue> {
    #[derive(Serialize)]
    struct Wrapped<'a> {
        input: &'a str,
    }
    let text = match call.arguments.trim() {
        "" => "{}",
        text => text,
    };
    let object = (!call.is_custom && text.starts_with('{')).then(|| text.to_owned());
    let object = object.and_then(|text| RawValue::from_string(text).ok());
    object.unwrap_or_else(|| {
        let input = &call.arguments;
        to_raw_value(&Wrapped { input }).unwrap_or_default()
    })
}

/// Adds the signature of the next part, if possible to the reasoning before it.
pub(crate) fn sign(parts: &mut Vec<Part>, signature: Signature) {
    let signature = Some(signature);
    match parts.last_mut().map(|part| &mut part.content) {
        Some(Content::Reasoning(last)) if last.signature.is_none() => last.signature = signature,
        _ => {
            let text = String::new();
            parts.push(Content::Reasoning(ReasoningText { text, signature }).into());
        }
    }
}

pub(crate) fn kind_of(media_type: &str) -> MediaKind {
    match media_type.split('/').next() {
        Some("image") => MediaKind::Image,
        Some("audio") => MediaKind::Audio,
        Some("video") => MediaKind::Video,
        _ => MediaKind::Document,
    }
}
