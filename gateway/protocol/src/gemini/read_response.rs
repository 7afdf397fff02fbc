//! Converts Gemini responses to the neutral conversation model. Each event of a stream has the same form as a
//! complete response.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;

use policy::Usage;

use super::grounding::Grounding;
use super::{binary, content, media, usage};
use crate::conversation::{
    Content, Event, ReasoningText, Response, Signature, SignatureOrigin, StopReason, StreamError,
    StreamEvent, StreamReader, ToolCall,
};
use crate::json_view::Json;
use crate::vendor::FinishClass;

/// Reads a complete Gemini response. Returns `None` if the body is invalid or unfinished.
pub fn read_response(body: &[u8]) -> Option<Response> {
    let data = std::str::from_utf8(Json::validated(body)?.0).ok()?;
    let (mut reader, mut events) = (Reader::default(), Vec::new());
    reader.read(&Event { name: "", data }, &mut events);
    reader.end(&mut events);
    Response::from_events(events)
}

/// Reads the events of a stream.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The kind of the latest part, which the next event may continue.
    part: CurrentPart,
    /// True once the response has any content other than reasoning.
    has_answer: bool,
    /// The response's id. Tyr builds ids from it for tool calls that have none.
    id: String,
    calls: usize,
    grounding: Grounding,
    usage: Usage,
    stop: Option<StopReason>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CurrentPart {
    #[default]
    None,
    Text,
    Reasoning,
    /// Reasoning that has received its signature, so further reasoning begins a new part.
    Signed,
    Other,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    New,
    Started,
    Ended,
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        if self.state == State::Ended || !event.data.trim_start().starts_with('{') {
            return;
        }
        let [id, candidates, feedback, usage, error] = Json(event.data.as_bytes()).pick([
            "responseId",
            "candidates",
            "promptFeedback",
            "usageMetadata",
            "error",
        ]);
        if error.is_set() {
            let message = error.at("message").text().or_else(|| error.text());
            return self.fail(message, error.at("status").text(), events);
        }
        self.usage = usage::usage(usage.0).unwrap_or(self.usage);
        if self.state == State::New {
            self.start(id.text(), events);
        }
        if let Some(candidate) = candidates.items().next() {
            self.candidate(candidate, events);
        }
        if !matches!(
            feedback.at("blockReason").word(),
            "" | "BLOCK_REASON_UNSPECIFIED"
        ) {
            if let Some(message) = feedback.at("blockReasonMessage").text() {
                events.push(StreamEvent::Begin(Content::Refusal("".into())));
                events.push(StreamEvent::Append(message));
            }
            self.stop = Some(StopReason::Refusal);
        }
    }

    /// Emits `Finish` only at the end of the stream, because some servers send text after a finish reason.
    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        if let Some(stop) = self.stop.take() {
            self.state = State::Ended;
            let citations = std::mem::take(&mut self.grounding).into_citations();
            events.extend(citations.into_iter().map(StreamEvent::Cite));
            events.push(StreamEvent::Finish {
                stop,
                usage: self.usage,
            });
        }
    }
}

impl Reader {
    fn start(&mut self, id: Option<String>, events: &mut Vec<StreamEvent>) {
        let id = id.unwrap_or_default();
        events.push(StreamEvent::Start {
            id: id.clone(),
            usage: self.usage,
        });
        // Without a response id, a random id keeps generated call ids distinct from earlier responses'.
        self.id = if id.is_empty() {
            format!("{:x}", RandomState::new().hash_one(0))
        } else {
            id
        };
        self.state = State::Started;
    }

    fn fail(
        &mut self,
        message: Option<String>,
        kind: Option<String>,
        events: &mut Vec<StreamEvent>,
    ) {
        self.stop = None;
        self.state = State::Ended;
        events.push(StreamEvent::Error(StreamError {
            message: message.unwrap_or_default(),
            kind: kind.unwrap_or_default(),
        }));
    }

    fn begin(&mut self, content: Content, part: CurrentPart, events: &mut Vec<StreamEvent>) {
        if self.part != part || part == CurrentPart::Other {
            self.has_answer |= !matches!(content, Content::Reasoning(_));
            events.push(StreamEvent::Begin(content));
            self.part = part;
        }
    }

    fn begin_reasoning(&mut self, events: &mut Vec<StreamEvent>) {
        let reasoning = Content::Reasoning(ReasoningText::default());
        self.begin(reasoning, CurrentPart::Reasoning, events);
    }

    /// Attaches a signature to the reasoning before the signed part, and adds empty reasoning if needed.
    fn sign(&mut self, signature: Signature, events: &mut Vec<StreamEvent>) {
        self.begin_reasoning(events);
        events.push(StreamEvent::Sign(signature));
        self.part = CurrentPart::Signed;
    }

    fn candidate(&mut self, candidate: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [content, grounding, recitations, reason] = candidate.pick([
            "content",
            "groundingMetadata",
            "citationMetadata",
            "finishReason",
        ]);
        for part in content.at("parts").one_or_many() {
            self.part(part, events);
        }
        self.grounding.read(grounding);
        self.grounding.read_recitations(recitations);
        if let Some(reason) = reason.text() {
            self.stop(reason, candidate.at("finishMessage").text(), events);
        }
    }

    fn part(&mut self, part: Json<'_>, events: &mut Vec<StreamEvent>) {
        let [text, thought, signature, call, inline] = part.pick([
            "text",
            "thought",
            "thoughtSignature",
            "functionCall",
            "inlineData",
        ]);
        let is_thought = thought.0 == b"true";
        let mut text = text.text();
        let name = call.at("name").text();
        let data = inline.at("data").text();
        if is_thought && let Some(thought) = text.take() {
            self.begin_reasoning(events);
            events.push(StreamEvent::Append(thought));
        }
        let signature = signature.text().map(binary::from_field);
        // Gemini signs the end of a text, where other protocols allow no reasoning. That signature is
        // dropped, because Gemini does not need it back.
        let is_text = !is_thought && name.is_none() && data.is_none();
        let is_of_text =
            |it: &Signature| is_text && self.has_answer && it.origin == SignatureOrigin::Gemini;
        if let Some(signature) = signature.filter(|it| !is_of_text(it)) {
            self.sign(signature, events);
        }
        if let Some(text) = text {
            self.begin(Content::Text("".into()), CurrentPart::Text, events);
            self.grounding.add_text(&text);
            events.push(StreamEvent::Append(text));
        }
        if let Some(name) = name {
            self.call(name, call, events);
        }
        // An image within a thought is only a draft, and is left out.
        if let Some(data) = data.filter(|_| !is_thought) {
            let medium =
                media::inline(inline.at("mimeType").text().unwrap_or_default(), data, None);
            self.begin(Content::Media(medium), CurrentPart::Other, events);
        }
    }

    fn call(&mut self, name: String, call: Json<'_>, events: &mut Vec<StreamEvent>) {
        self.calls += 1;
        let id = call.at("id").text();
        let id = id.unwrap_or_else(|| format!("call_{}_{}", self.id, self.calls));
        let begin = ToolCall {
            id,
            name,
            arguments: String::new(),
            is_custom: false,
        };
        self.begin(Content::ToolCall(begin), CurrentPart::Other, events);
        let arguments = content::compact(call.at("args").arguments().as_deref().unwrap_or("{}"));
        events.push(StreamEvent::Append(arguments));
    }

    fn stop(&mut self, reason: String, message: Option<String>, events: &mut Vec<StreamEvent>) {
        // Gemini has many reasons for giving up, so an unknown reason is a failure unless there is output.
        let has_given_up = !self.has_answer && FinishClass::of(&reason) == FinishClass::Unknown;
        let Some(stop) = StopReason::read(&reason).filter(|_| !has_given_up) else {
            let message = message.unwrap_or_else(|| format!("the model stopped: {reason}"));
            return self.fail(Some(message), Some(reason), events);
        };
        self.stop = Some(match stop {
            StopReason::End if self.calls > 0 => StopReason::ToolCalls,
            stop => stop,
        });
    }
}
