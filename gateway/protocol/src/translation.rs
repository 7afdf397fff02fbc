//! Chooses the modules that translate between two protocols.

mod adapt;
mod checked_reader;
mod citation_filter;
mod code_fence;
mod foreign_reasoning;
mod response;
mod response_editor;
pub mod tool_choice;

use std::sync::LazyLock;

pub use adapt::{adapt_request, can_stream, take_stop_sequences, tool_name_rule};
use bytes::Bytes;
pub use checked_reader::CheckedReader;
pub use foreign_reasoning::{without_foreign_reasoning, without_signed_reasoning};
use memchr::memmem::Finder;
pub use response::{ResponseTranslation, StreamTranslator};

use crate::anthropic::messages;
use crate::conversation::merge::{HiddenTools, ResponseMerger};
use crate::conversation::{
    Caller, Notes, Request, Response, Signature, StreamWriter, Target, TranslationError, limits,
};
use crate::json_index::JsonIndex;
use crate::openai::{chat, responses};
use crate::{ApiOperation, bedrock, gemini};

/// Reads the body of a request to `endpoint`.
pub fn read_request(
    endpoint: ApiOperation,
    body: &[u8],
    notes: &mut Notes,
) -> Result<Request, TranslationError> {
    let index = JsonIndex::new(body);
    let index = index.map_err(|error| TranslationError::invalid("body", error.to_string()))?;
    read_indexed_request(endpoint, &Bytes::copy_from_slice(body), &index, notes)
}

/// The same for a body that has been indexed. The texts of the result share its buffer.
pub fn read_indexed_request(
    endpoint: ApiOperation,
    body: &Bytes,
    index: &JsonIndex,
    notes: &mut Notes,
) -> Result<Request, TranslationError> {
    if endpoint == ApiOperation::CountContentTokens
        && let Some(counted) = gemini::counted_request(body)
    {
        return read_request(ApiOperation::GenerateContent, counted, notes);
    }
    // A replacement has the same length, so the index stays valid.
    let repaired = index
        .has_unpaired
        .then(|| Bytes::from(crate::surrogates::replace_unpaired(body).into_owned()));
    let body = index.shared_root(repaired.as_ref().unwrap_or(body));
    let body = body.ok_or_else(|| TranslationError::invalid("body", "it is not JSON"))?;
    let request = match endpoint.counted() {
        ApiOperation::Responses => responses::read_request(body, notes),
        ApiOperation::Messages => messages::read_request(body, notes),
        ApiOperation::GenerateContent => gemini::read_request(body, notes),
        _ => chat::read_request(body, notes),
    }?;
    limits::check(&request)?;
    Ok(request)
}

/// How the JSON strings begin that mark signatures and citations: as text, and in base64.
const MARK: &[u8] = b"\"tyr.";
const BASE64_MARK: &[u8] = b"\"dHlyL";

#[inline]
pub(crate) fn may_be_marked(literal: &[u8]) -> bool {
    literal.starts_with(MARK) || literal.starts_with(BASE64_MARK)
}

/// Returns true if the body of a request has signatures of a provider with another protocol.
pub fn has_foreign_signature(endpoint: ApiOperation, body: &[u8]) -> bool {
    static PLAIN: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(MARK));
    static BASE64: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(BASE64_MARK));
    let (start, is_marked): (&Finder<'_>, fn(_) -> _) = match endpoint {
        ApiOperation::Messages | ApiOperation::ChatCompletions | ApiOperation::Responses => {
            (&*PLAIN, Signature::is_marked)
        }
        ApiOperation::GenerateContent => (&*BASE64, gemini::is_marked),
        _ => return false,
    };
    // An escaped quote is inside a text.
    let mut quotes = start.find_iter(body);
    quotes.any(|at| !body[..at].ends_with(b"\\") && is_marked(&body[at + 1..]))
}

/// Returns the body of a request without the citations of other providers, if its own would refuse
/// them.
pub fn without_foreign_citations(endpoint: ApiOperation, body: &[u8]) -> Option<String> {
    match endpoint {
        ApiOperation::Messages | ApiOperation::CountTokens => {
            messages::without_foreign_citations(body)
        }
        _ => None,
    }
}

/// Writes the body of a request to a provider's `endpoint`.
pub fn write_request(
    endpoint: ApiOperation,
    request: &Request,
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<Vec<u8>, TranslationError> {
    match endpoint {
        ApiOperation::Responses => responses::write_request(request, target, notes),
        ApiOperation::Messages => messages::write_request(request, target, notes),
        ApiOperation::GenerateContent => gemini::write_request(request, target, notes),
        ApiOperation::Converse => bedrock::write_request(request, target, notes),
        _ => chat::write_request(request, target, notes),
    }
}

/// Reads a complete response of `endpoint`.
pub fn read_response(endpoint: ApiOperation, body: &[u8]) -> Option<Response> {
    match endpoint {
        ApiOperation::Responses => responses::read_response(body),
        ApiOperation::Messages => messages::read_response(body),
        ApiOperation::GenerateContent => gemini::read_response(body),
        ApiOperation::Converse => bedrock::read_response(body),
        _ => chat::read_response(body),
    }
}

/// Writes a complete response of `endpoint`.
pub(crate) fn write_response(
    endpoint: ApiOperation,
    response: Response,
    caller: &Caller,
) -> String {
    match endpoint {
        ApiOperation::Responses => responses::write_response(response, caller).to_string(),
        ApiOperation::Messages => messages::write_response(response, caller),
        ApiOperation::GenerateContent => gemini::write_response(response, caller),
        _ => chat::write_response(response, caller).to_string(),
    }
}

/// Reads the stream of `endpoint`.
pub fn stream_reader(endpoint: ApiOperation) -> CheckedReader {
    CheckedReader::new(
        endpoint,
        match endpoint {
            ApiOperation::Responses => Box::<responses::Reader>::default(),
            ApiOperation::Messages => Box::<messages::Reader>::default(),
            ApiOperation::GenerateContent => Box::<gemini::Reader>::default(),
            ApiOperation::Converse => Box::<bedrock::Reader>::default(),
            _ => Box::<chat::Reader>::default(),
        },
    )
}

/// Writes a stream of `endpoint`.
pub(crate) fn stream_writer(endpoint: ApiOperation, caller: Caller) -> Box<dyn StreamWriter> {
    match endpoint {
        ApiOperation::Responses => Box::new(responses::Writer::new(caller)),
        ApiOperation::Messages => Box::new(messages::Writer::new(caller)),
        ApiOperation::GenerateContent => Box::new(gemini::Writer::new(caller)),
        _ => Box::new(chat::Writer::new(caller)),
    }
}

/// Merges responses of `endpoint`, without the calls of `hidden` tools.
pub fn response_merger(endpoint: ApiOperation, hidden: HiddenTools) -> Box<dyn ResponseMerger> {
    match endpoint {
        ApiOperation::Responses => Box::new(responses::Merger::new(hidden)),
        ApiOperation::Messages => Box::new(messages::Merger::new(hidden)),
        _ => Box::new(chat::Merger::new(hidden)),
    }
}

#[cfg(test)]
mod tests;
