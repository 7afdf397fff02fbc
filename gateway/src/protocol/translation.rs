//! Chooses the modules that translate between two protocols.

mod checked_reader;
mod code_fence;
mod foreign_reasoning;
mod response_editor;
pub(crate) mod tool_choice;

use std::collections::BTreeSet;

use super::conversation::merge::{HiddenTools, ResponseMerger};
use super::conversation::{
    Caller, Content, Event, NameRule, Notes, Request, Response, Signature, SignatureOrigin,
    StopFilter, StreamError, StreamEvent, StreamReader, StreamWriter, Target, TranslationError,
    call_ids, limits, normalize_turns, schema,
};
use super::openai::{self, chat, responses};
use super::{Endpoint, anthropic::messages, bedrock, gemini};
pub(crate) use foreign_reasoning::{without_foreign_reasoning, without_signed_reasoning};
use response_editor::ResponseEditor;

/// Reads the body of a request to `endpoint`.
pub(crate) fn read_request(
    endpoint: Endpoint,
    body: &[u8],
    notes: &mut Notes,
) -> Result<Request, TranslationError> {
    let body = &*super::surrogates::replace_unpaired(body);
    let request = match endpoint {
        Endpoint::Responses => responses::read_request(body, notes),
        Endpoint::Messages => messages::read_request(body, notes),
        Endpoint::GenerateContent => gemini::read_request(body, notes),
        _ => chat::read_request(body, notes),
    }?;
    limits::check(&request)?;
    Ok(request)
}

/// Returns true if the body of a request has signatures of a provider with another protocol.
pub(crate) fn has_foreign_signature(endpoint: Endpoint, body: &[u8]) -> bool {
    let (start, is_marked): (&[u8], fn(_) -> _) = match endpoint {
        Endpoint::Messages | Endpoint::ChatCompletions | Endpoint::Responses => {
            (b"\"tyr.", Signature::is_marked)
        }
        // The same in base64.
        Endpoint::GenerateContent => (b"\"dHlyL", gemini::is_marked),
        _ => return false,
    };
    // An escaped quote is inside a text.
    let mut quotes = memchr::memmem::find_iter(body, start);
    quotes.any(|at| !body[..at].ends_with(b"\\") && is_marked(&body[at + 1..]))
}

/// Changes what clients of other protocols send, but the provider's `endpoint` refuses or bills more for.
pub(crate) fn adapt_request(
    endpoint: Endpoint,
    request: &mut Request,
    model: &str,
    notes: &mut Notes,
) {
    for part in request.messages.iter_mut().flat_map(|it| &mut it.parts) {
        part.correct_image_type();
        if let Content::Reasoning(it) = &mut part.content {
            it.signature
                .take_if(|it| it.origin == SignatureOrigin::Unsigned);
        }
    }
    // Providers refuse two tools of one name.
    let mut names = BTreeSet::new();
    request.tools.retain(|tool| names.insert(tool.name.clone()));
    schema::repair_tools(request);
    let takes_any_id = matches!(endpoint, Endpoint::ChatCompletions | Endpoint::Converse);
    match takes_any_id && model.to_ascii_lowercase().contains("kimi") {
        true => call_ids::number(request),
        false => call_ids::make_unique(request),
    }
    match endpoint {
        Endpoint::ChatCompletions => {
            openai::adapt_schemas(request, model, notes);
            openai::relax_schemas(request, notes);
            gemini::sign_foreign_calls(request, model);
        }
        Endpoint::Responses => {
            openai::prompt_for_other_schemas(request, notes);
            openai::adapt_schemas(request, model, notes);
            openai::relax_schemas(request, notes);
        }
        Endpoint::Messages => normalize_turns(request),
        Endpoint::Converse => {
            normalize_turns(request);
            bedrock::remove_lookaround(request, model, notes);
            bedrock::place_cache_points(request, model, notes);
        }
        Endpoint::GenerateContent => gemini::fold_instructions(request, model),
        _ => {}
    }
}

/// Returns false if the provider's `endpoint` can answer a request only in one piece.
pub(crate) fn can_stream(endpoint: Endpoint, request: &Request, model: &str) -> bool {
    endpoint != Endpoint::Converse || request.tools.is_empty() || bedrock::streams_tools(model)
}

/// Takes the stop sequences out of a request that the provider's `endpoint` would refuse.
pub(crate) fn take_stop_sequences(
    endpoint: Endpoint,
    request: &mut Request,
    model: &str,
) -> StopFilter {
    let most = match endpoint {
        Endpoint::Responses => 0,
        Endpoint::ChatCompletions if !openai::takes_stop_sequences(model) => 0,
        Endpoint::ChatCompletions => 4,
        Endpoint::GenerateContent => 5,
        _ => usize::MAX,
    };
    StopFilter::take_from(&mut request.stop, most, |sequence| match endpoint {
        Endpoint::Messages => messages::stops_at(sequence),
        Endpoint::Converse => bedrock::stops_at(model, sequence),
        _ => true,
    })
}

/// The names of tools that a provider's `endpoint` accepts.
pub(crate) fn tool_name_rule(endpoint: Endpoint) -> NameRule {
    NameRule {
        max: match endpoint {
            Endpoint::Messages => 128,
            _ => 64,
        },
        needs_letter_first: endpoint == Endpoint::GenerateContent,
    }
}

/// Writes the body of a request to a provider's `endpoint`.
pub(crate) fn write_request(
    endpoint: Endpoint,
    request: &Request,
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<String, TranslationError> {
    match endpoint {
        Endpoint::Responses => responses::write_request(request, target, notes),
        Endpoint::Messages => messages::write_request(request, target, notes),
        Endpoint::GenerateContent => gemini::write_request(request, target, notes),
        Endpoint::Converse => bedrock::write_request(request, target, notes),
        _ => chat::write_request(request, target, notes),
    }
}

/// Reads a complete response of `endpoint`.
pub(crate) fn read_response(endpoint: Endpoint, body: &[u8]) -> Option<Response> {
    match endpoint {
        Endpoint::Responses => responses::read_response(body),
        Endpoint::Messages => messages::read_response(body),
        Endpoint::GenerateContent => gemini::read_response(body),
        Endpoint::Converse => bedrock::read_response(body),
        _ => chat::read_response(body),
    }
}

/// Writes a complete response of `endpoint`.
pub(crate) fn write_response(endpoint: Endpoint, response: Response, caller: &Caller) -> String {
    match endpoint {
        Endpoint::Responses => responses::write_response(response, caller).to_string(),
        Endpoint::Messages => messages::write_response(response, caller),
        Endpoint::GenerateContent => gemini::write_response(response, caller),
        _ => chat::write_response(response, caller).to_string(),
    }
}

/// Reads the stream of `endpoint`.
pub(crate) fn stream_reader(endpoint: Endpoint) -> Box<dyn StreamReader> {
    Box::new(checked_reader::CheckedReader(match endpoint {
        Endpoint::Responses => Box::<responses::Reader>::default(),
        Endpoint::Messages => Box::<messages::Reader>::default(),
        Endpoint::GenerateContent => Box::<gemini::Reader>::default(),
        Endpoint::Converse => Box::<bedrock::Reader>::default(),
        _ => Box::<chat::Reader>::default(),
    }))
}

/// Writes a stream of `endpoint`.
pub(crate) fn stream_writer(endpoint: Endpoint, caller: Caller) -> Box<dyn StreamWriter> {
    match endpoint {
        Endpoint::Responses => Box::new(responses::Writer::new(caller)),
        Endpoint::Messages => Box::new(messages::Writer::new(caller)),
        Endpoint::GenerateContent => Box::new(gemini::Writer::new(caller)),
        _ => Box::new(chat::Writer::new(caller)),
    }
}

/// Merges responses of `endpoint`, without the calls of `hidden` tools.
pub(crate) fn response_merger(endpoint: Endpoint, hidden: HiddenTools) -> Box<dyn ResponseMerger> {
    match endpoint {
        Endpoint::Responses => Box::new(responses::Merger::new(hidden)),
        Endpoint::Messages => Box::new(messages::Merger::new(hidden)),
        _ => Box::new(chat::Merger::new(hidden)),
    }
}

/// How the response to a translated request is translated back.
#[derive(Clone, Debug)]
pub(crate) struct ResponseTranslation {
    /// The provider's endpoint.
    pub(crate) from: Endpoint,
    /// The caller's.
    pub(crate) to: Endpoint,
    /// The request, as far as the response repeats it.
    pub(crate) caller: Caller,
    /// The ids of the calls in the request.
    pub(crate) past_calls: BTreeSet<String>,
    /// The stop sequences that the provider does not apply.
    pub(crate) stop: StopFilter,
    /// What was left out of the request.
    pub(crate) notes: Notes,
}

impl ResponseTranslation {
    /// The bytes of the names and ids that it keeps of the request.
    pub(crate) fn kept_bytes(&self) -> usize {
        let Caller {
            custom_tools,
            tool_names,
            ..
        } = &self.caller;
        let kept = self
            .past_calls
            .iter()
            .chain(custom_tools)
            .chain(tool_names.values());
        kept.map(String::len).sum()
    }

    /// Translates a complete response. `None`: the provider's is not valid.
    pub(crate) fn document(&self, body: &[u8]) -> Option<String> {
        let response = self.read(body)?;
        Some(write_response(self.to, response, &self.caller))
    }

    /// Translates a complete response into a stream, for a provider that does not stream.
    pub(crate) fn document_as_stream(&self, body: &[u8]) -> Option<String> {
        Some(self.write_stream(self.read(body)?))
    }

    /// Translates a stream that was read to its end, into a stream or a complete response.
    pub(crate) fn whole_stream<'a>(
        &self,
        events: impl Iterator<Item = Event<'a>>,
        as_stream: bool,
    ) -> Option<String> {
        let (mut reader, mut read) = (stream_reader(self.from), Vec::new());
        events.for_each(|event| reader.read(&event, &mut read));
        reader.end(&mut read);
        let response = self.edit(read)?;
        Some(match as_stream {
            true => self.write_stream(response),
            false => write_response(self.to, response, &self.caller),
        })
    }

    fn read(&self, body: &[u8]) -> Option<Response> {
        self.edit(read_response(self.from, body)?.into_events())
    }

    fn edit(&self, events: Vec<StreamEvent>) -> Option<Response> {
        Response::from_events(ResponseEditor::new(self).edit(events))
    }

    fn write_stream(&self, response: Response) -> String {
        let mut writer = stream_writer(self.to, self.caller.clone());
        let mut out = String::new();
        for event in response.into_events() {
            writer.write(event, &mut out);
        }
        out
    }
}

/// Translates a stream, event by event.
pub(crate) struct StreamTranslator {
    reader: Box<dyn StreamReader>,
    writer: Box<dyn StreamWriter>,
    editor: ResponseEditor,
    /// The client has the end of the response or an error.
    has_ended: bool,
    has_failed: bool,
}

impl StreamTranslator {
    pub(crate) fn new(translation: &ResponseTranslation) -> Self {
        StreamTranslator {
            reader: stream_reader(translation.from),
            writer: stream_writer(translation.to, translation.caller.clone()),
            editor: ResponseEditor::new(translation),
            has_ended: false,
            has_failed: false,
        }
    }

    /// Translates an event and appends the result to `out`.
    pub(crate) fn push(&mut self, event: &Event<'_>, out: &mut String) {
        let mut events = Vec::new();
        self.reader.read(event, &mut events);
        self.write(events, out);
    }

    /// The provider's stream is complete.
    pub(crate) fn end(&mut self, out: &mut String) {
        let mut events = Vec::new();
        self.reader.end(&mut events);
        self.write(events, out);
    }

    /// The provider's stream broke off. Ends the client's with an error.
    pub(crate) fn fail(&mut self, message: &str, out: &mut String) {
        let error = StreamError {
            message: message.to_owned(),
            kind: String::new(),
        };
        self.write(vec![StreamEvent::Error(error)], out);
    }

    /// Returns true if the client has the end of the response or an error.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns true if the client has an error.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn write(&mut self, events: Vec<StreamEvent>, out: &mut String) {
        for event in self.editor.edit(events) {
            if self.has_ended {
                return;
            }
            self.has_failed = matches!(event, StreamEvent::Error(_));
            self.has_ended = self.has_failed || matches!(event, StreamEvent::Finish { .. });
            self.writer.write(event, out);
        }
    }
}

impl std::fmt::Debug for StreamTranslator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StreamTranslator")
            .field("has_ended", &self.has_ended)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
