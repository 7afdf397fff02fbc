//! Puts the parts of a response one after another.
//!
//! Providers may mix the pieces of several calls. Those of the first one pass on at once, and the
//! others wait until its arguments are complete.

use super::calls::{Call, CallDelta, find};
use crate::conversation::{Content, Media, ReasoningText, StreamEvent, ToolCall};

/// What a piece of text belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Refusal,
    Reasoning,
    /// The call with this position in `calls`.
    Call(usize),
}

/// The parts so far.
#[derive(Debug, Default)]
pub(super) struct Sequence {
    current: Option<Kind>,
    calls: Vec<Call>,
    /// What arrived while another call was not complete.
    waiting: Vec<(Kind, String)>,
    images: Vec<Media>,
    /// The response is complete, so nothing has to wait.
    has_ended: bool,
}

impl Sequence {
    pub(super) fn has_calls(&self) -> bool {
        self.calls.iter().any(|call| call.name.is_some())
    }

    pub(super) fn is_in_call(&self) -> bool {
        matches!(self.current, Some(Kind::Call(_)))
    }

    /// Adds a piece of a call.
    pub(super) fn call(&mut self, mut delta: CallDelta, events: &mut Vec<StreamEvent>) {
        let at = find(&mut self.calls, &mut delta);
        // After a call has ended, some servers send an empty piece of it.
        if self.current == Some(Kind::Call(at)) || !self.calls[at].was_sent {
            let arguments = delta.arguments.unwrap_or_default();
            self.add_piece(Kind::Call(at), &arguments, events);
        }
    }

    /// Adds text. Empty text does not begin a part.
    pub(super) fn add(&mut self, kind: Kind, text: &str, events: &mut Vec<StreamEvent>) {
        if !text.is_empty() {
            self.add_piece(kind, text, events);
        }
    }

    pub(super) fn image(&mut self, image: Media, events: &mut Vec<StreamEvent>) {
        self.images.push(image);
        self.release(events);
    }

    fn add_piece(&mut self, kind: Kind, text: &str, events: &mut Vec<StreamEvent>) {
        if self.current == Some(kind) {
            self.append(text, events);
        } else {
            self.wait(kind, text);
        }
        self.release(events);
    }

    /// Ends the last part, and adds all that waits.
    pub(super) fn end(&mut self, events: &mut Vec<StreamEvent>) {
        self.has_ended = true;
        self.release(events);
        self.close(events);
        self.current = None;
    }

    fn wait(&mut self, kind: Kind, text: &str) {
        let mut waiting = self.waiting.iter_mut().rev();
        let known = match kind {
            Kind::Call(_) => waiting.find(|(it, _)| *it == kind),
            _ => waiting.next().filter(|(it, _)| *it == kind),
        };
        match known {
            Some((_, all)) => all.push_str(text),
            None => self.waiting.push((kind, text.to_owned())),
        }
    }

    /// Adds what waits, as far as the current call allows.
    fn release(&mut self, events: &mut Vec<StreamEvent>) {
        while !self.is_busy() {
            for image in std::mem::take(&mut self.images) {
                self.close(events);
                self.current = None;
                events.push(StreamEvent::Begin(Content::Media(image)));
            }
            let mut waiting = self.waiting.iter();
            let Some(at) = waiting.position(|(kind, _)| self.can_begin(*kind)) else {
                return;
            };
            let (kind, text) = self.waiting.remove(at);
            self.begin(kind, events);
            self.append(&text, events);
        }
    }

    /// Returns true if the current part is a call whose arguments are not complete.
    fn is_busy(&self) -> bool {
        match self.current {
            Some(Kind::Call(at)) if !self.has_ended => !self.calls[at].arguments.is_complete,
            _ => false,
        }
    }

    /// A call can begin when its name is known.
    fn can_begin(&self, kind: Kind) -> bool {
        match kind {
            Kind::Call(at) => self.calls[at].name.is_some(),
            _ => true,
        }
    }

    fn begin(&mut self, kind: Kind, events: &mut Vec<StreamEvent>) {
        self.close(events);
        let content = match kind {
            Kind::Text => Content::Text("".into()),
            Kind::Refusal => Content::Refusal("".into()),
            Kind::Reasoning => Content::Reasoning(ReasoningText::default()),
            Kind::Call(at) => {
                let call = &mut self.calls[at];
                call.was_sent = true;
                if let Some(signature) = call.signature.take() {
                    if self.current != Some(Kind::Reasoning) {
                        let empty = Content::Reasoning(ReasoningText::default());
                        events.push(StreamEvent::Begin(empty));
                    }
                    events.push(StreamEvent::Sign(signature));
                }
                Content::ToolCall(ToolCall {
                    id: call.id.clone(),
                    name: call.name.clone().unwrap_or_default(),
                    arguments: String::new(),
                    is_custom: call.is_custom,
                })
            }
        };
        self.current = Some(kind);
        events.push(StreamEvent::Begin(content));
    }

    fn append(&mut self, text: &str, events: &mut Vec<StreamEvent>) {
        let text = match self.current {
            Some(Kind::Call(at)) if !self.calls[at].is_custom => {
                self.calls[at].arguments.take(text)
            }
            _ => text,
        };
        if !text.is_empty() {
            events.push(StreamEvent::Append(text.to_owned()));
        }
    }

    /// Completes the arguments of a function that has none.
    fn close(&mut self, events: &mut Vec<StreamEvent>) {
        if let Some(Kind::Call(at)) = self.current {
            let call = &self.calls[at];
            if !call.is_custom && !call.arguments.has_begun {
                events.push(StreamEvent::Append("{}".to_owned()));
            }
        }
    }
}
