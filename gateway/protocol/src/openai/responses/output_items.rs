//! The items of a response's `output`, and the response around them.

use policy::Usage;
use serde_json::{Map, Value, json};

use super::tool_name::ToolName;
use crate::conversation::{
    Caller, Citation, CitationsByPart, Media, MediaKind, MediaSource, Signature, SignatureOrigin,
    StopReason, ToolCall,
};
use crate::openai::annotations;

/// Whether an item is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    InProgress,
    Completed,
    /// The response ended within the item.
    Incomplete,
}

impl Status {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Status::InProgress => "in_progress",
            Status::Completed => "completed",
            Status::Incomplete => "incomplete",
        }
    }
}

/// The id of the item at `index`. Clients send it back, and providers check its beginning.
pub(super) fn item_id(prefix: &str, caller: &Caller, index: usize) -> String {
    format!("{prefix}_{}_{index}", caller.request_id)
}

pub(super) fn text_part(text: &str) -> Value {
    json!({"type": "output_text", "text": text, "annotations": [], "logprobs": []})
}

/// Adds citations to the text parts of finished items.
pub(super) fn annotate(output: &mut [Value], citations: Vec<Citation>) {
    let mut citations = CitationsByPart::new(citations);
    let messages = output
        .iter_mut()
        .filter_map(|it| it.get_mut("content")?.as_array_mut());
    for part in messages.flatten() {
        let cited = citations.take(part["text"].as_str().unwrap_or_default());
        if let Some(Value::Array(list)) = part.get_mut("annotations") {
            let cited = cited.into_iter().map(|it| it.within(&citations.part));
            list.extend(cited.map(|it| annotations::for_responses(&it)));
        }
    }
}

pub(super) fn refusal_part(text: &str) -> Value {
    json!({"type": "refusal", "refusal": text})
}

pub(super) fn message(id: &str, content: Vec<Value>, status: Status) -> Value {
    json!({
        "type": "message",
        "id": id,
        "status": status.as_str(),
        "role": "assistant",
        "content": content,
    })
}

/// An item of reasoning. One that this API wrote keeps its id.
pub(super) fn reasoning(id: &str, text: &str, signature: Option<&Signature>) -> Value {
    let own = signature.filter(|it| it.origin == SignatureOrigin::Responses);
    let (id, encrypted) = match own.and_then(|it| it.data.split_once(':')) {
        Some((id, encrypted)) => (id, Some(encrypted.to_owned())),
        None => (
            id,
            signature.map(|it| it.to_text(SignatureOrigin::Responses)),
        ),
    };
    let mut summary = Vec::new();
    if !text.is_empty() {
        summary.push(json!({"type": "summary_text", "text": text}));
    }
    let mut item = json!({"type": "reasoning", "id": id, "summary": summary});
    if let Some(encrypted) = encrypted {
        item["encrypted_content"] = encrypted.into();
    }
    item
}

/// A call as the client knows the tool. `call` is what [`Caller::tool_call`] returns.
pub(super) fn tool_call(caller: &Caller, index: usize, call: &ToolCall, status: Status) -> Value {
    let (prefix, mut item) = match ToolName::parse(&call.name) {
        ToolName::Builtin(tool) => (tool.id_prefix, tool.call_item(&call.id, &call.arguments)),
        ToolName::Own { namespace, name } => {
            let (prefix, kind, field) = if call.is_custom {
                ("ctc", "custom_tool_call", "input")
            } else {
                ("fc", "function_call", "arguments")
            };
            let mut item = Map::new();
            item.insert("type".to_owned(), kind.into());
            item.insert("call_id".to_owned(), call.id.clone().into());
            item.insert("name".to_owned(), name.into());
            item.insert(field.to_owned(), call.arguments.clone().into());
            if let Some(namespace) = namespace {
                item.insert("namespace".to_owned(), namespace.into());
            }
            (prefix, item)
        }
    };
    item.insert("id".to_owned(), item_id(prefix, caller, index).into());
    item.insert("status".to_owned(), status.as_str().into());
    item.into()
}

/// An image that the model made. `None`: this API has no such item.
pub(super) fn media(caller: &Caller, index: usize, media: Media) -> Option<Value> {
    let MediaSource::Inline { media_type, data } = media.source else {
        return None;
    };
    let format = media_type.strip_prefix("image/")?;
    (media.kind == MediaKind::Image).then(|| {
        json!({
            "type": "image_generation_call",
            "id": item_id("ig", caller, index),
            "status": Status::Completed.as_str(),
            "output_format": format,
            "result": data,
        })
    })
}

/// How a response ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome<'a> {
    InProgress,
    Completed,
    /// The reason.
    Incomplete(&'static str),
    /// The code and the message of the error.
    Failed(&'static str, &'a str),
}

impl Outcome<'_> {
    /// `has_refusal`: the response says that the model refuses.
    pub(super) fn of(stop: &StopReason, has_refusal: bool) -> Self {
        match stop {
            StopReason::MaxTokens | StopReason::ContextWindow => {
                Outcome::Incomplete("max_output_tokens")
            }
            StopReason::Refusal if !has_refusal => Outcome::Incomplete("content_filter"),
            StopReason::End
            | StopReason::StopSequence(_)
            | StopReason::ToolCalls
            | StopReason::Refusal => Outcome::Completed,
        }
    }

    /// The status of the last item.
    pub(super) fn of_last_item(self) -> Status {
        match self {
            Outcome::Completed => Status::Completed,
            _ => Status::Incomplete,
        }
    }
}

/// The whole response. SDKs need the fields that repeat the request.
pub(super) fn response(
    caller: &Caller,
    output: Vec<Value>,
    outcome: Outcome<'_>,
    usage: Option<&Usage>,
) -> Value {
    let (status, incomplete, error) = match outcome {
        Outcome::InProgress => ("in_progress", Value::Null, Value::Null),
        Outcome::Completed => ("completed", Value::Null, Value::Null),
        Outcome::Incomplete(reason) => ("incomplete", json!({"reason": reason}), Value::Null),
        Outcome::Failed(code, message) => (
            "failed",
            Value::Null,
            json!({"code": code, "message": message}),
        ),
    };
    json!({
        "id": format!("resp_{}", caller.request_id),
        "object": "response",
        "created_at": caller.created,
        "status": status,
        "background": false,
        "error": error,
        "incomplete_details": incomplete,
        "instructions": null,
        "max_output_tokens": null,
        "metadata": {},
        "model": caller.model,
        "output": output,
        "parallel_tool_calls": true,
        "previous_response_id": null,
        "store": false,
        "temperature": null,
        "text": {"format": {"type": "text"}},
        "tool_choice": "auto",
        "tools": [],
        "top_p": null,
        "truncation": "disabled",
        "usage": usage.map(write_usage),
    })
}

fn write_usage(usage: &Usage) -> Value {
    let mut input = json!({
        "cached_tokens": usage.cache_read.saturating_add(usage.image_cache_read),
        "cache_write_tokens": usage.cache_write.saturating_add(usage.cache_write_1h),
    });
    if usage.cache_write_1h > 0 {
        input["cache_write_tokens_details"] = json!({
            "ttl_30m_tokens": usage.cache_write,
            "ttl_12h_tokens": usage.cache_write_1h,
        });
    }
    let mut output = json!({"reasoning_tokens": usage.reasoning});
    add_media(&mut input, usage.audio_input, usage.image_input);
    add_media(&mut output, usage.audio_output, usage.image_output);
    json!({
        "input_tokens": usage.prompt(),
        "input_tokens_details": input,
        "output_tokens": usage.answer(),
        "output_tokens_details": output,
        "total_tokens": usage.total(),
    })
}

fn add_media(details: &mut Value, audio: u64, images: u64) {
    for (name, count) in [("audio_tokens", audio), ("image_tokens", images)] {
        if count > 0 {
            details[name] = count.into();
        }
    }
}
