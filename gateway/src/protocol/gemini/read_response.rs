//! Reads responses: whole ones, and the events of a stream, which are partial responses of the same
//! form.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;

use policy::Usage;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::protocol::conversation::{
    Content, Event, ReasoningText, Response, Signature, SignatureOrigin, StopReason, StreamError,
    StreamEvent, StreamReader, ToolCall,
};

use super::{binary, content, media, usage};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Chunk<'a> {
    response_id: Option<String>,
    #[serde(borrow)]
    candidates: Option<Vec<Candidate<'a>>>,
    prompt_feedback: Option<Feedback>,
    #[serde(borrow)]
    usage_metadata: Option<&'a RawValue>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Candidate<'a> {
    #[serde(borrow)]
    content: Option<Parts<'a>>,
    finish_reason: Option<String>,
    finish_message: Option<String>,
}

#[derive(Deserialize)]
struct Parts<'a> {
    #[serde(borrow)]
    parts: Option<Vec<Part<'a>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Part<'a> {
    text: Option<String>,
    thought: Option<bool>,
    thought_signature: Option<String>,
    #[serde(borrow)]
    function_call: Option<FunctionCall<'a>>,
    inline_data: Option<InlineData>,
}

#[derive(Deserialize)]
struct FunctionCall<'a> {
    id: Option<String>,
    name: String,
    #[serde(borrow)]
    args: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InlineData {
    mime_type: String,
    data: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Feedback {
    block_reason: Option<String>,
    block_reason_message: Option<String>,
}

#[derive(Deserialize)]
struct Failure {
    message: Option<String>,
    status: Option<String>,
}

/// Reads a whole response. `None` if it is not one.
pub(crate) fn read_response(body: &[u8]) -> Option<Response> {
    let data = std::str::from_utf8(body).ok()?;
    let (mut reader, mut events) = (Reader::default(), Vec::new());
    reader.read(&Event { name: "", data }, &mut events);
    reader.end(&mut events);
    Response::from_events(events)
}

/// Reads the events of a stream.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The part of the answer that an event may continue.
    part: CurrentPart,
    /// There is more than reasoning.
    has_answer: bool,
    /// Begins the ids of calls that have none.
    id: String,
    calls: usize,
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
    /// Reasoning that has its signature.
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
        let Ok(chunk) = serde_json::from_str::<Chunk<'_>>(event.data) else {
            return;
        };
        if self.state == State::Ended {
            return;
        }
        if let Some(error) = chunk.error {
            return self.fail(error.message, error.status, events);
        }
        let usage = chunk.usage_metadata;
        let usage = usage.and_then(|metadata| usage::usage(metadata.get().as_bytes()));
        self.usage = usage.unwrap_or(self.usage);
        if self.state == State::New {
            self.start(chunk.response_id, events);
        }
        let mut candidates = chunk.candidates.unwrap_or_default().into_iter();
        if let Some(candidate) = candidates.next() {
            let parts = candidate.content.and_then(|content| content.parts);
            for part in parts.unwrap_or_default() {
                self.part(part, events);
            }
            if let Some(reason) = candidate.finish_reason {
                self.stop(reason, candidate.finish_message, events);
            }
        }
        if let Some(feedback) = chunk.prompt_feedback
            && feedback.block_reason.is_some()
        {
            if let Some(message) = feedback.block_reason_message {
                events.push(StreamEvent::Begin(Content::Refusal(String::new())));
                events.push(StreamEvent::Append(message));
            }
            self.stop = Some(StopReason::Refusal);
        }
    }

    /// Only now is the response complete: some servers send more text after a finish reason.
    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        if let Some(stop) = self.stop.take() {
            self.state = State::Ended;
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
        // Ids of calls have to differ from those of earlier responses.
        self.id = match id.is_empty() {
            true => format!("{:x}", RandomState::new().hash_one(0)),
            false => id,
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

    /// A signature belongs to the reasoning before its part.
    fn sign(&mut self, signature: Signature, events: &mut Vec<StreamEvent>) {
        self.begin_reasoning(events);
        events.push(StreamEvent::Sign(signature));
        self.part = CurrentPart::Signed;
    }

    fn part(&mut self, part: Part<'_>, events: &mut Vec<StreamEvent>) {
        let is_thought = part.thought == Some(true);
        let mut text = part.text.filter(|text| !text.is_empty());
        if is_thought && let Some(thought) = text.take() {
            self.begin_reasoning(events);
            events.push(StreamEvent::Append(thought));
        }
        let field = part.thought_signature.filter(|field| !field.is_empty());
        let signature = field.map(binary::from_field);
        // The API signs a text at its end, where other protocols have no reasoning, and does not
        // need that signature again.
        let is_text = !is_thought && part.function_call.is_none() && part.inline_data.is_none();
        let is_of_text =
            |it: &Signature| is_text && self.has_answer && it.origin == SignatureOrigin::Gemini;
        if let Some(signature) = signature.filter(|it| !is_of_text(it)) {
            self.sign(signature, events);
        }
        if is_thought {
            return;
        }
        if let Some(text) = text {
            self.begin(Content::Text(String::new()), CurrentPart::Text, events);
            events.push(StreamEvent::Append(text));
        }
        if let Some(call) = part.function_call {
            self.call(call, events);
        }
        if let Some(InlineData { mime_type, data }) = part.inline_data {
            let medium = media::inline(mime_type, data, None);
            self.begin(Content::Media(medium), CurrentPart::Other, events);
        }
    }

    fn call(&mut self, call: FunctionCall<'_>, events: &mut Vec<StreamEvent>) {
        self.calls += 1;
        let id = call.id.filter(|id| !id.is_empty());
        let id = id.unwrap_or_else(|| format!("call_{}_{}", self.id, self.calls));
        let begin = ToolCall {
            id,
            name: call.name,
            arguments: String::new(),
            is_custom: false,
        };
        self.begin(Content::ToolCall(begin), CurrentPart::Other, events);
        let arguments = call.args.map_or_else(|| "{}".to_owned(), content::compact);
        events.push(StreamEvent::Append(arguments));
    }

    fn stop(&mut self, reason: String, message: Option<String>, events: &mut Vec<StreamEvent>) {
        let stop = match &*reason {
            "STOP" | "FINISH_REASON_UNSPECIFIED" => StopReason::End,
            "MAX_TOKENS" | "CONTINUATION" => StopReason::MaxTokens,
            "SAFETY"
            | "RECITATION"
            | "LANGUAGE"
            | "BLOCKLIST"
            | "PROHIBITED_CONTENT"
            | "SPII"
            | "IMAGE_SAFETY"
            | "IMAGE_PROHIBITED_CONTENT"
            | "IMAGE_RECITATION"
            | "ESCALATION"
            | "PUP_LIMITED_DISABLED"
            | "MODEL_ARMOR" => StopReason::Refusal,
            // The rest are failures, such as a call that the provider could not parse. An answer
            // before them is kept.
            _ if !self.has_answer => {
                let message = message.unwrap_or_else(|| format!("the model stopped: {reason}"));
                return self.fail(Some(message), Some(reason), events);
            }
            _ => StopReason::End,
        };
        self.stop = Some(match stop {
            StopReason::End if self.calls > 0 => StopReason::ToolCalls,
            stop => stop,
        });
    }
}
