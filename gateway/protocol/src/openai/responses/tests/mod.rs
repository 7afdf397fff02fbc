//! Tests of both directions.

mod read_requests;
mod responses;
mod streams;
mod write_requests;

use serde_json::{Value, json};

use super::read_request;
use crate::conversation::{
    Caller, Content, Notes, ReasoningText, Request, Signature, SignatureOrigin, ToolCall,
    TranslationError,
};
use crate::json_index::unindexed;

fn read(body: &Value) -> Result<(Request, String), TranslationError> {
    let mut notes = Notes::default();
    let request = read_request(unindexed(body.to_string().as_bytes()), &mut notes)?;
    Ok((request, notes.header().unwrap_or_default()))
}

/// Reads a request with these items after a message of the user.
fn read_items(items: &[Value]) -> Result<(Request, String), TranslationError> {
    let mut input = vec![json!({"role": "user", "content": "hi"})];
    input.extend_from_slice(items);
    read(&json!({"input": input}))
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn thought(text: &str, origin: SignatureOrigin, data: &str) -> Content {
    Content::Reasoning(ReasoningText {
        text: text.to_owned(),
        signature: Some(Signature {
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

fn custom_call(id: &str, name: &str, input: &str) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: input.to_owned(),
        is_custom: true,
    })
}

fn caller() -> Caller {
    Caller {
        model: "claude".to_owned(),
        request_id: "r1".to_owned(),
        created: 1_790_000_000,
        include_usage: false,
        custom_tools: ["apply_patch".to_owned()].into(),
        ..Caller::default()
    }
}
