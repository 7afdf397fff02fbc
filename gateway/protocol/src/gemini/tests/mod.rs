//! Tests of the translation, with requests and responses as Google's SDKs and API write them.

mod capabilities;
mod metering;
mod read_request;
mod read_response;
mod write_request;
mod write_response;

use crate::conversation::{
    Content, Event, Message, Part, ReasoningText, Role, Signature, SignatureOrigin, StreamEvent,
    StreamReader, ToolCall, ToolResult,
};

fn message(role: Role, parts: impl IntoIterator<Item = Content>) -> Message {
    Message {
        role,
        parts: parts.into_iter().map(Part::from).collect(),
    }
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn call(id: &str, name: &str, arguments: &str) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: arguments.to_owned(),
        is_custom: false,
    })
}

fn result(id: &str, text: &str) -> Content {
    Content::ToolResult(ToolResult {
        call_id: id.to_owned(),
        content: vec![Content::Text(text.into()).into()],
        is_error: false,
    })
}

fn signature(origin: SignatureOrigin, data: &str) -> Signature {
    Signature {
        origin,
        data: data.to_owned(),
    }
}

fn reasoning(text: &str, signature: Option<Signature>) -> Content {
    Content::Reasoning(ReasoningText {
        text: text.to_owned(),
        signature,
    })
}

fn read_all(reader: &mut impl StreamReader, stream: &[&str]) -> Vec<StreamEvent> {
    let mut events = Vec::new();
    for data in stream {
        reader.read(&Event { name: "", data }, &mut events);
    }
    reader.end(&mut events);
    events
}
