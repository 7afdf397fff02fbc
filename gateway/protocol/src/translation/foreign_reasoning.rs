//! Removes the reasoning of other providers from the body of a request, and leaves the rest as it is.

use super::has_foreign_signature;
use crate::conversation::Signature;
use crate::{ApiOperation, JsonObject, gemini, json_text, json_view as view};

/// Returns the body without items that have a marked signature; `None` if it stays as it is. For
/// requests that are never translated: those that count tokens or compact a conversation.
pub fn without_foreign_reasoning(endpoint: ApiOperation, body: &[u8]) -> Option<String> {
    match endpoint {
        ApiOperation::Compact | ApiOperation::InputTokens
            if has_foreign_signature(ApiOperation::Responses, body) =>
        {
            with_items(body, "input", |item| {
                unless_marked(item, b"encrypted_content")
            })
        }
        ApiOperation::CountTokens if has_foreign_signature(ApiOperation::Messages, body) => {
            with_items(body, "messages", |message| {
                if view::field(message, b"content")?.starts_with(b"[") {
                    with_items(message, "content", |it| unless_marked(it, b"signature"))
                } else {
                    text(message)
                }
            })
        }
        _ => None,
    }
}

/// Returns the body without any signed reasoning; `None` if it has none. A signature does not show
/// which account made it, and only that one may be able to read it.
pub fn without_signed_reasoning(endpoint: ApiOperation, body: &[u8]) -> Option<String> {
    match endpoint {
        ApiOperation::Responses | ApiOperation::Compact | ApiOperation::InputTokens => {
            without_items(body)
        }
        ApiOperation::Messages | ApiOperation::CountTokens => without_thinking(body),
        ApiOperation::GenerateContent => with_placeholders(body),
        _ => None,
    }
}

fn without_items(body: &[u8]) -> Option<String> {
    let is_signed = |item: &[u8]| view::field(item, b"encrypted_content").is_some_and(view::is_set);
    // Servers of open models return their reasoning as text, which OpenAI does not take.
    let has_text = |item: &[u8]| {
        view::field(item, b"content").is_some_and(|it| view::items(it).next().is_some())
    };
    let is_refused = |item: &[u8]| {
        has_type(item, &["reasoning"])
            && (is_signed(item) || has_foreign_id(item) || has_text(item))
    };
    let mut items = view::items(view::field(body, b"input")?);
    items.find(|item| is_refused(item) || has_foreign_id(item))?;
    with_items(body, "input", |item| {
        let whole = text(item).filter(|_| !is_refused(item))?;
        // An item with its id requires the reasoning that came before it.
        if !has_type(item, &["message", "function_call", "custom_tool_call"]) {
            return Some(whole);
        }
        JsonObject::edited(&whole, |item| drop(item.take("id"))).or(Some(whole))
    })
}

/// Returns true if the id of an item lacks the prefix that OpenAI requires for its type.
fn has_foreign_id(item: &[u8]) -> bool {
    let prefix = match view::field(item, b"type").and_then(view::text) {
        Some(b"message") => "msg",
        Some(b"reasoning") => "rs",
        Some(b"function_call") => "fc",
        Some(b"custom_tool_call") => "ctc",
        _ => return false,
    };
    let id = view::field(item, b"id").and_then(view::text);
    id.is_some_and(|id| !id.starts_with(prefix.as_bytes()))
}

fn without_thinking(body: &[u8]) -> Option<String> {
    let is_signed = |block: &[u8]| has_type(block, &["thinking", "redacted_thinking"]);
    let has_block = |message: &[u8], is_wanted: &dyn Fn(&[u8]) -> bool| {
        view::field(message, b"content").is_some_and(|it| view::items(it).any(is_wanted))
    };
    let messages = view::field(body, b"messages")?;
    view::items(messages).find(|message| has_block(message, &is_signed))?;
    let edited = with_items(body, "messages", |message| {
        if has_block(message, &is_signed) {
            with_items(message, "content", |it| text(it).filter(|_| !is_signed(it)))
        } else {
            text(message)
        }
    })?;
    // With a budget, a turn that goes on must begin with thinking.
    let has_budget = view::field(body, b"thinking").is_some_and(|it| has_type(it, &["enabled"]));
    let last = view::items(messages).last()?;
    if has_budget && has_block(last, &|block| has_type(block, &["tool_result"])) {
        JsonObject::edited(&edited, |request| {
            request.take("thinking");
            // Its rules for thinking are refused without it.
            request.take("context_management");
        })
    } else {
        Some(edited)
    }
}

fn with_placeholders(body: &[u8]) -> Option<String> {
    let placeholder = json_text(&gemini::placeholder_signature().data);
    let replace = |parts: &mut [JsonObject<'_>]| {
        for part in parts {
            for name in ["thoughtSignature", "thought_signature"] {
                if part.value(name).is_some_and(|it| it != placeholder) {
                    part.set(name, placeholder.clone());
                }
            }
        }
    };
    JsonObject::edited(std::str::from_utf8(body).ok()?, |request| {
        request.edit_items("contents", |contents| {
            contents
                .iter_mut()
                .for_each(|it| it.edit_items("parts", replace));
        });
    })
}

fn has_type(object: &[u8], types: &[&str]) -> bool {
    let found = view::field(object, b"type").and_then(view::text);
    found.is_some_and(|found| types.iter().any(|it| it.as_bytes() == found))
}

/// Replaces each item of an object's list. `None` if none is left.
fn with_items(
    object: &[u8],
    list: &'static str,
    replace: impl Fn(&[u8]) -> Option<String>,
) -> Option<String> {
    let mut object = JsonObject::parse(std::str::from_utf8(object).ok()?).ok()?;
    let items = view::items(object.value(list)?.as_bytes());
    let mut written = String::new();
    for item in items.filter_map(replace) {
        written.push(if written.is_empty() { '[' } else { ',' });
        written.push_str(&item);
    }
    if written.is_empty() {
        return None;
    }
    object.set(list, written + "]");
    Some(object.to_string())
}

fn unless_marked(item: &[u8], field: &[u8]) -> Option<String> {
    let signature = view::field(item, field).and_then(view::text);
    text(item).filter(|_| !signature.is_some_and(Signature::is_marked))
}

fn text(value: &[u8]) -> Option<String> {
    String::from_utf8(value.to_vec()).ok()
}
