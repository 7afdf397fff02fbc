//! Converts responses of Bedrock's Converse API, complete or streamed, to the neutral conversation model.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use policy::Usage;

use super::usage::{reasoning_tokens, usage as read_usage, with_reasoning};
use crate::conversation::{
    BlockCitations, Content, Event, Media, MediaSource, ReasoningText, Response, Signature,
    SignatureOrigin, StopReason, StreamError, StreamEvent, StreamReader, ToolCall,
};
use crate::json_view::{self as view, Json};

/// The maximum bytes of encrypted reasoning in one streamed block. Longer reasoning is left out.
const REDACTED_MAX: usize = 4 * 1024 * 1024;

/// Reads a complete Converse response. Returns `None` if the body is invalid, or if the stop reason reports
/// malformed output.
pub fn read_response(body: &[u8]) -> Option<Response> {
    let [output, reason, usage, fields] = Json::validated(body)?.pick([
        "output",
        "stopReason",
        "usage",
        "additionalModelResponseFields",
    ]);
    let blocks = output.at("message").at("content");
    if !blocks.is_list() || !reason.is_set() {
        return None;
    }
    // The response's id stays empty, because Bedrock sends it only in the header `x-amzn-requestid`.
    let mut response = Response::default();
    let (mut cited, mut has_calls) = (BlockCitations::default(), false);
    for block in blocks.items() {
        for content in contents(block, &mut cited) {
            has_calls |= matches!(content, Content::ToolCall(_));
            response.parts.push(content.into());
        }
        response.citations.extend(cited.end_block());
    }
    response.stop = stop_reason(reason.word(), fields.0, has_calls)?;
    response.usage = with_reasoning(
        read_usage(usage.0).unwrap_or_default(),
        reasoning_tokens(fields.0),
    );
    Some(response)
}

/// Returns why the model stopped, or `None` if its output was malformed. `fields` is the JSON of
/// `additionalModelResponseFields`.
fn stop_reason(reason: &str, fields: &[u8], has_calls: bool) -> Option<StopReason> {
    Some(match StopReason::read(reason)? {
        _ if reason == "stop_sequence" => {
            let text = view::field(fields, b"stop_sequence").and_then(view::owned_text);
            StopReason::StopSequence(text)
        }
        // Some models report `end_turn` although they have called tools.
        StopReason::End | StopReason::ToolCalls if has_calls => StopReason::ToolCalls,
        StopReason::ToolCalls => StopReason::End,
        stop => stop,
    })
}

/// Reads a complete content block. All fields are read, so that an empty field cannot hide another.
fn contents(block: Json<'_>, cited: &mut BlockCitations) -> Vec<Content> {
    let [thought, text, quoted, image, tool] = block.pick([
        "reasoningContent",
        "text",
        "citationsContent",
        "image",
        "toolUse",
    ]);
    let pieces = quoted
        .at("content")
        .items()
        .filter_map(|it| it.at("text").text());
    let text = text.text().unwrap_or_else(|| pieces.collect());
    cited.add_text(&text);
    cited.add(quoted.at("citations"));
    let contents = [
        whole_reasoning(thought).map(Content::Reasoning),
        (!text.is_empty()).then_some(Content::Text(text.into())),
        read_image(image).map(Content::Media),
        client_call(tool).map(Content::ToolCall),
    ];
    contents.into_iter().flatten().collect()
}

/// Reads a `toolUse` block as a call for the client. Returns `None` if the provider runs the tool itself.
fn client_call(tool: Json<'_>) -> Option<ToolCall> {
    let [kind, id, name, input] = tool.pick(["type", "toolUseId", "name", "input"]);
    let name = name.text().filter(|_| kind.word() != "server_tool_use")?;
    Some(ToolCall::function(id.text(), name, input.arguments()))
}

fn read_image(image: Json<'_>) -> Option<Media> {
    Some(Media::image(MediaSource::Inline {
        data: image.at("source").at("bytes").text()?,
        media_type: format!("image/{}", image.at("format").word()),
    }))
}

fn whole_reasoning(reasoning: Json<'_>) -> Option<ReasoningText> {
    let [text, signed] = reasoning.at("reasoningText").pick(["text", "signature"]);
    let hidden = || reasoning.at("redactedContent").text().map(redacted);
    let read = ReasoningText {
        text: text.text().unwrap_or_default(),
        signature: signed.text().map(signature).or_else(hidden),
    };
    (read != ReasoningText::default()).then_some(read)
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

/// The kind of content block that the stream is currently sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockKind {
    Text,
    Reasoning,
    /// A tool call. The flag is true once some of its arguments have arrived.
    ToolCall(bool),
}

/// Reads the events of `converse-stream`. Blocks follow one another, and only those of tools have a
/// `contentBlockStart`.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The index and the kind of the open content block.
    open: Option<(usize, BlockKind)>,
    cited: BlockCitations,
    /// The decoded bytes of the open block's encrypted reasoning. Each delta is separate base64.
    redacted: Vec<u8>,
    has_calls: bool,
    /// The stop reason and the number of reasoning tokens, once `messageStop` has arrived.
    stop: Option<(StopReason, u64)>,
    /// The usage in the `metadata` event, which follows `messageStop`.
    usage: Option<Usage>,
    is_over: bool,
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        if self.is_over {
            return;
        }
        let data = Json(event.data.as_bytes());
        match event.name {
            "messageStart" => events.push(StreamEvent::Start {
                id: String::new(),
                usage: Usage::default(),
            }),
            "contentBlockStart" => self.start(data, events),
            "contentBlockDelta" => self.delta(data, events),
            "contentBlockStop" => self.end_block(events),
            "messageStop" => self.message_stop(data, events),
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
    fn start(&mut self, data: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [index, start] = data.pick(["contentBlockIndex", "start"]);
        let index = index.index().unwrap_or(0);
        self.end_block(events);
        self.text(index, start.at("text"), events);
        if let Some(mut call) = client_call(start.at("toolUse")) {
            if call.arguments == "{}" {
                call.arguments.clear();
            }
            self.open = Some((index, BlockKind::ToolCall(!call.arguments.is_empty())));
            self.has_calls = true;
            events.extend(Content::ToolCall(call).into_events());
        }
    }

    fn delta(&mut self, data: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [index, delta] = data.pick(["contentBlockIndex", "delta"]);
        let index = index.index().unwrap_or(0);
        let [tool, text, reasoning, citation] =
            delta.pick(["toolUse", "text", "reasoningContent", "citation"]);
        // Input for another block index belongs to a tool that the provider runs itself, and is skipped.
        if let Some(input) = tool.at("input").arguments()
            && let Some((open, BlockKind::ToolCall(has_arguments))) = &mut self.open
            && *open == index
        {
            *has_arguments = true;
            events.push(StreamEvent::Append(input));
        }
        self.text(index, text, events);
        self.reasoning(index, reasoning, events);
        self.cited.add(citation);
    }

    fn text(&mut self, index: usize, piece: Json<'_>, events: &mut Vec<StreamEvent>) {
        if let Some(text) = piece.text() {
            self.continue_with(index, BlockKind::Text, events);
            self.cited.add_text(&text);
            events.push(StreamEvent::Append(text));
        }
    }

    fn reasoning(&mut self, index: usize, piece: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [text, signed, hidden] = piece.pick(["text", "signature", "redactedContent"]);
        if let Some(text) = text.text() {
            self.continue_with(index, BlockKind::Reasoning, events);
            events.push(StreamEvent::Append(text));
        }
        if let Some(signed) = signed.text().map(signature) {
            self.continue_with(index, BlockKind::Reasoning, events);
            events.push(StreamEvent::Sign(signed));
        } else if let Some(Ok(bytes)) = hidden.text().map(|it| STANDARD.decode(it)) {
            self.continue_with(index, BlockKind::Reasoning, events);
            if self.redacted.len() <= REDACTED_MAX {
                self.redacted.extend(bytes);
            }
        }
    }

    /// Ends the open block and emits its citations. A citation may arrive before its text, so the cited
    /// passage is known only at the end of the block.
    fn end_block(&mut self, events: &mut Vec<StreamEvent>) {
        self.close(events);
        events.extend(self.cited.end_block().map(StreamEvent::Cite));
    }

    /// Begins a block of text or reasoning, unless that block is already open.
    fn continue_with(&mut self, index: usize, kind: BlockKind, events: &mut Vec<StreamEvent>) {
        if self.open == Some((index, kind)) {
            return;
        }
        self.close(events);
        self.open = Some((index, kind));
        events.push(StreamEvent::Begin(match kind {
            BlockKind::Reasoning => Content::Reasoning(ReasoningText::default()),
            _ => Content::Text("".into()),
        }));
    }

    /// Ends the open block. A tool call that had no deltas gets the arguments `{}`.
    fn close(&mut self, events: &mut Vec<StreamEvent>) {
        let bytes = std::mem::take(&mut self.redacted);
        if (1..=REDACTED_MAX).contains(&bytes.len()) {
            events.push(StreamEvent::Sign(redacted(STANDARD.encode(bytes))));
        }
        if let Some((_, BlockKind::ToolCall(false))) = self.open.take() {
            events.push(StreamEvent::Append("{}".to_owned()));
        }
    }

    fn message_stop(&mut self, data: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [kind, Json(fields)] = data.pick(["stopReason", "additionalModelResponseFields"]);
        self.end_block(events);
        match stop_reason(kind.word(), fields, self.has_calls) {
            Some(stop) => {
                self.stop = Some((stop, reasoning_tokens(fields)));
                self.finish(events);
            }
            None => {
                let reason = "the model's output was malformed".to_owned();
                self.fail(kind.word(), reason, events);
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
