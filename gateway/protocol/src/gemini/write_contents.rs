//! Writes the messages of a conversation.
//!
//! The API wants turns of `user` and `model` that alternate, beginning and ending with the user's, and
//! the results of all calls of a turn at the beginning of the next one, in the order of the calls.

use std::collections::HashMap;

use super::capabilities::Capabilities;
use super::content::{Content, FunctionResponse, Output, Part};
use super::media;
use crate::conversation::{
    Content as Neutral, Media, MediaSource, Message, ReasoningText, Role, SignatureOrigin, Text,
    ToolCall, ToolResult, TranslationError,
};

/// Documented for function calls that another model made.
pub(super) const NO_SIGNATURE: &str = "skip_thought_signature_validator";

/// Media that a function response may contain.
const NESTED_TYPES: [&str; 6] = [
    "image/png",
    "image/jpeg",
    "image/jpg",
    "image/webp",
    "application/pdf",
    "text/plain",
];

/// Writes the system instruction, if there is one, and the messages after it. Marks for the cache
/// have no effect: the API caches by itself.
pub(super) fn write_contents(
    messages: &[Message],
    model: Capabilities<'_>,
) -> Result<(Vec<Part>, Vec<Content>), TranslationError> {
    let start = messages.iter().take_while(|it| it.role == Role::System);
    let (system, rest) = messages.split_at(start.count());
    let mut instruction = Vec::new();
    for part in system.iter().flat_map(|message| &message.parts) {
        match &part.content {
            Neutral::Text(text) if !text.is_empty() => instruction.push(Part::text(text)),
            Neutral::Text(_) => {}
            _ => {
                let reason = "system messages can only contain text";
                return Err(TranslationError::unsupported("messages", reason));
            }
        }
    }
    let mut turns = Turns {
        model,
        contents: Vec::new(),
        calls: Vec::new(),
    };
    for turn in rest.chunk_by(|left, right| is_model(left) == is_model(right)) {
        let parts = turn.iter().flat_map(|message| &message.parts);
        let parts: Vec<&Neutral> = parts.map(|part| &part.content).collect();
        if is_model(&turn[0]) {
            turns.model_turn(&parts)?
        } else {
            turns.user_turn(&parts)?
        }
    }
    Ok((instruction, turns.finish()?))
}

fn is_model(message: &Message) -> bool {
    message.role == Role::Assistant
}

struct Turns<'a> {
    model: Capabilities<'a>,
    contents: Vec<Content>,
    /// The calls of the last turn.
    calls: Vec<&'a ToolCall>,
}

impl<'a> Turns<'a> {
    fn push(&mut self, role: &'static str, parts: Vec<Part>) {
        if parts.is_empty() {
            return;
        }
        // Vertex AI refuses a turn that has other parts after results, so results end their turn.
        let has_results = |turn: &Content| {
            turn.parts
                .last()
                .is_some_and(|it| it.function_response.is_some())
        };
        match self.contents.last_mut() {
            // What was between them is empty.
            Some(last) if last.role == role && !has_results(last) => last.parts.extend(parts),
            _ => self.contents.push(Content { role, parts }),
        }
    }

    fn model_turn(&mut self, content: &[&'a Neutral]) -> Result<(), TranslationError> {
        let mut parts = Vec::new();
        let mut signature: Option<String> = None;
        let mut is_for_call = self.model.is_third_generation() && first_call_is_unsigned(content);
        for content in content {
            match content {
                Neutral::Text(text) | Neutral::Refusal(text) if text.is_empty() => {}
                Neutral::Text(text) | Neutral::Refusal(text) => {
                    let signature = if is_for_call { None } else { signature.take() };
                    parts.push(Part::text(text).signed(signature));
                }
                Neutral::Reasoning(reasoning) => {
                    if let Some(own) = own_signature(reasoning) {
                        parts.extend(signature.replace(own.clone()).map(signature_alone));
                    }
                }
                Neutral::Media(medium) => {
                    parts.push(media::write(medium)?.signed(signature.take()));
                }
                Neutral::ToolCall(call) => {
                    is_for_call = false;
                    let is_first = self.calls.is_empty();
                    let placeholder = || NO_SIGNATURE.to_owned();
                    let needs_one = is_first && self.model.is_third_generation();
                    let signature = signature.take().or_else(|| needs_one.then(placeholder));
                    parts.push(Part::call(call.clone()).signed(signature));
                    self.calls.push(call);
                }
                Neutral::ToolResult(_) => {}
            }
        }
        parts.extend(signature.map(signature_alone));
        if self.contents.is_empty() && !parts.is_empty() {
            self.push("user", vec![Part::text(" ")]);
        }
        self.push("model", parts);
        Ok(())
    }

    fn user_turn(&mut self, content: &[&'a Neutral]) -> Result<(), TranslationError> {
        let mut results: Vec<Option<&ToolResult>> = Vec::new();
        let mut places = HashMap::new();
        let mut others = Vec::new();
        for content in content {
            match content {
                Neutral::ToolResult(result) => {
                    places.insert(&*result.call_id, results.len());
                    results.push(Some(result));
                }
                Neutral::Text(text) | Neutral::Refusal(text) if text.is_empty() => {}
                Neutral::Text(text) | Neutral::Refusal(text) => others.push(Part::text(text)),
                Neutral::Media(medium) => {
                    others.extend(media::caption(medium));
                    others.push(media::write(medium)?);
                }
                Neutral::Reasoning(_) | Neutral::ToolCall(_) => {}
            }
        }
        let (mut responses, mut beside) = (Vec::new(), Vec::new());
        for call in std::mem::take(&mut self.calls) {
            let place = places.get(&*call.id);
            let result = place.and_then(|place| results[*place].take());
            responses.push(self.response(call, result, &mut beside)?);
        }
        // The API refuses results without a call, which a shortened conversation may contain.
        for result in results.into_iter().flatten() {
            let text = Some(text_of(result)).filter(|text| !text.is_empty());
            beside.extend(text.map(Part::text));
            for medium in media_of(result) {
                beside.push(media::write(medium)?);
            }
        }
        self.push("user", responses);
        self.push("user", beside.into_iter().chain(others).collect());
        Ok(())
    }

    /// Writes the result of a call. Media that cannot be in it go `beside` it.
    fn response(
        &self,
        call: &ToolCall,
        result: Option<&ToolResult>,
        beside: &mut Vec<Part>,
    ) -> Result<Part, TranslationError> {
        let mut parts = Vec::new();
        for medium in result.into_iter().flat_map(media_of) {
            let is_nested = self.model.is_third_generation() && can_be_nested(medium);
            let target = if is_nested { &mut parts } else { &mut *beside };
            target.push(media::write(medium)?);
        }
        let response = match result {
            None => Output::Error("The result is missing.".into()),
            Some(result) if result.is_error => Output::Error(text_of(result)),
            Some(result) => Output::Output(text_of(result)),
        };
        Ok(Part {
            function_response: Some(FunctionResponse {
                id: call.id.clone(),
                name: call.name.clone(),
                response,
                parts,
            }),
            ..Part::default()
        })
    }

    fn finish(mut self) -> Result<Vec<Content>, TranslationError> {
        if !self.calls.is_empty() {
            self.user_turn(&[])?;
        }
        match self.contents.last() {
            None => self.push("user", vec![Part::text(" ")]),
            Some(last) if last.role == "model" && !self.model.can_continue() => {
                self.push("user", vec![Part::text("Continue.")]);
            }
            Some(_) => {}
        }
        Ok(self.contents)
    }
}

/// The signature, if Gemini wrote it.
fn own_signature(reasoning: &ReasoningText) -> Option<&String> {
    let signature = reasoning.signature.as_ref();
    let own = signature.filter(|it| it.origin == SignatureOrigin::Gemini);
    own.map(|signature| &signature.data)
}

/// Returns true if the first call does not follow its signature. Some protocols put all reasoning
/// before the text, but the models only sign calls if there are any.
fn first_call_is_unsigned(content: &[&Neutral]) -> bool {
    let is_call = |content: &&Neutral| matches!(content, Neutral::ToolCall(_));
    let Some(at) = content.iter().position(is_call) else {
        return false;
    };
    match at.checked_sub(1).map(|before| content[before]) {
        Some(Neutral::Reasoning(reasoning)) => own_signature(reasoning).is_none(),
        _ => true,
    }
}

/// A signature that belongs to no part, as it comes at the end of a stream.
fn signature_alone(signature: String) -> Part {
    Part::text("").signed(Some(signature))
}

fn text_of(result: &ToolResult) -> Text {
    let texts = result
        .content
        .iter()
        .filter_map(|part| match &part.content {
            Neutral::Text(text) => Some(text),
            _ => None,
        });
    Text::join(texts, "\n")
}

fn media_of(result: &ToolResult) -> impl Iterator<Item = &Media> {
    result
        .content
        .iter()
        .filter_map(|part| match &part.content {
            Neutral::Media(medium) => Some(medium),
            _ => None,
        })
}

fn can_be_nested(medium: &Media) -> bool {
    match &medium.source {
        MediaSource::Inline { media_type, .. } => NESTED_TYPES.contains(&&**media_type),
        MediaSource::Text(_) => true,
        MediaSource::Url(_) | MediaSource::File(_) => false,
    }
}
