//! Converts a stream of the Responses API to neutral events.
//!
//! The API may interleave the deltas of several output items, but neutral parts follow one another. So the
//! reader streams only one open item. The API repeats each item in full when it is done, and the other items
//! are taken from that repetition. Content is emitted at most once.
//!
//! For example, call 1 begins and ends while call 0 is open. Its deltas are ignored, and it is emitted whole
//! after call 0.

use std::collections::BTreeSet;

use policy::Usage;

use super::read_response::{Body, Output, is_commentary};
use crate::conversation::{
    CITATIONS_MAX, Citation, Content, Event, ReasoningText, StreamError, StreamEvent, StreamReader,
};
use crate::json_view::{self as view, Json};
use crate::openai::annotations;

/// Reads the events of a Responses stream, and emits one output item at a time.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    has_started: bool,
    has_content: bool,
    is_over: bool,
    /// True after a `response.failed` without an error. A later event may still bring the error.
    awaits_reason: bool,
    has_refusal: bool,
    has_cited: bool,
    calls: usize,
    /// The characters of all text so far. `item_start` and `part_start` hold this count as it was at the
    /// start of the open item and the open part.
    length: usize,
    item_start: usize,
    part_start: usize,
    /// The citations streamed for the open item, in case its `done` event does not repeat them.
    announced: Vec<Citation>,
    /// True if the request asked for JSON output, in which case commentary messages are left out.
    is_json: bool,
    /// The `output_index` of the open item, whose deltas are being emitted.
    index: Option<u64>,
    /// The open content part within the open item.
    part: Option<OpenPart>,
    /// The indexes of items whose deltas are ignored: items that began while another item was open, and
    /// commentary before JSON output.
    unstreamed: BTreeSet<u64>,
    /// Finished items that are emitted as soon as the open item ends.
    waiting: Vec<Output>,
}

/// The content part that deltas are currently appended to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OpenPart {
    kind: PartKind,
    /// The part's `content_index` or `summary_index` within its item.
    index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartKind {
    Text,
    Refusal,
    Summary,
    Reasoning,
    /// A call that has no arguments yet.
    EmptyCall,
    Call,
}

/// The fields of a stream event that the reader uses.
#[derive(Debug, Default)]
struct EventBody<'a> {
    kind: &'a str,
    output_index: Option<u64>,
    content_index: Option<u64>,
    summary_index: Option<u64>,
    delta: Json<'a>,
    item: Json<'a>,
    annotation: Json<'a>,
    response: Json<'a>,
}

impl<'a> EventBody<'a> {
    fn new(event: &Event<'a>) -> Self {
        let mut body = EventBody {
            kind: event.name,
            ..Self::default()
        };
        for (name, value) in view::fields(event.data.as_bytes()) {
            match name {
                b"type" if view::is_set(value) => body.kind = Json(value).word(),
                b"output_index" => body.output_index = view::count(value),
                b"content_index" => body.content_index = view::count(value),
                b"summary_index" => body.summary_index = view::count(value),
                b"delta" => body.delta = Json(value),
                b"item" => body.item = Json(value),
                b"annotation" => body.annotation = Json(value),
                b"response" => body.response = Json(value),
                _ => {}
            }
        }
        body
    }
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        if self.is_over {
            return;
        }
        let body = EventBody::new(event);
        match body.kind {
            "response.created" | "response.in_progress" | "response.queued" => {
                self.start(body.response, events);
            }
            "response.output_item.added" => self.begin_item(&body, events),
            "response.output_item.done" => self.end_item(&body, events),
            "response.output_text.delta" => self.read_piece(PartKind::Text, &body, events),
            "response.output_text.annotation.added"
                if !self.is_other_item(&body) && !self.is_unstreamed(&body) =>
            {
                let cited = annotations::read(body.annotation);
                self.announced
                    .extend(cited.map(|it| it.after(self.part_start)));
                self.announced.truncate(CITATIONS_MAX);
            }
            "response.refusal.delta" => self.read_piece(PartKind::Refusal, &body, events),
            "response.reasoning_summary_text.delta" => {
                self.read_piece(PartKind::Summary, &body, events);
            }
            "response.reasoning_text.delta" => {
                self.read_piece(PartKind::Reasoning, &body, events);
            }
            "response.function_call_arguments.delta" | "response.custom_tool_call_input.delta" => {
                self.read_piece(PartKind::Call, &body, events);
            }
            "response.completed" | "response.incomplete" => self.finish(&body, events),
            "response.failed"
                if !Json(event.data.as_bytes())
                    .at("response")
                    .at("error")
                    .is_set() =>
            {
                self.awaits_reason = true;
            }
            "response.failed" | "response.cancelled" | "error" => {
                self.is_over = true;
                events.push(StreamEvent::Error(read_error(Json(event.data.as_bytes()))));
            }
            _ => {}
        }
    }

    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        if self.awaits_reason && !std::mem::replace(&mut self.is_over, true) {
            events.push(StreamEvent::Error(StreamError::default()));
        }
    }
}

impl Reader {
    fn start(&mut self, response: Json<'_>, events: &mut Vec<StreamEvent>) {
        if !self.has_started {
            self.has_started = true;
            let response = Body(response);
            self.is_json = response.is_json();
            events.push(StreamEvent::Start {
                id: response.id(),
                usage: Usage::default(),
            });
        }
    }

    fn begin_item(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        if self.index.is_some() || self.is_json && is_commentary(event.item) {
            self.unstreamed.extend(event.output_index);
            return;
        }
        self.start(Json::default(), events);
        self.index = event.output_index;
        // Only a tool call begins with its item. A text part begins with its first delta.
        let mut item = Output::read(event.item, self.is_json).unwrap_or_default();
        if let Some(Content::ToolCall(mut call)) = item.contents.pop() {
            call.arguments.clear();
            self.begin(Content::ToolCall(call), PartKind::EmptyCall, 0, events);
        }
    }

    fn begin(
        &mut self,
        content: Content,
        kind: PartKind,
        index: u64,
        events: &mut Vec<StreamEvent>,
    ) {
        self.note(&content);
        if self.part.is_none() {
            self.item_start = self.length;
        }
        self.part_start = self.length;
        self.part = Some(OpenPart { kind, index });
        events.push(StreamEvent::Begin(content));
    }

    fn note(&mut self, content: &Content) {
        self.has_content = true;
        self.has_refusal |= matches!(content, Content::Refusal(_));
        self.calls += usize::from(matches!(content, Content::ToolCall(_)));
        if let Content::Text(text) = content {
            self.length += text.chars().count();
        }
    }

    fn read_piece(&mut self, kind: PartKind, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let piece = event.delta.text().unwrap_or_default();
        if piece.is_empty() || self.is_other_item(event) || self.is_unstreamed(event) {
            return;
        }
        self.start(Json::default(), events);
        self.index = self.index.or(event.output_index);
        let index = event.summary_index.or(event.content_index).unwrap_or(0);
        let open = self.part;
        match (kind, open.map(|part| part.kind)) {
            (PartKind::Call, Some(PartKind::EmptyCall | PartKind::Call)) => {}
            // A tool call without an `output_item.added` event is read from its `done` event.
            (PartKind::Call, _) => return,
            // Some servers send both the reasoning and its summary. Only the first to arrive is used.
            (PartKind::Summary, Some(PartKind::Reasoning))
            | (PartKind::Reasoning, Some(PartKind::Summary)) => return,
            _ if open == Some(OpenPart { kind, index }) => {}
            (PartKind::Summary | PartKind::Reasoning, Some(known)) if known == kind => {
                events.push(StreamEvent::Append("\n\n".to_owned()));
            }
            _ => {
                let content = match kind {
                    PartKind::Text => Content::Text("".into()),
                    PartKind::Refusal => Content::Refusal("".into()),
                    _ => Content::Reasoning(ReasoningText::default()),
                };
                self.begin(content, kind, index, events);
            }
        }
        self.part = Some(OpenPart { kind, index });
        if kind == PartKind::Text {
            self.length += piece.chars().count();
        }
        events.push(StreamEvent::Append(piece));
    }

    /// Returns true if the event belongs to an item other than the open item.
    fn is_other_item(&self, event: &EventBody<'_>) -> bool {
        let indexes = self.index.zip(event.output_index);
        indexes.is_some_and(|(open, index)| open != index)
    }

    fn is_unstreamed(&self, event: &EventBody<'_>) -> bool {
        event
            .output_index
            .is_some_and(|index| self.unstreamed.contains(&index))
    }

    fn end_item(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let item = Output::read(event.item, self.is_json);
        let has_begun = self.part.is_some() && !self.is_other_item(event);
        let Some(item) = item.or_else(|| has_begun.then(Output::default)) else {
            self.is_over = true;
            events.push(StreamEvent::Error(StreamError {
                message: "a tool call of the provider has no name".to_owned(),
                kind: String::new(),
            }));
            return;
        };
        if self.is_other_item(event) {
            self.waiting.push(item);
        } else if self.is_unstreamed(event) {
            self.read_whole(item, events);
        } else {
            self.close_item(item, events);
        }
    }

    /// Ends the open item, emitting any content that its deltas lacked. Then emits the waiting items.
    fn close_item(&mut self, mut item: Output, events: &mut Vec<StreamEvent>) {
        self.index = None;
        let announced = std::mem::take(&mut self.announced);
        if item.citations.is_empty() {
            self.cite(announced, 0, events);
        }
        match self.part.take().map(|part| part.kind) {
            None => self.read_whole(item, events),
            Some(PartKind::EmptyCall) => {
                if let Some(Content::ToolCall(call)) = item.contents.pop() {
                    events.push(StreamEvent::Append(call.arguments));
                }
            }
            Some(PartKind::Summary | PartKind::Reasoning) => {
                if let Some(Content::Reasoning(reasoning)) = item.contents.pop() {
                    events.extend(reasoning.signature.map(StreamEvent::Sign));
                }
            }
            Some(PartKind::Text) => {
                let streamed = self.length - self.item_start;
                self.read_contents(unread(item.contents, streamed, 0), events);
                self.cite(item.citations, self.item_start, events);
            }
            Some(PartKind::Refusal | PartKind::Call) => {}
        }
        for item in std::mem::take(&mut self.waiting) {
            self.read_whole(item, events);
        }
    }

    fn read_whole(&mut self, item: Output, events: &mut Vec<StreamEvent>) {
        let offset = self.length;
        self.read_contents(item.contents, events);
        self.cite(item.citations, offset, events);
    }

    fn read_contents(&mut self, contents: Vec<Content>, events: &mut Vec<StreamEvent>) {
        self.start(Json::default(), events);
        for content in contents {
            self.note(&content);
            events.extend(content.into_events());
        }
    }

    fn cite(&mut self, citations: Vec<Citation>, offset: usize, events: &mut Vec<StreamEvent>) {
        self.has_cited |= !citations.is_empty();
        events.extend(
            citations
                .into_iter()
                .map(|it| StreamEvent::Cite(it.after(offset))),
        );
    }

    /// Handles the final event. Some servers send all or part of the output only in that event.
    fn finish(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let response = Body(event.response);
        self.start(event.response, events);
        let mut items = (0..).zip(event.response.at("output").items());
        let open = items.find(|(index, _)| Some(*index) == self.index);
        let open = open.and_then(|(_, item)| Output::read(item, self.is_json));
        self.close_item(open.unwrap_or_default(), events);
        let output = response.output(self.is_json).unwrap_or_default();
        let rest = if self.has_content {
            unread(output.contents, self.length, self.calls)
        } else {
            output.contents
        };
        self.read_contents(rest, events);
        if !self.has_cited {
            self.cite(output.citations, 0, events);
        }
        self.is_over = true;
        events.push(StreamEvent::Finish {
            stop: response.stop_reason(self.has_refusal, self.calls > 0),
            usage: response.usage(),
        });
    }
}

/// Returns the texts and tool calls that remain after the `characters` and `calls` already streamed.
fn unread(mut contents: Vec<Content>, mut characters: usize, mut calls: usize) -> Vec<Content> {
    contents.retain(|content| {
        let (left, size) = match content {
            Content::Text(text) => (&mut characters, text.chars().count()),
            Content::ToolCall(_) => (&mut calls, 1),
            _ => return false,
        };
        let is_unread = *left == 0;
        *left = left.saturating_sub(size);
        is_unread
    });
    contents
}

/// Reads the error of a failed response or an error event. The error's fields may be at the top level.
fn read_error(event: Json<'_>) -> StreamError {
    let error = match event.pick(["response", "error"]) {
        [response, _] if response.is_set() => response.at("error"),
        [_, error] if error.is_set() => error,
        _ => event,
    };
    let [message, code, kind] = error.pick(["message", "code", "type"]);
    let code = code.text().or_else(|| Some(code.index()?.to_string()));
    StreamError {
        message: message.text().unwrap_or_default(),
        kind: code.or_else(|| kind.text()).unwrap_or_default(),
    }
}
