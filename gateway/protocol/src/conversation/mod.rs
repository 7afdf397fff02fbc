//! A conversation with a model, independent of any provider's protocol.
//!
//! Requests are translated in two steps: the module of the caller's protocol reads the body into a
//! [`Request`], and that of the provider's protocol writes it. Responses go the other way, as a
//! [`Response`] or as [`StreamEvent`]s. So each protocol only needs to know this model.
//!
//! What a protocol cannot express is refused with a [`TranslationError`], or listed in [`Notes`]
//! if the request still means the same without it.

mod cache;
pub mod call_ids;
mod citation;
mod error;
mod fields;
mod history;
pub(crate) mod identifier;
pub mod limits;
pub mod merge;
mod parameter;
mod request;
mod response;
pub mod schema;
mod sse;
mod stop_filter;
mod text;
mod tool_names;

use std::hash::{BuildHasher, RandomState};

pub(crate) use cache::place_breakpoints;
pub(crate) use citation::{BlockCitations, CITATIONS_MAX, Citation, CitationsByPart, Source};
pub use error::{Notes, TranslationError};
pub(crate) use fields::{Fields, FromJson, Items};
pub(crate) use history::normalize_turns;
pub use parameter::Parameter;
pub(crate) use request::{AllowedTools, Effort, Reasoning, ToolChoice};
pub use request::{OutputFormat, Request, Target, Tool, ToolKind};
pub use response::{Caller, Response, StreamEvent, StreamReader};
pub(crate) use response::{StopReason, StreamError, StreamWriter};
pub use sse::Event;
pub(crate) use sse::{write_event, write_text};
pub(crate) use stop_filter::StopFilter;
pub use text::Text;
pub(crate) use text::write_body;
pub use tool_names::{NameRule, ToolNames, replace as replace_tool_names};

/// Who wrote a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The application's instructions: `system` and `developer`.
    System,
    /// The user. Results of tools are in these messages, too.
    User,
    /// The model.
    Assistant,
}

/// One message of a conversation.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// Who wrote it.
    pub role: Role,
    /// Its content, in order.
    pub parts: Vec<Part>,
}

/// Returns true if a text mentions JSON. OpenAI refuses the format `json_object` otherwise.
pub(crate) fn mentions_json(messages: &[Message]) -> bool {
    let mut parts = messages.iter().flat_map(|message| &message.parts);
    parts.any(|part| match &part.content {
        Content::Text(text) => {
            let mut words = text.as_bytes().windows(4);
            words.any(|word| word.eq_ignore_ascii_case(b"json"))
        }
        _ => false,
    })
}

/// A part of a message.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// What it is.
    pub content: Content,
    /// The prompt up to here is to be cached.
    pub(crate) cache: Option<CacheLifetime>,
}

impl From<Content> for Part {
    fn from(content: Content) -> Self {
        Part {
            content,
            cache: None,
        }
    }
}

/// Images by the beginning of their base64.
const IMAGE_TYPES: [(&str, &str); 4] = [
    ("iVBORw0K", "image/png"),
    ("/9j/", "image/jpeg"),
    ("R0lGOD", "image/gif"),
    ("UklGR", "image/webp"),
];

impl Part {
    /// Gives an image the media type of its bytes. OpenAI ignores a wrong one, others refuse it.
    pub fn correct_image_type(&mut self) {
        match &mut self.content {
            Content::ToolResult(result) => {
                result.content.iter_mut().for_each(Part::correct_image_type);
            }
            Content::Media(Media {
                kind: MediaKind::Image,
                source: MediaSource::Inline { media_type, data },
                ..
            }) => {
                let mut types = IMAGE_TYPES.iter();
                if let Some((_, actual)) = types.find(|(start, _)| data.starts_with(start)) {
                    (*actual).clone_into(media_type);
                }
            }
            _ => {}
        }
    }
}

/// Returns instructions as text of the user, for providers that take them at the beginning only.
/// Models know this mark of words that are not the user's.
pub(crate) fn reminder(instructions: &str) -> String {
    format!("<system-reminder>\n{instructions}\n</system-reminder>")
}

/// How long a provider keeps a part of a prompt in its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheLifetime {
    /// As long as it does by default: about five minutes.
    Short,
    /// An hour.
    Hour,
}

/// The content of a part.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Text.
    Text(Text),
    /// The model refused to answer; its explanation.
    Refusal(Text),
    /// The model's reasoning.
    Reasoning(ReasoningText),
    /// An image, a document or a recording.
    Media(Media),
    /// The model calls a tool.
    ToolCall(ToolCall),
    /// The result of a call.
    ToolResult(ToolResult),
}

/// What a model thought before its response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReasoningText {
    /// The reasoning or its summary; empty if the provider hides it.
    pub(crate) text: String,
    /// What the provider needs to continue from it in the next request.
    pub(crate) signature: Option<Signature>,
}

/// Data that only the provider that wrote it can read. Clients return it unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Signature {
    /// The protocol of the provider that wrote it.
    pub(crate) origin: SignatureOrigin,
    /// The data, in that protocol's form.
    pub(crate) data: String,
}

/// The protocol that a signature belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SignatureOrigin {
    /// The `signature` of a `thinking` block in Anthropic Messages.
    Thinking,
    /// The `data` of a `redacted_thinking` block in Anthropic Messages.
    RedactedThinking,
    /// The id and `encrypted_content` of a `reasoning` item in OpenAI Responses, joined by a colon.
    Responses,
    /// The `thoughtSignature` of Gemini. It belongs to the part after the reasoning.
    Gemini,
    /// The `signature` of Bedrock Converse.
    Converse,
    /// The `redactedContent` of Bedrock Converse.
    RedactedConverse,
    /// No signature: the mark of reasoning that a provider with the client's protocol would refuse
    /// for that reason.
    Unsigned,
}

impl SignatureOrigin {
    const ALL: [(SignatureOrigin, &'static str); 7] = [
        (SignatureOrigin::Thinking, "thinking"),
        (SignatureOrigin::RedactedThinking, "redacted"),
        (SignatureOrigin::Responses, "responses"),
        (SignatureOrigin::Gemini, "gemini"),
        (SignatureOrigin::Converse, "converse"),
        (SignatureOrigin::RedactedConverse, "redacted-converse"),
        (SignatureOrigin::Unsigned, "unsigned"),
    ];
}

/// Marks signatures of another protocol than that of the field they are in.
pub(crate) const FOREIGN_SIGNATURE: &str = "tyr.";

impl Signature {
    /// The text for a field of the protocol `own`. A signature from another protocol is marked with
    /// its origin.
    pub(crate) fn to_text(&self, own: SignatureOrigin) -> String {
        if self.origin == own {
            self.data.clone()
        } else {
            self.to_marked_text()
        }
    }

    /// The text with the mark of its origin.
    pub(crate) fn to_marked_text(&self) -> String {
        let names = SignatureOrigin::ALL.iter();
        let name = names.filter(|(origin, _)| *origin == self.origin);
        let name = name.map(|(_, name)| *name).next().unwrap_or_default();
        format!("{FOREIGN_SIGNATURE}{name}.{}", self.data)
    }

    /// Returns true if `text` begins with the mark of an origin.
    pub(crate) fn is_marked(text: &[u8]) -> bool {
        let Some(rest) = text.strip_prefix(FOREIGN_SIGNATURE.as_bytes()) else {
            return false;
        };
        let names = SignatureOrigin::ALL.iter();
        let mut ends = names.filter_map(|(_, name)| rest.strip_prefix(name.as_bytes()));
        ends.any(|end| end.starts_with(b"."))
    }

    /// Reads the text of a field of the protocol `own`.
    pub(crate) fn from_text(text: &str, own: SignatureOrigin) -> Self {
        let marked = text.strip_prefix(FOREIGN_SIGNATURE);
        let foreign = marked.and_then(|rest| {
            let (name, data) = rest.split_once('.')?;
            let mut names = SignatureOrigin::ALL.iter();
            let (origin, _) = names.find(|(_, known)| *known == name)?;
            Some(Signature {
                origin: *origin,
                data: data.to_owned(),
            })
        });
        foreign.unwrap_or_else(|| Signature {
            origin: own,
            data: text.to_owned(),
        })
    }
}

/// An image, a document or a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Media {
    /// What it is.
    pub kind: MediaKind,
    /// Where it is.
    pub source: MediaSource,
    /// The name of its file, or its title.
    pub name: Option<String>,
    /// For images: `low`, `high` or `auto`.
    pub detail: Option<String>,
}

impl Media {
    /// An image that a model made.
    pub(crate) fn image(source: MediaSource) -> Self {
        Media {
            kind: MediaKind::Image,
            source,
            name: None,
            detail: None,
        }
    }
}

/// The kinds of media.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaKind {
    /// An image.
    Image,
    /// A PDF or a text file.
    Document,
    /// Audio.
    Audio,
    /// A film.
    Video,
}

/// Where a medium is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MediaSource {
    /// In the request.
    Inline {
        /// Such as `image/png`.
        media_type: String,
        /// In base64.
        data: String,
    },
    /// The text of a document, in the request.
    Text(String),
    /// At an address that the provider fetches.
    Url(String),
    /// Stored at the provider whose protocol the caller uses.
    File(String),
}

/// The model calls a tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolCall {
    /// Identifies the call. Never empty and unique in the conversation.
    pub id: String,
    /// The tool's name.
    pub name: String,
    /// The arguments as the model wrote them: for a function the text of a JSON object, `{}` if there
    /// are none; for a custom tool any text.
    pub arguments: String,
    /// The tool takes any text, not JSON.
    pub is_custom: bool,
}

impl ToolCall {
    /// A call of a function, with defaults for what the provider left out.
    pub(crate) fn function(id: Option<String>, name: String, arguments: Option<String>) -> Self {
        let arguments = arguments.filter(|it| !it.trim().is_empty());
        ToolCall {
            id: id.unwrap_or_else(Self::new_id),
            name,
            arguments: arguments.unwrap_or_else(|| "{}".to_owned()),
            is_custom: false,
        }
    }

    /// Returns an id that no other call of the conversation has.
    pub(crate) fn new_id() -> String {
        format!("call_{:016x}", RandomState::new().hash_one(()))
    }
}

/// The result of a tool call.
#[derive(Clone, Debug, PartialEq)]
pub struct ToolResult {
    /// The call's id.
    pub call_id: String,
    /// Text and media only.
    pub content: Vec<Part>,
    /// The tool failed.
    pub is_error: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_keep_their_origin_through_another_protocol() {
        for (origin, _) in SignatureOrigin::ALL {
            for (own, _) in SignatureOrigin::ALL {
                let signature = Signature {
                    origin,
                    data: "rs_1:a.b+/=".to_owned(),
                };
                let text = signature.to_text(own);
                assert_eq!(Signature::from_text(&text, own), signature, "{text}");
                assert_eq!(text == signature.data, origin == own);
            }
        }
        let odd = Signature::from_text("tyr.nothing.x", SignatureOrigin::Thinking);
        assert_eq!(odd.data, "tyr.nothing.x");
    }
}
