//! Reads responses of Converse, complete or as a stream.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use policy::Usage;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::usage::{reasoning_tokens, usage as read_usage, with_reasoning};
use crate::protocol::conversation::{
    Content, Event, Media, MediaKind, MediaSource, ReasoningText, Response, Signature,
    SignatureOrigin, StopReason, StreamError, StreamEvent, StreamReader, ToolCall,
};
use crate::protocol::json_view as view;

/// Most bytes of encrypted reasoning in a block of a stream. Longer reasoning is left out.
const REDACTED_MAX: usize = 4 * 1024 * 1024;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    #[serde(borrow)]
    output: Output<'a>,
    stop_reason: String,
    #[serde(borrow)]
    usage: Option<&'a RawValue>,
    #[serde(borrow)]
    additional_model_response_fields: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Output<'a> {
    #[serde(borrow)]
    message: Message<'a>,
}

#[derive(Deserialize)]
struct Message<'a> {
    #[serde(borrow)]
    content: Vec<Block<'a>>,
}

/// A part of a message. One of the fields is there.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Block<'a> {
    text: Option<String>,
    #[serde(borrow)]
    tool_use: Option<ToolUse<'a>>,
    reasoning_content: Option<Reasoning>,
    citations_content: Option<CitedText>,
    image: Option<Image>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ToolUse<'a> {
    tool_use_id: String,
    name: String,
    #[serde(borrow)]
    input: Option<&'a RawValue>,
    /// `server_tool_use` if the provider runs the tool itself.
    r#type: Option<String>,
}

/// Reasoning, whole or a piece of it. One of the fields is there.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reasoning {
    reasoning_text: Option<SignedText>,
    text: Option<String>,
    signature: Option<String>,
    redacted_content: Option<String>,
}

#[derive(Deserialize)]
struct SignedText {
    text: String,
    signature: Option<String>,
}

#[derive(Deserialize)]
struct CitedText {
    #[serde(default)]
    content: Vec<TextBlock>,
}

#[derive(Deserialize)]
struct TextBlock {
    text: Option<String>,
}

#[derive(Deserialize)]
struct Image {
    format: String,
    source: ImageSource,
}

#[derive(Deserialize)]
struct ImageSource {
    bytes: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BlockStart<'a> {
    content_block_index: u64,
    #[serde(borrow)]
    start: Block<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BlockDelta {
    content_block_index: u64,
    delta: Delta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Delta {
    text: Option<String>,
    tool_use: Option<InputDelta>,
    reasoning_content: Option<Reasoning>,
}

#[derive(Deserialize)]
struct InputDelta {
    input: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MessageStop<'a> {
    stop_reason: String,
    #[serde(borrow)]
    additional_model_response_fields: Option<&'a RawValue>,
}

/// Reads a complete response. `None` if it is none, or if the model's output was malformed.
pub(crate) fn read_response(body: &[u8]) -> Option<Response> {
    let body: Body<'_> = serde_json::from_slice(body).ok()?;
    let blocks = body.output.message.content.into_iter();
    let content: Vec<Content> = blocks.filter_map(Block::into_content).collect();
    let has_calls = content
        .iter()
        .any(|content| matches!(content, Content::ToolCall(_)));
    let fields = raw(body.additional_model_response_fields);
    Some(Response {
        // It is in a header, `x-amzn-requestid`.
        id: String::new(),
        parts: content.into_iter().map(Into::into).collect(),
        stop: stop_reason(&body.stop_reason, fields, has_calls)?,
        usage: with_reasoning(
            read_usage(raw(body.usage)).unwrap_or_default(),
            reasoning_tokens(fields),
        ),
    })
}

fn raw(value: Option<&RawValue>) -> &[u8] {
    value.map_or(b"", |value| value.get().as_bytes())
}

/// Why the model stopped; `None` if its output was malformed. `fields` are those of the model's own
/// response that the request asked for.
fn stop_reason(reason: &str, fields: &[u8], has_calls: bool) -> Option<StopReason> {
    Some(match reason {
        "max_tokens" => StopReason::MaxTokens,
        "model_context_window_exceeded" => StopReason::ContextWindow,
        "guardrail_intervened" | "content_filtered" | "refusal" => StopReason::Refusal,
        "malformed_model_output" | "malformed_tool_use" => return None,
        "stop_sequence" => {
            let text = view::field(fields, b"stop_sequence").and_then(view::owned_text);
            StopReason::StopSequence(text)
        }
        // Some models end their turn although they call tools.
        _ if has_calls => StopReason::ToolCalls,
        _ => StopReason::End,
    })
}

impl Block<'_> {
    /// `None` for empty text and what only the provider uses.
    fn into_content(self) -> Option<Content> {
        if let Some(tool) = self.tool_use {
            return tool.into_call().map(Content::ToolCall);
        }
        if let Some(reasoning) = self.reasoning_content {
            return reasoning.into_content();
        }
        if let Some(image) = self.image {
            return Some(Content::Media(Media {
                kind: MediaKind::Image,
                source: MediaSource::Inline {
                    media_type: format!("image/{}", image.format),
                    data: image.source.bytes?,
                },
                name: None,
                detail: None,
            }));
        }
        let cited = self.citations_content.map(|cited| {
            let texts = cited.content.into_iter().filter_map(|block| block.text);
            texts.collect()
        });
        let text = self.text.or(cited)?;
        (!text.is_empty()).then_some(Content::Text(text))
    }
}

impl ToolUse<'_> {
    /// `None` if the provider runs the tool itself.
    fn into_call(self) -> Option<ToolCall> {
        let arguments = self.input.map_or("{}", RawValue::get).to_owned();
        self.r#type.is_none().then_some(ToolCall {
            id: self.tool_use_id,
            name: self.name,
            arguments,
            is_custom: false,
        })
    }
}

impl Reasoning {
    fn into_content(self) -> Option<Content> {
        let (text, signature) = match self.reasoning_text {
            Some(signed) => (signed.text, signed.signature.map(signature)),
            None => (String::new(), Some(redacted(self.redacted_content?))),
        };
        Some(Content::Reasoning(ReasoningText { text, signature }))
    }
}

fn signature(data: String) -> Signature {
    Signature {
        origin: SignatureOrigin::Converse,
        data,
    }
}

fn redacted(data: String) -> Signature {
    Signature {
        origin: SignatureOrigin::RedactedConverse,
        data,
    }
}

/// The part of a stream that is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Open {
    Text,
    Reasoning,
    /// Whether it has arguments so far.
    ToolCall(bool),
}

/// Reads the events of `converse-stream`. Blocks follow one another, and only those of tools have a
/// `contentBlockStart`.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The current block: its index and what it is.
    open: Option<(u64, Open)>,
    /// The encrypted reasoning of the current block. Each of its pieces is encoded by itself.
    redacted: Vec<u8>,
    has_calls: bool,
    /// From `messageStop`.
    stop: Option<(StopReason, u64)>,
    /// From `metadata`, which follows `messageStop`.
    usage: Option<Usage>,
    is_over: bool,
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        if self.is_over {
            return;
        }
        match event.name {
            "messageStart" => events.push(StreamEvent::Start {
                id: String::new(),
                usage: Usage::default(),
            }),
            "contentBlockStart" => self.start(event.data, events),
            "contentBlockDelta" => self.delta(event.data, events),
            "contentBlockStop" => self.close(events),
            "messageStop" => self.message_stop(event.data, events),
            "metadata" => {
                let usage = view::field(event.data.as_bytes(), b"usage").unwrap_or_default();
                self.usage = Some(read_usage(usage).unwrap_or_default());
                self.finish(events);
            }
            name if name.ends_with("Exception") => {
                let message = view::field(event.data.as_bytes(), b"message");
                let message = message.and_then(view::owned_text).unwrap_or_default();
                self.fail(name, message, events);
            }
            _ => {}
        }
    }

    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        self.usage.get_or_insert_default();
        self.finish(events);
    }
}

impl Reader {
    fn start(&mut self, data: &str, events: &mut Vec<StreamEvent>) {
        let Ok(block) = serde_json::from_str::<BlockStart<'_>>(data) else {
            return;
        };
        self.close(events);
        if let Some(mut call) = block.start.tool_use.and_then(ToolUse::into_call) {
            call.arguments.clear();
            events.push(StreamEvent::Begin(Content::ToolCall(call)));
            self.open = Some((block.content_block_index, Open::ToolCall(false)));
            self.has_calls = true;
        }
    }

    fn delta(&mut self, data: &str, events: &mut Vec<StreamEvent>) {
        let Ok(block) = serde_json::from_str::<BlockDelta>(data) else {
            return;
        };
        let (index, delta) = (block.content_block_index, block.delta);
        if let Some(tool) = delta.tool_use.filter(|tool| !tool.input.is_empty()) {
            // Other indexes are those of tools that the provider runs itself.
            if let Some((open, Open::ToolCall(has_arguments))) = &mut self.open
                && *open == index
            {
                *has_arguments = true;
                events.push(StreamEvent::Append(tool.input));
            }
        }
        if let Some(text) = delta.text.filter(|text| !text.is_empty()) {
            self.continue_with(index, Open::Text, events);
            events.push(StreamEvent::Append(text));
        }
        if let Some(reasoning) = delta.reasoning_content {
            self.reasoning(index, reasoning, events);
        }
    }

    fn reasoning(&mut self, index: u64, piece: Reasoning, events: &mut Vec<StreamEvent>) {
        if let Some(text) = piece.text.filter(|text| !text.is_empty()) {
            self.continue_with(index, Open::Reasoning, events);
            events.push(StreamEvent::Append(text));
        }
        if let Some(signed) = piece.signature.map(signature) {
            self.continue_with(index, Open::Reasoning, events);
            events.push(StreamEvent::Sign(signed));
        } else if let Some(Ok(bytes)) = piece.redacted_content.map(|it| STANDARD.decode(it)) {
            self.continue_with(index, Open::Reasoning, events);
            if self.redacted.len() <= REDACTED_MAX {
                self.redacted.extend(bytes);
            }
        }
    }

    /// Begins a block of text or reasoning unless it is the current one.
    fn continue_with(&mut self, index: u64, kind: Open, events: &mut Vec<StreamEvent>) {
        if self.open == Some((index, kind)) {
            return;
        }
        self.close(events);
        self.open = Some((index, kind));
        events.push(StreamEvent::Begin(match kind {
            Open::Reasoning => Content::Reasoning(ReasoningText::default()),
            _ => Content::Text(String::new()),
        }));
    }

    /// Ends the current block. A tool without arguments has no deltas.
    fn close(&mut self, events: &mut Vec<StreamEvent>) {
        let bytes = std::mem::take(&mut self.redacted);
        if (1..=REDACTED_MAX).contains(&bytes.len()) {
            events.push(StreamEvent::Sign(redacted(STANDARD.encode(bytes))));
        }
        if let Some((_, Open::ToolCall(false))) = self.open.take() {
            events.push(StreamEvent::Append("{}".to_owned()));
        }
    }

    fn message_stop(&mut self, data: &str, events: &mut Vec<StreamEvent>) {
        let Ok(message) = serde_json::from_str::<MessageStop<'_>>(data) else {
            return;
        };
        self.close(events);
        let fields = raw(message.additional_model_response_fields);
        match stop_reason(&message.stop_reason, fields, self.has_calls) {
            Some(stop) => {
                self.stop = Some((stop, reasoning_tokens(fields)));
                self.finish(events);
            }
            None => {
                let reason = "the model's output was malformed".to_owned();
                self.fail(&message.stop_reason, reason, events);
            }
        }
    }

    /// Ends the response once both its stop reason and its usage are known.
    fn finish(&mut self, events: &mut Vec<StreamEvent>) {
        if let Some(usage) = self.usage
            && let Some((stop, reasoning)) = self.stop.take()
        {
            self.is_over = true;
            events.push(StreamEvent::Finish {
                stop,
                usage: with_reasoning(usage, reasoning),
            });
        }
    }

    fn fail(&mut self, kind: &str, message: String, events: &mut Vec<StreamEvent>) {
        self.is_over = true;
        events.push(StreamEvent::Error(StreamError {
            message,
            kind: kind.to_owned(),
        }));
    }
}

#[cfg(test)]
mod tests;
