//! Responses, complete or as a stream of events.

use std::collections::BTreeSet;

use policy::Usage;

use super::{Citation, CitationsByPart, Content, Event, Part, Signature, ToolCall, ToolNames};
use crate::JsonObject;
use crate::vendor::FinishClass;

/// A complete response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Response {
    /// The provider's id of the response; may be empty.
    pub(crate) id: String,
    /// The message.
    pub parts: Vec<Part>,
    /// The sources of its text.
    pub(crate) citations: Vec<Citation>,
    /// Why the model stopped.
    pub(crate) stop: StopReason,
    /// What was used.
    pub(crate) usage: Usage,
}

/// Why a model stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StopReason {
    /// The response is complete.
    #[default]
    End,
    /// One of the request's `stop` texts appeared; the text, if the provider reports it.
    StopSequence(Option<String>),
    /// Its length reached the request's maximum.
    MaxTokens,
    /// The conversation fills the model's context window.
    ContextWindow,
    /// It waits for the results of tools.
    ToolCalls,
    /// It refuses, or a filter of the provider stopped it.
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
        /// What is known of the usage, such as the prompt's tokens.
        usage: Usage,
    },
    /// A part begins. Its text, arguments or reasoning are empty and follow with `Append`, except for
    /// media, which are complete.
    Begin(Content),
    /// More text, arguments or reasoning of the current part.
    Append(String),
    /// The signature of the current part, which is reasoning.
    Sign(Signature),
    /// The source of text that came before. It does not end the current part.
    Cite(Citation),
    /// The response is complete. Nothing follows.
    Finish {
        /// Why the model stopped.
        stop: StopReason,
        /// What was used in total.
        usage: Usage,
    },
    /// The provider reports an error in the middle of the response. Nothing follows.
    Error(StreamError),
}

/// An error that a provider reports in a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamError {
    /// The provider's text.
    pub(crate) message: String,
    /// The provider's type or code, such as `overloaded_error`.
    pub(crate) kind: String,
}

/// The request that a response answers, as far as the response repeats it.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// The model's name as the client wrote it.
    pub model: String,
    /// Tyr's id of the request: a unique part for ids in the response.
    pub request_id: String,
    /// Seconds since 1970.
    pub created: u64,
    /// A stream of chat completions ends with the usage.
    pub include_usage: bool,
    /// The text of the response has to be JSON.
    pub wants_json: bool,
    /// A chat completion has one `function_call` instead of `tool_calls`.
    pub has_legacy_functions: bool,
    /// The names of custom tools. Their calls arrive as calls of a function with one string, `input`.
    pub custom_tools: BTreeSet<String>,
    /// The client's names of the tools that the provider knows by another one.
    pub tool_names: ToolNames,
}

/// Reads the events of a provider's stream.
pub trait StreamReader: Send {
    /// Reads one event and appends what it means to `events`.
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>);

    /// Reads an event that repeats the last one with another text, where the last one led to a single
    /// `Append`. Returns false if the event has to be read in full.
    fn read_repeated(&mut self, _text: String, _events: &mut Vec<StreamEvent>) -> bool {
        false
    }

    /// The stream has ended. Appends what is missing, if the response is complete.
    fn end(&mut self, events: &mut Vec<StreamEvent>);
}

/// Writes the events of a client's stream.
pub(crate) trait StreamWriter: Send {
    /// Appends the text of an event to `out`.
    fn write(&mut self, event: StreamEvent, out: &mut String);
}

impl Caller {
    /// Gives a tool call the name that the client knows.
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

/// Returns the text in `input`, or in the only field: some models choose a name of their own.
fn wrapped_text(arguments: &str) -> Option<String> {
    let object = JsonObject::parse(arguments).ok()?;
    let names: Vec<&str> = object.iter().map(|(name, _)| name).collect();
    match names[..] {
        [only] => object.text(only),
        _ => object.text("input"),
    }
}

impl Response {
    /// The same response as a stream.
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

    /// Puts a stream together. `None` if it is not complete.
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
    /// The events of a part, as far as it is known.
    pub(crate) fn into_events(self) -> impl Iterator<Item = StreamEvent> {
        let (begin, text, signature) = split(self);
        let text = text.filter(|text| !text.is_empty());
        std::iter::once(StreamEvent::Begin(begin))
            .chain(text.map(StreamEvent::Append))
            .chain(signature.map(StreamEvent::Sign))
    }
}

/// Separates what a stream sends later from the beginning of a part.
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
