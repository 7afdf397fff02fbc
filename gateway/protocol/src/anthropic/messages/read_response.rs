//! Converts Anthropic's Messages responses, complete or streamed, to the neutral conversation model.

use crate::anthropic::AnthropicUsage;
use crate::conversation::{
    BlockCitations, Content, Event, ReasoningText, Response, Signature, SignatureOrigin,
    StopReason, StreamError, StreamEvent, StreamReader, ToolCall,
};
use crate::json_view::Json;

/// Reads a complete Messages response. Returns `None` if the body is not a message.
pub(crate) fn read_response(body: &[u8]) -> Option<Response> {
    let message = Json::validated(body).filter(|it| it.at("content").is_list())?;
    let (mut reader, mut events) = (Reader::default(), Vec::new());
    reader.start(message, &mut events);
    reader.finish(&mut events);
    Response::from_events(events)
}

/// Reads why a message ended. Returns `None` if the message is unfinished or has failed.
fn stop_reason(reason: &str, sequence: Json<'_>) -> Option<StopReason> {
    match reason {
        "" => None,
        "stop_sequence" => Some(StopReason::StopSequence(sequence.text())),
        _ => StopReason::read(reason),
    }
}

/// Reads a content block. A block of an unknown type is recognized by its fields. Returns `None` if the block
/// has nothing for the client.
fn content(block: Json<'_>) -> Option<Content> {
    let [kind, text, id, name, input] = block.pick(["type", "text", "id", "name", "input"]);
    let reasoning = |field, origin| {
        Content::Reasoning(ReasoningText {
            text: block.at("thinking").text().unwrap_or_default(),
            signature: block
                .at(field)
                .text()
                .map(|data| Signature { origin, data }),
        })
    };
    match (kind.word(), name.text()) {
        ("text", _) => Some(Content::Text(text.text().unwrap_or_default().into())),
        ("thinking", _) => Some(reasoning("signature", SignatureOrigin::Thinking)),
        ("redacted_thinking", _) => Some(reasoning("data", SignatureOrigin::RedactedThinking)),
        (kind, _) if kind != "tool_use" && is_hosted(kind, id.word()) => None,
        (kind, Some(name)) if kind == "tool_use" || input.is_set() => Some(Content::ToolCall(
            ToolCall::function(id.text(), name, input.arguments()),
        )),
        _ => text.text().map(|it| Content::Text(it.into())),
    }
}

/// Returns true for the call or the result of a tool that runs at the provider.
fn is_hosted(kind: &str, id: &str) -> bool {
    matches!(kind, "server_tool_use" | "mcp_tool_use")
        || kind.ends_with("tool_result")
        || id.starts_with("srvtoolu_")
}

/// Reads the events of a streamed message.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    usage: AnthropicUsage,
    block: OpenBlock,
    cited: BlockCitations,
    stop: Option<StopReason>,
    is_done: bool,
}

/// The kind of content block that the next deltas of the stream extend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OpenBlock {
    /// No block is open, or the open block has had no content for the client.
    #[default]
    Skipped,
    Text,
    Reasoning,
    /// A tool call whose arguments have not arrived yet.
    EmptyCall,
    Call,
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        if self.is_done {
            return;
        }
        let data = Json(event.data.as_bytes());
        let kind = Some(data.at("type").word()).filter(|kind| !kind.is_empty());
        match kind.unwrap_or(event.name) {
            "message_start" => {
                self.start(data.at("message"), events);
                // Ignore a stop reason in the first event, or a stream that breaks off would count as
                // complete.
                self.stop = None;
            }
            "content_block_start" => self.begin(data.at("content_block"), events),
            "content_block_delta" => self.append(data.at("delta"), events),
            "content_block_stop" => self.close(events),
            "message_delta" => {
                self.usage.merge(data.at("usage").0);
                self.read_end(data.at("delta"), events);
            }
            "message_stop" => self.finish(events),
            "error" => {
                let error = data.at("error");
                let message = error.at("message").text().or_else(|| error.text());
                events.push(StreamEvent::Error(StreamError {
                    message: message.unwrap_or_default(),
                    kind: error.at("type").word().to_owned(),
                }));
                self.is_done = true;
            }
            _ => {}
        }
    }

    fn read_repeated(&mut self, text: String, events: &mut Vec<StreamEvent>) -> bool {
        if self.block == OpenBlock::Text {
            self.cited.add_text(&text);
        }
        events.push(StreamEvent::Append(text));
        true
    }

    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        if self.stop.is_some() && !self.is_done {
            self.finish(events);
        }
    }
}

impl Reader {
    /// Reads a message object. Even the message in `message_start` may contain complete blocks.
    fn start(&mut self, message: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [id, usage, blocks] = message.pick(["id", "usage", "content"]);
        self.usage.merge(usage.0);
        events.push(StreamEvent::Start {
            id: id.text().unwrap_or_default(),
            usage: self.usage.buckets().unwrap_or_default(),
        });
        blocks.items().for_each(|block| self.begin(block, events));
        self.read_end(message, events);
    }

    /// Opens a content block, and emits any content that the provider sends with the block's start.
    fn begin(&mut self, block: Json<'_>, events: &mut Vec<StreamEvent>) {
        self.close(events);
        let Some(mut content) = content(block) else {
            return;
        };
        self.block = match &mut content {
            Content::Text(text) => {
                self.cited.add_text(text);
                self.cited.add(block.at("citations"));
                OpenBlock::Text
            }
            Content::ToolCall(call) if call.arguments == "{}" => {
                call.arguments.clear();
                OpenBlock::EmptyCall
            }
            Content::ToolCall(_) => OpenBlock::Call,
            _ => OpenBlock::Reasoning,
        };
        events.extend(content.into_events());
    }

    fn append(&mut self, delta: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [text, thinking, json, signature, citation] =
            delta.pick(["text", "thinking", "partial_json", "signature", "citation"]);
        self.cited.add(citation);
        let text = text.text();
        if self.block == OpenBlock::Skipped {
            if text.is_none() {
                return;
            }
            self.block = OpenBlock::Text;
            events.push(StreamEvent::Begin(Content::Text("".into())));
        }
        if let Some(piece) = text
            .or_else(|| thinking.text())
            .or_else(|| json.arguments())
        {
            match self.block {
                OpenBlock::Text => self.cited.add_text(&piece),
                OpenBlock::EmptyCall => self.block = OpenBlock::Call,
                _ => {}
            }
            events.push(StreamEvent::Append(piece));
        }
        if let Some(data) = signature.text() {
            let origin = SignatureOrigin::Thinking;
            events.push(StreamEvent::Sign(Signature { origin, data }));
        }
    }

    fn close(&mut self, events: &mut Vec<StreamEvent>) {
        if std::mem::take(&mut self.block) == OpenBlock::EmptyCall {
            events.push(StreamEvent::Append("{}".to_owned()));
        }
        events.extend(self.cited.end_block().map(StreamEvent::Cite));
    }

    /// Reads why the message ended, from the message or from the delta of `message_delta`.
    fn read_end(&mut self, end: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [reason, sequence, details] =
            end.pick(["stop_reason", "stop_sequence", "stop_details"]);
        if let Some(text) = details.at("explanation").text() {
            self.close(events);
            events.extend(Content::Refusal(text.into()).into_events());
        }
        self.stop = stop_reason(reason.word(), sequence).or(self.stop.take());
    }

    fn finish(&mut self, events: &mut Vec<StreamEvent>) {
        self.close(events);
        events.push(StreamEvent::Finish {
            stop: self.stop.take().unwrap_or_default(),
            usage: self.usage.buckets().unwrap_or_default(),
        });
        self.is_done = true;
    }
}
