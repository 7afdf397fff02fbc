//! Tests of whole requests and responses, as clients and the API send them.

mod read_request;
mod responses;
mod round_trip;
mod write_parameters;
mod write_request;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::conversation::{
    Content, Media, MediaKind, MediaSource, Message, Notes, Part, ReasoningText, Request, Role,
    Signature, SignatureOrigin, Target, Tool, ToolCall, ToolKind, ToolResult, TranslationError,
};
use crate::json_index::unindexed;

/// Reads a request. The text is what was left out.
fn read(body: &str) -> Result<(Request, String), TranslationError> {
    let mut notes = Notes::default();
    let request = super::read_request(unindexed(body.as_bytes()), &mut notes)?;
    Ok((request, notes.header().unwrap_or_default()))
}

/// Writes a request. The second text is what was left out.
fn write_text(request: &Request, model: &str) -> Result<(String, String), TranslationError> {
    let mut notes = Notes::default();
    let target = Target {
        model,
        base_model: model,
        profile: crate::vendor::test_profile("p", model),
        max_output_tokens: None,
    };
    let body = super::write_request(request, target, &mut notes)?;
    Ok((
        String::from_utf8(body).unwrap(),
        notes.header().unwrap_or_default(),
    ))
}

/// The same with a parsed body.
fn write(request: &Request, model: &str) -> Result<(Value, String), TranslationError> {
    let (body, left_out) = write_text(request, model)?;
    Ok((serde_json::from_str(&body).unwrap(), left_out))
}

fn message(role: Role, contents: Vec<Content>) -> Message {
    Message {
        role,
        parts: contents.into_iter().map(Part::from).collect(),
    }
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn thought(text: &str, origin: SignatureOrigin, data: &str) -> Content {
    Content::Reasoning(ReasoningText {
        text: text.to_owned(),
        signature: (!data.is_empty()).then(|| Signature {
            origin,
            data: data.to_owned(),
        }),
    })
}

fn call(id: &str, name: &str, arguments: &str) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: arguments.to_owned(),
        is_custom: false,
    })
}

fn result(id: &str, contents: Vec<Content>) -> Content {
    Content::ToolResult(ToolResult {
        call_id: id.to_owned(),
        content: contents.into_iter().map(Part::from).collect(),
        is_error: false,
    })
}

fn media(kind: MediaKind, source: MediaSource, name: Option<&str>) -> Content {
    Content::Media(Media {
        kind,
        source,
        name: name.map(str::to_owned),
        detail: None,
    })
}

fn inline(media_type: &str, data: &str) -> MediaSource {
    MediaSource::Inline {
        media_type: media_type.to_owned(),
        data: data.to_owned(),
    }
}

fn raw(json: &str) -> Box<RawValue> {
    RawValue::from_string(json.to_owned()).unwrap()
}

fn tool(name: &str, parameters: Option<&str>) -> Tool {
    Tool {
        name: name.to_owned(),
        description: None,
        kind: ToolKind::Function {
            parameters: parameters.map(raw),
            strict: None,
        },
        cache: None,
    }
}

fn ask(contents: Vec<Content>) -> Request {
    Request {
        messages: vec![message(Role::User, contents)],
        ..Request::default()
    }
}

fn asks() -> Request {
    ask(vec![text("hi")])
}
