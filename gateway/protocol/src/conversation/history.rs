//! Brings the earlier turns of the model into the form that Claude accepts.

use super::{Content, Message, Part, Request, Role};

/// Makes each turn of the model one message that has its text before its calls, and that does not
/// end with reasoning, as a response does that was cut off.
pub(crate) fn normalize_turns(request: &mut Request) {
    request.messages.dedup_by(|next, last| {
        let is_same_turn = last.role == Role::Assistant && next.role == Role::Assistant;
        if is_same_turn {
            last.parts.append(&mut next.parts);
        }
        is_same_turn
    });
    request.messages.retain_mut(|message| {
        if message.role != Role::Assistant {
            return true;
        }
        move_text_before_calls(message);
        while message.parts.pop_if(|last| !is_response(last)).is_some() {}
        !message.parts.is_empty()
    });
}

fn move_text_before_calls(message: &mut Message) {
    let is_call = |part: &Part| matches!(part.content, Content::ToolCall(_));
    if let Some(first) = message.parts.iter().position(is_call) {
        message.parts[first..].sort_by_key(|part| !matches!(part.content, Content::Text(_)));
    }
}

fn is_response(part: &Part) -> bool {
    match &part.content {
        Content::Reasoning(_) => false,
        Content::Text(text) => !text.is_blank(),
        _ => true,
    }
}
