//! Writes complete responses.

use serde_json::Value;

use super::output_items::{self as items, Outcome, Status};
use crate::conversation::{Caller, Content, Response};

/// Writes a response.
pub(crate) fn write_response(response: Response, caller: &Caller) -> Value {
    let refuses = |content: &Content| matches!(content, Content::Refusal(text) if !text.is_empty());
    let has_refusal = response.parts.iter().any(|part| refuses(&part.content));
    let outcome = Outcome::of(&response.stop, has_refusal);
    let mut output: Vec<Value> = Vec::new();
    // Texts that follow one another are one message.
    let mut message = Vec::new();
    for part in response.parts {
        let index = output.len() + usize::from(!message.is_empty());
        let item = match part.content {
            Content::Text(text) | Content::Refusal(text) if text.is_empty() => continue,
            Content::Text(text) => {
                message.push(items::text_part(&text));
                continue;
            }
            Content::Refusal(text) => {
                message.push(items::refusal_part(&text));
                continue;
            }
            Content::Reasoning(it) => {
                let id = items::item_id("rs", caller, index);
                Some(items::reasoning(&id, &it.text, it.signature.as_ref()))
            }
            Content::ToolCall(call) => {
                let call = caller.tool_call(call);
                Some(items::tool_call(caller, index, &call, Status::Completed))
            }
            Content::Media(media) => items::media(caller, index, media),
            Content::ToolResult(_) => None,
        };
        end_message(&mut message, caller, &mut output);
        output.extend(item);
    }
    end_message(&mut message, caller, &mut output);
    items::annotate(&mut output, response.citations);
    if let Some(status) = output.last_mut().and_then(|last| last.get_mut("status")) {
        *status = outcome.of_last_item().as_str().into();
    }
    items::response(caller, output, outcome, Some(&response.usage))
}

fn end_message(message: &mut Vec<Value>, caller: &Caller, output: &mut Vec<Value>) {
    if !message.is_empty() {
        let id = items::item_id("msg", caller, output.len());
        let content = std::mem::take(message);
        output.push(items::message(&id, content, Status::Completed));
    }
}
