//! Writes responses: whole ones, and the events of a stream, which are partial responses of the same
//! form.

use policy::Usage;
use serde::Serialize;

use super::content::{Content, Part};
use super::grounding::Grounding;
use super::usage::Metadata;
use super::{binary, media};
use crate::conversation::{
    Caller, Content as Neutral, Response, StopReason, StreamEvent, StreamWriter, ToolCall,
    write_event,
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Chunk<'a> {
    candidates: [Candidate; 1],
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_metadata: Option<Metadata>,
    model_version: &'a str,
    response_id: &'a str,
}

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Candidate {
    content: Content,
    finish_reason: Option<&'static str>,
    grounding_metadata: Option<serde_json::Value>,
    index: u32,
}

/// What only the last chunk has.
struct End {
    finish_reason: &'static str,
    usage: Metadata,
}

impl End {
    fn new(stop: &StopReason, usage: Usage) -> Self {
        End {
            finish_reason: match stop {
                // Calls and stop sequences have no reason of their own.
                StopReason::End | StopReason::StopSequence(_) | StopReason::ToolCalls => "STOP",
                StopReason::MaxTokens | StopReason::ContextWindow => "MAX_TOKENS",
                StopReason::Refusal => "SAFETY",
            },
            usage: usage.into(),
        }
    }
}

/// Writes a whole response.
pub(crate) fn write_response(response: Response, caller: &Caller) -> String {
    let mut writer = Writer::new(caller.clone());
    let end = End::new(&response.stop, response.usage);
    let mut parts: Vec<Part> = Vec::new();
    for event in response.into_events() {
        parts.extend(writer.parts(event));
    }
    serde_json::to_string(&writer.chunk(parts, Some(end))).unwrap_or_default()
}

/// Writes the events of a stream.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    caller: Caller,
    id: String,
    is_reasoning: bool,
    /// A call is written when its arguments are complete.
    call: Option<ToolCall>,
    /// The signature of the reasoning before the next part.
    signature: Option<String>,
    /// The last chunk has all citations.
    grounding: Grounding,
}

impl Writer {
    /// Writes server-sent events.
    pub(crate) fn new(caller: Caller) -> Self {
        Writer {
            id: caller.request_id.clone(),
            caller,
            ..Writer::default()
        }
    }

    fn chunk(&self, mut parts: Vec<Part>, end: Option<End>) -> Chunk<'_> {
        // The SDKs drop a conversation if one of its messages has no parts.
        if parts.is_empty() {
            parts.push(Part::text(""));
        }
        let (finish_reason, usage_metadata) = end.map(|end| (end.finish_reason, end.usage)).unzip();
        let role = "model";
        let candidate = Candidate {
            content: Content { role, parts },
            finish_reason,
            grounding_metadata: finish_reason.and_then(|_| self.grounding.write()),
            index: 0,
        };
        Chunk {
            candidates: [candidate],
            usage_metadata,
            model_version: &self.caller.model,
            response_id: &self.id,
        }
    }

    /// The parts that are complete with an event.
    fn parts(&mut self, event: StreamEvent) -> Vec<Part> {
        match event {
            StreamEvent::Start { id, .. } => {
                if !id.is_empty() {
                    self.id = id;
                }
                Vec::new()
            }
            StreamEvent::Begin(content) => self.begin(content),
            StreamEvent::Append(text) => match &mut self.call {
                Some(call) => {
                    call.arguments.push_str(&text);
                    Vec::new()
                }
                None if self.is_reasoning => vec![Part::thought(text)],
                None => {
                    self.grounding.add_text(&text);
                    vec![Part::text(text).signed(self.signature.take())]
                }
            },
            StreamEvent::Cite(citation) => {
                self.grounding.add(citation);
                Vec::new()
            }
            StreamEvent::Sign(signature) => {
                self.signature = Some(binary::to_field(&signature));
                Vec::new()
            }
            StreamEvent::Finish { .. } => {
                let call = self.end_call();
                call.into_iter().chain(self.end_reasoning()).collect()
            }
            StreamEvent::Error(_) => Vec::new(),
        }
    }

    fn begin(&mut self, content: Neutral) -> Vec<Part> {
        let mut parts: Vec<Part> = self.end_call().into_iter().collect();
        self.is_reasoning = matches!(content, Neutral::Reasoning(_));
        match content {
            Neutral::Reasoning(_) => parts.extend(self.end_reasoning()),
            Neutral::ToolCall(call) => self.call = Some(call),
            Neutral::Media(medium) => {
                let part = media::write(&medium).ok();
                parts.extend(part.map(|part| part.signed(self.signature.take())));
            }
            Neutral::Text(_) | Neutral::Refusal(_) | Neutral::ToolResult(_) => {}
        }
        parts
    }

    fn end_call(&mut self) -> Option<Part> {
        let call = self.call.take()?;
        Some(Part::call(call).signed(self.signature.take()))
    }

    /// A signature that no part follows gets an empty one.
    fn end_reasoning(&mut self) -> Option<Part> {
        let signature = self.signature.take()?;
        Some(Part::text("").signed(Some(signature)))
    }
}

impl StreamWriter for Writer {
    fn write(&mut self, event: StreamEvent, out: &mut String) {
        let end = match &event {
            StreamEvent::Finish { stop, usage } => Some(End::new(stop, *usage)),
            StreamEvent::Error(error) => {
                return write_event(out, None, &super::failure(&error.kind, &error.message));
            }
            _ => None,
        };
        let parts = self.parts(event);
        if end.is_some() || !parts.is_empty() {
            write_event(out, None, &self.chunk(parts, end));
        }
    }
}
