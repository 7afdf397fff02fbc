//! Writes responses, complete and streamed.

use policy::Usage;
use serde_json::{Value, json};

use super::citations;
use crate::anthropic::error_body;
use crate::conversation::{
    Caller, Citation, CitationsByPart, Content, Media, MediaSource, Response, SignatureOrigin,
    StopReason, StreamError, StreamEvent, StreamWriter, ToolCall, write_event, write_text,
};
use crate::{ErrorBody, JsonObject};

/// Writes the body of a response.
pub(crate) fn write_response(response: Response, caller: &Caller) -> String {
    let mut has_calls = false;
    let mut content = Vec::new();
    let mut cited = CitationsByPart::new(response.citations);
    for part in response.parts {
        match part.content {
            Content::Text(text) | Content::Refusal(text) => {
                if !text.is_empty() {
                    content.push(text_block(&text, &cited.take(&text)).to_string());
                }
            }
            Content::Reasoning(it) => {
                let signature = it.signature.map(|it| it.to_text(SignatureOrigin::Thinking));
                if signature.is_some() || !it.text.is_empty() {
                    let block = json!({
                        "type": "thinking",
                        "thinking": it.text,
                        "signature": signature.unwrap_or_default(),
                    });
                    content.push(block.to_string());
                }
            }
            Content::ToolCall(call) => {
                has_calls = true;
                content.push(with_field(
                    &tool_use(&call),
                    "input",
                    input(&call.arguments),
                ));
            }
            Content::Media(media) => {
                content.push(json!({"type": "text", "text": describe(&media)}).to_string());
            }
            Content::ToolResult(_) => {}
        }
    }
    let (reason, sequence) = stop_words(response.stop, has_calls);
    let message = message(caller, Some((reason, sequence)), &response.usage);
    with_field(&message, "content", format!("[{}]", content.join(",")))
}

/// The text is not divided at its passages, because many clients read only the first block.
fn text_block(text: &str, cited: &[Citation]) -> Value {
    let mut block = json!({"type": "text", "text": text});
    if !cited.is_empty() {
        block["citations"] = cited
            .iter()
            .map(|it| citations::write(&it.source))
            .collect();
    }
    block
}

/// Sets a field to JSON text. A `Value` would round large numbers in the arguments of a call.
fn with_field(object: &Value, name: &'static str, text: String) -> String {
    let object = object.to_string();
    JsonObject::edited(&object, |object| object.set(name, text)).unwrap_or(object)
}

/// Writes the object `message` without content. `stop`: the reason and the sequence that ended it.
fn message(caller: &Caller, stop: Option<(&str, Option<String>)>, usage: &Usage) -> Value {
    let (reason, sequence) = stop.unzip();
    let mut usage = usage_object(usage);
    usage["service_tier"] = Value::Null;
    json!({
        "id": format!("msg_{}", caller.request_id),
        "type": "message",
        "role": "assistant",
        "model": caller.model,
        "content": [],
        "container": null,
        "stop_reason": reason,
        "stop_sequence": sequence.flatten(),
        "stop_details": stop_details(reason),
        "usage": usage,
    })
}

/// The reason and the sequence that ended the message. Clients run tools only for `tool_use`, so it
/// must agree with the content.
fn stop_words(stop: StopReason, has_calls: bool) -> (&'static str, Option<String>) {
    match stop {
        StopReason::End | StopReason::ToolCalls if has_calls => ("tool_use", None),
        StopReason::End | StopReason::ToolCalls => ("end_turn", None),
        StopReason::StopSequence(text) => ("stop_sequence", text),
        StopReason::MaxTokens => ("max_tokens", None),
        StopReason::ContextWindow => ("model_context_window_exceeded", None),
        StopReason::Refusal => ("refusal", None),
    }
}

/// Says more of a refusal, as the SDKs expect it.
fn stop_details(reason: Option<&str>) -> Value {
    match reason {
        Some("refusal") => json!({"type": "refusal", "category": null, "explanation": null}),
        _ => Value::Null,
    }
}

fn usage_object(usage: &Usage) -> Value {
    let sum = |counts: &[u64]| counts.iter().copied().fold(0, u64::saturating_add);
    json!({
        "input_tokens": sum(&[usage.input, usage.media_input()]),
        "cache_creation_input_tokens": sum(&[usage.cache_write, usage.cache_write_1h]),
        "cache_read_input_tokens": sum(&[usage.cache_read, usage.image_cache_read]),
        "cache_creation": {
            "ephemeral_5m_input_tokens": usage.cache_write,
            "ephemeral_1h_input_tokens": usage.cache_write_1h,
        },
        "output_tokens": usage.answer(),
        "output_tokens_details": {"thinking_tokens": usage.reasoning},
        "server_tool_use": match usage.web_search {
            0 => Value::Null,
            searches => json!({"web_search_requests": searches, "web_fetch_requests": 0}),
        },
    })
}

fn tool_use(call: &ToolCall) -> Value {
    json!({"type": "tool_use", "id": call.id, "name": call.name, "input": {}})
}

/// Arguments that were cut off or are no object are kept as a text.
fn input(arguments: &str) -> String {
    match JsonObject::parse(arguments) {
        Ok(_) => arguments.to_owned(),
        Err(_) if arguments.trim().is_empty() => "{}".to_owned(),
        Err(_) => json!({"input": arguments}).to_string(),
    }
}

/// Messages of the model hold no media.
fn describe(media: &Media) -> String {
    match &media.source {
        MediaSource::Url(url) => url.clone(),
        MediaSource::Text(text) => text.clone(),
        MediaSource::Inline { media_type, .. } => format!("[{media_type}]"),
        MediaSource::File(id) => format!("[{id}]"),
    }
}

/// Writes the events of a streamed message.
#[derive(Debug)]
pub(crate) struct Writer {
    caller: Caller,
    /// The index of the current or next block.
    index: u64,
    block: Block,
    /// What the deltas of the open block have before their text.
    delta_start: String,
    /// The index of the last block of text.
    text_index: Option<u64>,
    has_calls: bool,
}

/// The current block.
#[derive(Debug)]
enum Block {
    None,
    /// Text and thinking are announced with their first content: clients return empty blocks, which
    /// providers refuse.
    Expected(&'static str),
    /// It was announced; the field that its deltas have.
    Open(&'static str),
}

impl Writer {
    pub(crate) fn new(caller: Caller) -> Self {
        Writer {
            caller,
            index: 0,
            block: Block::None,
            delta_start: String::new(),
            text_index: None,
            has_calls: false,
        }
    }

    fn open(&mut self, block: &Value, field: &'static str, out: &mut String) {
        let data = json!({
            "type": "content_block_start",
            "index": self.index,
            "content_block": block,
        });
        write_event(out, Some("content_block_start"), &data);
        self.block = Block::Open(field);
        self.delta_start = self.delta_start(field);
        if field == "text" {
            self.text_index = Some(self.index);
        }
    }

    /// Returns the field of the current block's deltas, after its start.
    fn field(&mut self, out: &mut String) -> Option<&'static str> {
        match self.block {
            Block::None => None,
            Block::Open(field) => Some(field),
            Block::Expected(field) => {
                let block = match field {
                    "thinking" => json!({"type": field, "thinking": "", "signature": ""}),
                    _ => json!({"type": "text", "text": ""}),
                };
                self.open(&block, field, out);
                Some(field)
            }
        }
    }

    /// Nearly all events are deltas, so they are written without a `Value`.
    fn delta_start(&self, field: &str) -> String {
        let kind = if field == "partial_json" {
            "input_json"
        } else {
            field
        };
        format!(
            "event: content_block_delta\ndata: {{\"type\":\"content_block_delta\",\"index\":{},\
             \"delta\":{{\"type\":\"{kind}_delta\",\"{field}\":",
            self.index
        )
    }

    fn append(&mut self, text: &str, out: &mut String) {
        if self.field(out).is_some() {
            write_delta(&self.delta_start, text, out);
        }
    }

    /// The block may have ended: some providers name their sources after a call.
    fn cite(&self, citation: &Citation, out: &mut String) {
        let Some(index) = self.text_index else { return };
        let data = json!({
            "type": "content_block_delta",
            "index": index,
            "delta": {"type": "citations_delta", "citation": citations::write(&citation.source)},
        });
        write_event(out, Some("content_block_delta"), &data);
    }

    fn close(&mut self, out: &mut String) {
        if let Block::Open(_) = std::mem::replace(&mut self.block, Block::None) {
            let data = json!({"type": "content_block_stop", "index": self.index});
            write_event(out, Some("content_block_stop"), &data);
            self.index += 1;
        }
    }

    fn begin(&mut self, content: Content, out: &mut String) {
        self.close(out);
        match content {
            Content::Text(_) | Content::Refusal(_) => self.block = Block::Expected("text"),
            Content::Reasoning(_) => self.block = Block::Expected("thinking"),
            Content::ToolCall(call) => {
                self.has_calls = true;
                self.open(&tool_use(&call), "partial_json", out);
            }
            Content::Media(media) => {
                self.block = Block::Expected("text");
                self.append(&describe(&media), out);
            }
            Content::ToolResult(_) => {}
        }
    }

    fn finish(&mut self, stop: StopReason, usage: &Usage, out: &mut String) {
        self.close(out);
        let (reason, sequence) = stop_words(stop, self.has_calls);
        let data = json!({
            "type": "message_delta",
            "delta": {
                "stop_reason": reason,
                "stop_sequence": sequence,
                "stop_details": stop_details(Some(reason)),
            },
            "usage": usage_object(usage),
        });
        write_event(out, Some("message_delta"), &data);
        write_event(out, Some("message_stop"), &json!({"type": "message_stop"}));
    }
}

fn write_delta(start: &str, text: &str, out: &mut String) {
    out.push_str(start);
    write_text(out, text);
    out.push_str("}}\n\n");
}

impl StreamWriter for Writer {
    fn write(&mut self, event: StreamEvent, out: &mut String) {
        match event {
            StreamEvent::Start { usage, .. } => {
                let message = message(&self.caller, None, &usage);
                let data = json!({"type": "message_start", "message": message});
                write_event(out, Some("message_start"), &data);
            }
            StreamEvent::Begin(content) => self.begin(content, out),
            StreamEvent::Append(text) if text.is_empty() => {}
            StreamEvent::Append(text) => self.append(&text, out),
            StreamEvent::Sign(signature) => {
                if self.field(out) == Some("thinking") {
                    let text = signature.to_text(SignatureOrigin::Thinking);
                    write_delta(&self.delta_start("signature"), &text, out);
                }
            }
            StreamEvent::Cite(citation) => self.cite(&citation, out),
            StreamEvent::Finish { stop, usage } => self.finish(stop, &usage, out),
            StreamEvent::Error(error) => {
                let body = error_body(&ErrorBody {
                    status: 500,
                    message: &error.message,
                    kind: error_kind(&error),
                    param: None,
                    code: None,
                    request_id: &self.caller.request_id,
                });
                write_event(out, Some("error"), &body);
            }
        }
    }
}

/// The type of an error in the words of this protocol. Clients try again after some of them.
fn error_kind(error: &StreamError) -> &'static str {
    let kind = error.kind.to_ascii_lowercase();
    let means = |words: &[&str]| words.iter().any(|word| kind.contains(word));
    if means(&["overloaded", "unavailable", "capacity"]) {
        "overloaded_error"
    } else if means(&["rate_limit", "throttl", "exhausted", "quota"]) {
        "rate_limit_error"
    } else if means(&["invalid", "validation", "context_length"]) {
        "invalid_request_error"
    } else {
        "api_error"
    }
}
