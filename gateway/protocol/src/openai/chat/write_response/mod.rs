//! Writes responses for clients, complete or as a stream.

mod stream;

use policy::Usage;
use serde::Serialize;
use serde_json::{Map, Value, json};
pub(crate) use stream::Writer;

use super::reasoning::{Detail, ExtraContent};
use crate::conversation::{
    Caller, Content, Media, MediaKind, MediaSource, Part, Response, StopReason, ToolCall,
};
use crate::openai::annotations;

/// Writes a complete response.
pub(crate) fn write_response(response: Response, caller: &Caller) -> Value {
    let mut message = Message {
        annotations: response
            .citations
            .iter()
            .filter_map(annotations::for_chat)
            .collect(),
        ..Message::default()
    };
    let mut parts = response.parts.into_iter().peekable();
    while let Some(part) = parts.next() {
        message.add(part, parts.peek(), caller);
    }
    let calls = (!message.calls.is_empty()).then(|| calls_field(caller));
    let reason = finish_reason(&response.stop, calls, message.has_refused);
    json!({
        "id": id(caller),
        "object": "chat.completion",
        "created": caller.created,
        "model": caller.model,
        "choices": [{
            "index": 0,
            "message": message.finish(caller),
            "logprobs": null,
            "finish_reason": reason,
        }],
        "usage": TokenCounts::from(&response.usage),
    })
}

fn id(caller: &Caller) -> String {
    format!("chatcmpl-{}", caller.request_id)
}

/// The message of the model, of which the protocol has one text only.
#[derive(Default)]
struct Message {
    text: String,
    refusal: String,
    has_refused: bool,
    reasoning: String,
    details: Vec<Detail>,
    /// A signature is in `details`.
    is_signed: bool,
    calls: Vec<Value>,
    /// Gemini's signature of the next call.
    extra_content: Option<ExtraContent>,
    images: Vec<Value>,
    annotations: Vec<Value>,
}

impl Message {
    fn add(&mut self, part: Part, next: Option<&Part>, caller: &Caller) {
        match part.content {
            Content::Text(text) => self.text.push_str(&text),
            Content::Refusal(text) => {
                self.has_refused = true;
                self.refusal.push_str(&text);
            }
            Content::Reasoning(thought) => {
                let next_call = next.and_then(next_call);
                let index = self.details.len();
                self.reasoning.push_str(&thought.text);
                let has_text = !thought.text.is_empty();
                let signature = thought.signature.as_ref();
                self.extra_content = signature
                    .filter(|_| next_call.is_some())
                    .and_then(ExtraContent::new);
                if let Some(signature) = signature.filter(|_| self.extra_content.is_none()) {
                    self.is_signed = true;
                    let detail = Detail::signature(index, has_text, signature);
                    let id = next_call.map(|call| &*call.id);
                    self.details
                        .push(detail.with_text(thought.text).before_call(id));
                } else if has_text {
                    self.details.push(Detail::text(index, thought.text));
                }
            }
            Content::ToolCall(call) => {
                let mut written = tool_call(caller.tool_call(call));
                if let Some(extra) = self.extra_content.take() {
                    written["extra_content"] = json!(extra);
                }
                self.calls.push(written);
            }
            Content::Media(media) => self.images.extend(image(&media, self.images.len())),
            Content::ToolResult(_) => {}
        }
    }

    fn finish(mut self, caller: &Caller) -> Map<String, Value> {
        let text = |text: String| {
            if text.is_empty() {
                Value::Null
            } else {
                Value::String(text)
            }
        };
        let mut message = Map::new();
        let mut set = |name: &str, value| message.insert(name.to_owned(), value);
        set("role", json!("assistant"));
        set("content", text(self.text));
        set("refusal", text(self.refusal));
        if !self.reasoning.is_empty() {
            set("reasoning_content", text(self.reasoning));
        }
        // Without a signature they only repeat the text.
        if self.is_signed {
            set("reasoning_details", json!(self.details));
        }
        if !self.calls.is_empty() {
            let calls = if caller.has_legacy_functions {
                self.calls[0]["function"].take()
            } else {
                Value::Array(self.calls)
            };
            set(calls_field(caller), calls);
        }
        if !self.annotations.is_empty() {
            set("annotations", Value::Array(self.annotations));
        }
        if !self.images.is_empty() {
            set("images", Value::Array(self.images));
        }
        message
    }
}

fn next_call(part: &Part) -> Option<&ToolCall> {
    match &part.content {
        Content::ToolCall(call) => Some(call),
        _ => None,
    }
}

fn tool_call(call: ToolCall) -> Value {
    let (id, name, arguments) = (call.id, call.name, call.arguments);
    if call.is_custom {
        json!({"id": id, "type": "custom", "custom": {"name": name, "input": arguments}})
    } else {
        let function = json!({"name": name, "arguments": arguments});
        json!({"id": id, "type": "function", "function": function})
    }
}

/// An image that the model made, where OpenRouter has it. There is no official place.
fn image(media: &Media, index: usize) -> Option<Value> {
    let url = match &media.source {
        _ if media.kind != MediaKind::Image => return None,
        MediaSource::Inline { media_type, data } => format!("data:{media_type};base64,{data}"),
        MediaSource::Url(url) => url.clone(),
        MediaSource::Text(_) | MediaSource::File(_) => return None,
    };
    Some(json!({"type": "image_url", "image_url": {"url": url}, "index": index}))
}

/// The field of a message that has the calls. It is also the reason of a response that ends with them.
fn calls_field(caller: &Caller) -> &'static str {
    if caller.has_legacy_functions {
        "function_call"
    } else {
        "tool_calls"
    }
}

/// `calls`: their field, if there are any.
fn finish_reason(
    stop: &StopReason,
    calls: Option<&'static str>,
    has_refused: bool,
) -> &'static str {
    match stop {
        StopReason::MaxTokens | StopReason::ContextWindow => "length",
        StopReason::Refusal if !has_refused => "content_filter",
        StopReason::ToolCalls | StopReason::End => calls.unwrap_or("stop"),
        _ => "stop",
    }
}

/// The field `usage`. Its sums include what the details name.
#[derive(Debug, Serialize)]
struct TokenCounts {
    prompt_tokens: u64,
    completion_tokens: u64,
    total_tokens: u64,
    prompt_tokens_details: PromptDetails,
    completion_tokens_details: CompletionDetails,
}

#[derive(Debug, Serialize)]
struct PromptDetails {
    cached_tokens: u64,
    cache_write_tokens: u64,
    audio_tokens: u64,
    image_tokens: u64,
}

#[derive(Debug, Serialize)]
struct CompletionDetails {
    reasoning_tokens: u64,
    audio_tokens: u64,
    image_tokens: u64,
    accepted_prediction_tokens: u64,
    rejected_prediction_tokens: u64,
}

impl From<&Usage> for TokenCounts {
    fn from(usage: &Usage) -> Self {
        TokenCounts {
            prompt_tokens: usage.prompt(),
            completion_tokens: usage.answer(),
            total_tokens: usage.total(),
            prompt_tokens_details: PromptDetails {
                cached_tokens: usage.cache_read.saturating_add(usage.image_cache_read),
                cache_write_tokens: usage.cache_write.saturating_add(usage.cache_write_1h),
                audio_tokens: usage.audio_input,
                image_tokens: usage.image_input,
            },
            completion_tokens_details: CompletionDetails {
                reasoning_tokens: usage.reasoning,
                audio_tokens: usage.audio_output,
                image_tokens: usage.image_output,
                accepted_prediction_tokens: 0,
                rejected_prediction_tokens: 0,
            },
        }
    }
}

#[cfg(test)]
mod tests;
