//! Responses, complete or as a stream of events.

use std::collections::BTreeSet;

use policy::Usage;

use super::{Citation, CitationsByPart, Content, Event, Part, Signature, ToolCall, ToolNames};
use crate::JsonObject;
use crate::vendor::FinishClass;

/// A complete response of a model, independent of any protocol.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Response {
    /// The provider's id of the response; may be empty.
    pub(crate) id: String,
    /// The text, reasoning, tool calls and media of the model's message, in order.
    pub parts: Vec<Part>,
    /// The sources that the response's text cites.
    pub(crate) citations: Vec<Citation>,
    pub(crate) stop: StopReason,
    /// The tokens that the provider has reported for the response.
    pub(crate) usage: Usage,
}

/// Why a model stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StopReason {
    /// The response is complete.
    #[default]
    End,
    /// The output reached one of the request's stop sequences. Has the sequence if the provider reports it.
    StopSequence(Option<String>),
    /// The output reached the request's maximum of tokens.
    MaxTokens,
    /// The conversation fills the model's context window.
    ContextWindow,
    /// The model waits for the results of its tool calls.
    ToolCalls,
    /// The model refused to respond, or a content filter of the provider stopped it.
    Refusal,
}

impl StopReason {
    /// Reads the finish reason of any protocol; `None` for a failure.
    pub(crate) fn read(reason: &str) -> Option<Self> {
        Some(match FinishClass::of(reason) {
            FinishClass::BadOutput | FinishClass::Failure => return None,
            FinishClass::ContextWindow => Self::ContextWindow,
            FinishClass::Length => Self::MaxTokens,
            FinishClass::Refusal => Self::Refusal,
            FinishClass::ToolCalls => Self::ToolCalls,
            FinishClass::Complete | FinishClass::Pending | FinishClass::Unknown => Self::End,
        })
    }
}

/// An event of a streamed response. Parts follow one another: `Begin` ends the part before it.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamEvent {
    /// The response begins.
    Start {
        /// The provider's id of the response; may be empty.
        id: String,
        /// The usage that is known at the start, such as the prompt's tokens.
        usage: Usage,
    },
    /// A new part begins, with empty text, arguments or reasoning. `Append` events fill it. Media are
    /// complete at once.
    Begin(Content),
    /// More text, arguments or reasoning of the current part.
    Append(String),
    /// The signature of the current part, which is reasoning.
    Sign(Signature),
    /// A citation for text that was already sent. A citation does not end the current part.
    Cite(Citation),
    /// The response is complete. Nothing follows.
    Finish {
        stop: StopReason,
        /// The usage of the whole response.
        usage: Usage,
    },
    /// The provider reports an error in the middle of the response. Nothing follows.
    Error(StreamError),
}

/// An error that a provider reports in a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamError {
    /// The provider's error message.
    pub(crate) message: String,
    /// The provider's type or code, such as `overloaded_error`.
    pub(crate) kind: String,
}

/// The facts of the client's request that are needed to write its response.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// The model's name as the client wrote it.
    pub model: String,
    /// Tyr's id of the request. Ids that Tyr generates in the response contain it, to be unique.
    pub request_id: String,
    /// The time of the request, in seconds since 1970.
    pub created: u64,
    /// True if the client wants a chat completion stream to end with a usage chunk.
    pub include_usage: bool,
    /// True if the client has requested JSON output.
    pub wants_json: bool,
    /// True if the client expects one legacy `function_call` instead of `tool_calls`.
    pub has_legacy_functions: bool,
    /// The names of custom tools. Their calls arrive as calls of a function with one string, `input`.
    pub custom_tools: BTreeSet<String>,
    /// Maps the name that the provider knows for a renamed tool to the client's name.
    pub tool_names: ToolNames,
}

/// Reads the events of a provider's stream.
pub trait StreamReader: Send {
    /// Reads one provider event, and appends the resulting neutral events to `events`.
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>);

    /// Reads an event that differs from the previous event only in its text, if the previous event produced a
    /// single `Append`. Returns false if the event must be parsed in full.
    fn read_repeated(&mut self, _text: String, _events: &mut Vec<StreamEvent>) -> bool {
        false
    }

    /// Handles the end of the provider's stream. Appends the final events if the response is complete.
    fn end(&mut self, events: &mut Vec<StreamEvent>);
}

/// Writes the events of a client's stream.
pub(crate) trait StreamWriter: Send {
    /// Appends the text of an event to `out`.
    fn write(&mut self, event: StreamEvent, out: &mut String);
}

impl Caller {
    /// Restores the client's name of a tool that was renamed for the provider.
    pub(crate) fn restore_name(&self, content: &mut Content) {
        if let Content::ToolCall(call) = content
            && let Some(name) = self.tool_names.get(&call.name)
        {
            call.name.clone_from(name);
        }
    }

    /// Returns the call as the client knows the tool: the arguments of a custom tool, which have the
    /// form `{"input": "…"}`, are replaced by their text.
    pub(crate) fn tool_call(&self, mut call: ToolCall) -> ToolCall {
        if !call.is_custom && self.custom_tools.contains(&call.name) {
            if let Some(text) = wrapped_text(&call.arguments) {
                call.arguments = text;
            }
            call.is_custom = true;
        }
        call
    }
}

/// Returns the string in the arguments' field `input`, or in their only field, because some models choose
/// another field name.
fn wrapped_text(arguments: &str) -> Option<String> {
    let object = JsonObject::parse(arguments).ok()?;
    let names: Vec<&str> = object.iter().map(|(name, _)| name).collect();
    match names[..] {
        [only] => object.text(only),
        _ => object.text("input"),
    }
}

impl Response {
    /// Converts the response to the events that a stream of it would have.
    pub(crate) fn into_events(self) -> Vec<StreamEvent> {
        let mut events = vec![StreamEvent::Start {
            id: self.id,
            usage: self.usage,
        }];
        let mut citations = CitationsByPart::new(self.citations);
        for part in self.parts {
            let cited = match &part.content {
                Content::Text(text) => citations.take(text),
                _ => Vec::new(),
            };
            events.extend(part.content.into_events());
            events.extend(cited.into_iter().map(StreamEvent::Cite));
        }
        events.extend(citations.left.into_iter().map(StreamEvent::Cite));
        events.push(StreamEvent::Finish {
            stop: self.stop,
            usage: self.usage,
        });
        events
    }

    /// Assembles a response from the events of a stream. Returns `None` if the stream is incomplete.
    pub fn from_events(events: Vec<StreamEvent>) -> Option<Self> {
        let mut response = Response::default();
        let mut is_complete = false;
        for event in events {
            match event {
                StreamEvent::Start { id, .. } => response.id = id,
                StreamEvent::Begin(content) => response.parts.push(content.into()),
                StreamEvent::Append(text) => append(response.parts.last_mut()?, &text),
                StreamEvent::Sign(signature) => {
                    if let Content::Reasoning(it) = &mut response.parts.last_mut()?.content {
                        it.signature = Some(signature);
                    }
                }
                StreamEvent::Cite(citation) => response.citations.push(citation),
                StreamEvent::Finish { stop, usage } => {
                    (response.stop, response.usage) = (stop, usage);
                    is_complete = true;
                }
                StreamEvent::Error(_) => return None,
            }
        }
        is_complete.then_some(response)
    }
}

impl Content {
    /// Converts a part to stream events: `Begin`, then its text and its signature, if any.
    pub(crate) fn into_events(self) -> impl Iterator<Item = StreamEvent> {
        let (begin, text, signature) = split(self);
        let text = text.filter(|text| !text.is_empty());
        std::iter::once(StreamEvent::Begin(begin))
            .chain(text.map(StreamEvent::Append))
            .chain(signature.map(StreamEvent::Sign))
    }
}

/// Splits a part into the empty content for `Begin`, the text for `Append` and the signature for `Sign`.
fn split(content: Content) -> (Content, Option<String>, Option<Signature>) {
    match content {
        Content::Text(text) => (Content::Text("".into()), Some(text.into()), None),
        Content::Refusal(text) => (Content::Refusal("".into()), Some(text.into()), None),
        Content::Reasoning(it) => (
            Content::Reasoning(Default::default()),
            Some(it.text),
            it.signature,
        ),
        Content::ToolCall(mut call) => {
            let arguments = std::mem::take(&mut call.arguments);
            (Content::ToolCall(call), Some(arguments), None)
        }
        whole @ (Content::Media(_) | Content::ToolResult(_)) => (whole, None, None),
    }
}

fn append(part: &mut Part, text: &str) {
    match &mut part.content {
        Content::Text(it) | Content::Refusal(it) => it.push_str(text),
        Content::Reasoning(it) => it.text.push_str(text),
        Content::ToolCall(call) => call.arguments.push_str(text),
        Content::Media(_) | Content::ToolResult(_) => {}
    }
}
