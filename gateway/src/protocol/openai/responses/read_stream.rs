//! Reads streamed responses.

use std::borrow::Cow;
use std::collections::BTreeSet;

use policy::Usage;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::read_response::{Body, Item};
use crate::protocol::conversation::{
    Content, Event, Part, ReasoningText, Response, StreamError, StreamEvent, StreamReader,
};

/// Reads the events of a stream.
///
/// Each item is repeated as a whole when it is done. So pieces of an item are only read while no
/// other one is open, and what was not read of it is taken from the whole.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    has_started: bool,
    has_content: bool,
    is_over: bool,
    has_refusal: bool,
    has_call: bool,
    /// JSON was requested, so commentary is left out.
    is_json: bool,
    /// The `output_index` of the item that is read.
    index: Option<u64>,
    /// The part of it that is read.
    part: Option<OpenPart>,
    /// Items that began while that one was open, and commentary on JSON. Their pieces are not read.
    late: BTreeSet<u64>,
    /// Those of them that are done already.
    waiting: Vec<Item>,
}

/// The part that pieces are added to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OpenPart {
    kind: PartKind,
    /// Its place in the item.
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

/// An event, as far as it is read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct EventBody<'a> {
    #[serde(borrow)]
    r#type: Option<Cow<'a, str>>,
    output_index: Option<u64>,
    content_index: Option<u64>,
    summary_index: Option<u64>,
    #[serde(borrow)]
    delta: Option<&'a RawValue>,
    #[serde(borrow)]
    item: Option<&'a RawValue>,
    #[serde(borrow)]
    response: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

impl EventBody<'_> {
    /// The item of the event. One that is absent or not valid has no content.
    fn item(&self) -> Item {
        let item = self
            .item
            .and_then(|item| serde_json::from_str(item.get()).ok());
        item.unwrap_or(Item::Hosted)
    }
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        let Ok(body) = serde_json::from_str::<EventBody<'_>>(event.data) else {
            return;
        };
        if self.is_over {
            return;
        }
        let kind = body.r#type.as_deref().unwrap_or(event.name);
        match kind {
            "response.created" | "response.in_progress" | "response.queued" => {
                self.start(body.response, events);
            }
            "response.output_item.added" => self.begin_item(&body, events),
            "response.output_item.done" => self.end_item(&body, events),
            "response.output_text.delta" => self.read_piece(PartKind::Text, &body, events),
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
            "response.failed" | "response.cancelled" | "error" => {
                self.is_over = true;
                events.push(StreamEvent::Error(read_error(&body, event.data)));
            }
            _ => {}
        }
    }

    fn end(&mut self, _: &mut Vec<StreamEvent>) {}
}

impl Reader {
    fn start(&mut self, response: Option<&RawValue>, events: &mut Vec<StreamEvent>) {
        if !self.has_started {
            self.has_started = true;
            let response = read_body(response);
            self.is_json = response.is_json();
            events.push(StreamEvent::Start {
                id: response.id.unwrap_or_default(),
                usage: Usage::default(),
            });
        }
    }

    fn begin_item(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let item = event.item();
        if self.index.is_some() || self.is_left_out(&item) {
            self.late.extend(event.output_index);
            return;
        }
        self.start(None, events);
        self.index = event.output_index;
        if !matches!(
            item,
            Item::FunctionCall { .. } | Item::CustomToolCall { .. }
        ) {
            // Texts begin with their first piece.
            return;
        }
        for mut content in item.into_parts() {
            if let Content::ToolCall(call) = &mut content {
                call.arguments.clear();
            }
            self.begin(content, PartKind::EmptyCall, 0, events);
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
        self.part = Some(OpenPart { kind, index });
        events.push(StreamEvent::Begin(content));
    }

    fn note(&mut self, content: &Content) {
        self.has_content = true;
        self.has_refusal |= matches!(content, Content::Refusal(_));
        self.has_call |= matches!(content, Content::ToolCall(_));
    }

    fn read_piece(&mut self, kind: PartKind, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let piece = event
            .delta
            .and_then(|delta| serde_json::from_str(delta.get()).ok());
        let piece: String = piece.unwrap_or_default();
        if piece.is_empty() || self.is_other(event) || self.is_late(event) {
            return;
        }
        self.start(None, events);
        self.index = self.index.or(event.output_index);
        let index = event.summary_index.or(event.content_index).unwrap_or(0);
        let open = self.part;
        match (kind, open.map(|part| part.kind)) {
            (PartKind::Call, Some(PartKind::EmptyCall | PartKind::Call)) => {}
            // A call that was not announced is read when it is done.
            (PartKind::Call, _) => return,
            // Some servers send the reasoning and a summary of it.
            (PartKind::Summary, Some(PartKind::Reasoning))
            | (PartKind::Reasoning, Some(PartKind::Summary)) => return,
            _ if open == Some(OpenPart { kind, index }) => {}
            (PartKind::Summary | PartKind::Reasoning, Some(known)) if known == kind => {
                events.push(StreamEvent::Append("\n\n".to_owned()));
            }
            _ => {
                let content = match kind {
                    PartKind::Text => Content::Text(String::new()),
                    PartKind::Refusal => Content::Refusal(String::new()),
                    _ => Content::Reasoning(ReasoningText::default()),
                };
                self.begin(content, kind, index, events);
            }
        }
        self.part = Some(OpenPart { kind, index });
        events.push(StreamEvent::Append(piece));
    }

    /// Returns true if the event is about another item than the one that is read.
    fn is_other(&self, event: &EventBody<'_>) -> bool {
        let indexes = self.index.zip(event.output_index);
        indexes.is_some_and(|(open, index)| open != index)
    }

    fn is_left_out(&self, item: &Item) -> bool {
        self.is_json && item.is_commentary()
    }

    fn is_late(&self, event: &EventBody<'_>) -> bool {
        event
            .output_index
            .is_some_and(|index| self.late.contains(&index))
    }

    fn end_item(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let item = event.item();
        if self.is_other(event) {
            self.waiting.push(item);
            return;
        }
        if self.is_late(event) {
            self.read_whole(item, events);
            return;
        }
        self.index = None;
        match self.part.take().map(|part| part.kind) {
            None => self.read_whole(item, events),
            Some(PartKind::EmptyCall) => {
                for content in item.into_parts() {
                    if let Content::ToolCall(call) = content {
                        events.push(StreamEvent::Append(call.arguments));
                    }
                }
            }
            Some(PartKind::Summary | PartKind::Reasoning) => {
                let signature = item
                    .into_parts()
                    .into_iter()
                    .find_map(|content| match content {
                        Content::Reasoning(reasoning) => reasoning.signature,
                        _ => None,
                    });
                events.extend(signature.map(StreamEvent::Sign));
            }
            Some(PartKind::Text | PartKind::Refusal | PartKind::Call) => {}
        }
        for item in std::mem::take(&mut self.waiting) {
            self.read_whole(item, events);
        }
    }

    fn read_whole(&mut self, item: Item, events: &mut Vec<StreamEvent>) {
        if self.is_left_out(&item) {
            return;
        }
        let parts = item.into_parts().into_iter().map(Part::from);
        self.read_parts(parts.collect(), events);
    }

    fn read_parts(&mut self, parts: Vec<Part>, events: &mut Vec<StreamEvent>) {
        self.start(None, events);
        parts.iter().for_each(|part| self.note(&part.content));
        let response = Response {
            parts,
            ..Response::default()
        };
        let all = response.into_events().into_iter();
        events.extend(all.filter(|event| {
            !matches!(
                event,
                StreamEvent::Start { .. } | StreamEvent::Finish { .. }
            )
        }));
    }

    fn finish(&mut self, event: &EventBody<'_>, events: &mut Vec<StreamEvent>) {
        let response = read_body(event.response);
        self.start(event.response, events);
        for item in std::mem::take(&mut self.waiting) {
            self.read_whole(item, events);
        }
        if !self.has_content {
            // Some servers send the output only here.
            self.read_parts(response.parts().unwrap_or_default(), events);
        }
        self.is_over = true;
        events.push(StreamEvent::Finish {
            stop: response.stop_reason(self.has_refusal, self.has_call),
            usage: response.usage(),
        });
    }
}

fn read_body(response: Option<&RawValue>) -> Body<'_> {
    let read = response.and_then(|response| serde_json::from_str(response.get()).ok());
    read.unwrap_or_default()
}

/// Reads the error of a response or of an event, which may be the event itself.
fn read_error(event: &EventBody<'_>, data: &str) -> StreamError {
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let response = event.response.map(|response| parse(response.get()));
    let error = match response {
        Some(response) => response["error"].clone(),
        None => event
            .error
            .map_or_else(|| parse(data), |error| parse(error.get())),
    };
    let code = [&error["code"], &error["type"]]
        .into_iter()
        .find(|it| !it.is_null());
    StreamError {
        message: error["message"].as_str().unwrap_or_default().to_owned(),
        kind: match code {
            Some(Value::String(code)) => code.clone(),
            Some(code) => code.to_string(),
            None => String::new(),
        },
    }
}
