//! Says what each value of a JSON document is, in all protocols.
//!
//! Every string is text unless a table here says otherwise, so a new field of a provider is checked
//! from its first day.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use gateway_protocol::json_index::RawJson;

use super::Unchecked;

/// Deeper values are checked as one text.
const DEPTH_MAX: usize = 128;

/// What the fields of an object mean.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Vocabulary {
    /// The protocol defines them.
    #[default]
    Protocol,
    /// A JSON schema or metadata, whose names a client chooses.
    Schema,
    /// The arguments or the result of a tool. Names and numbers are content, too.
    Data,
}

/// Where a value is.
#[derive(Clone, Copy, Default)]
pub(super) struct Place<'a> {
    pub(super) field: &'a str,
    pub(super) vocabulary: Vocabulary,
    /// Within reasoning that a provider signs.
    pub(super) is_signed: bool,
    /// In a stream: hashes of the outermost indexes, which name a choice or block, and of all indexes.
    pub(super) choice: u64,
    pub(super) part: u64,
    depth: usize,
}

pub(super) trait Visitor {
    fn text(&mut self, value: RawJson<'_>, place: Place<'_>);
    fn unchecked(&mut self, kind: Unchecked);
}

impl Place<'_> {
    /// Returns true if a stream sends this field in parts.
    pub(super) fn is_streamed(self) -> bool {
        self.vocabulary == Vocabulary::Protocol
            && matches!(
                self.field,
                "arguments"
                    | "content"
                    | "delta"
                    | "input"
                    | "partial_json"
                    | "reasoning"
                    | "reasoning_content"
                    | "refusal"
                    | "summary"
                    | "text"
                    | "thinking"
                    | "transcript"
            )
    }

    /// Returns true if even a single word here is content, and no setting such as `auto`.
    pub(super) fn is_content(self) -> bool {
        self.vocabulary == Vocabulary::Data
            || self.is_streamed() && self.field != "summary"
            || matches!(
                self.field,
                "data"
                    | "documents"
                    | "instructions"
                    | "output"
                    | "prompt"
                    | "query"
                    | "suffix"
                    | "system"
            )
    }
}

pub(super) fn walk(value: RawJson<'_>, mut place: Place<'_>, visitor: &mut impl Visitor) {
    place.depth += 1;
    match value.get().as_bytes().first() {
        Some(b'{') if place.depth < DEPTH_MAX => walk_object(value, place, visitor),
        Some(b'[') if place.depth < DEPTH_MAX => {
            value.items().for_each(|item| walk(item, place, visitor))
        }
        Some(b'"' | b'{' | b'[') => visitor.text(value, place),
        Some(b'0'..=b'9') => match (place.vocabulary, place.field) {
            (Vocabulary::Data, _) => visitor.text(value, Place::default()),
            (Vocabulary::Protocol, "input" | "prompt" | "token_ids") => {
                visitor.unchecked(Unchecked::Tokens)
            }
            _ => {}
        },
        _ => {}
    }
}

fn walk_object(object: RawJson<'_>, mut place: Place<'_>, visitor: &mut impl Visitor) {
    if place.vocabulary == Vocabulary::Protocol {
        place.vocabulary = match place.field {
            "args" | "arguments" | "documents" | "functionResponse" | "function_response"
            | "structuredContent" | "variables" => Vocabulary::Data,
            "metadata" | "parameters" => Vocabulary::Schema,
            name if name.ends_with("schema") || name.ends_with("Schema") => Vocabulary::Schema,
            _ => Vocabulary::Protocol,
        };
    }
    if place.vocabulary == Vocabulary::Protocol {
        place = indexed(object, place);
    }
    for (key, value) in object.fields() {
        let name = string(key);
        let mut inner = Place {
            field: &name,
            ..place
        };
        match place.vocabulary {
            // Google's result of a function has its name and media beside the data.
            Vocabulary::Data
                if place.field.starts_with("function")
                    && matches!(&*name, "id" | "name" | "parts") =>
            {
                inner.vocabulary = Vocabulary::Protocol
            }
            Vocabulary::Data => visitor.text(key, Place::default()),
            Vocabulary::Schema => {}
            Vocabulary::Protocol if is_opaque(&name, object) => continue,
            Vocabulary::Protocol => {
                if let Some(kind) = unchecked(&name, value, object) {
                    visitor.unchecked(kind);
                    continue;
                }
                // As a list, it has the messages of a request.
                if name == "input" && value.get().starts_with('{') {
                    inner.vocabulary = Vocabulary::Data;
                }
                inner.is_signed |= name == "reasoning_details"
                    || name == "thinking" && type_of(object).starts_with("thinking");
            }
        }
        walk(value, inner, visitor);
    }
}

/// Adds the indexes of an object to its place. Google leaves out an index of 0.
pub(super) fn indexed<'a>(object: RawJson<'_>, mut place: Place<'a>) -> Place<'a> {
    for (name, value) in object
        .fields()
        .filter(|(name, value)| name.get().ends_with("index\"") && value.get() != "0")
    {
        let mut hasher = DefaultHasher::new();
        (place.field, name.get(), value.get()).hash(&mut hasher);
        place.part ^= hasher.finish();
    }
    if matches!(place.field, "" | "choices" | "candidates") {
        place.choice = place.part;
    }
    place
}

/// Identifiers, ciphertext, and the credentials with which a provider calls an MCP server.
fn is_opaque(name: &str, object: RawJson<'_>) -> bool {
    match name {
        "id" | "model" | "object" | "obfuscation" | "role" | "type" | "embedding"
        | "system_fingerprint" => true,
        "signature" | "thoughtSignature" | "thought_signature" | "requestState" => true,
        "authorization" | "authorization_token" | "headers" => {
            matches!(type_of(object), "mcp" | "url")
        }
        "data" => matches!(type_of(object), "redacted_thinking" | "reasoning.encrypted"),
        _ => name.ends_with("_id") && name != "user_id" || name.starts_with("encrypted_"),
    }
}

fn unchecked(name: &str, value: RawJson<'_>, object: RawJson<'_>) -> Option<Unchecked> {
    let is_media = match name {
        _ if matches!(value.get(), "null" | "[]" | "\"\"") => false,
        "logprobs" | "logprobsResult" => {
            return value.get().contains("\"token").then_some(Unchecked::Tokens);
        }
        "audio_url" | "b64_json" | "blob" | "file_data" | "file_url" | "fileData" | "image"
        | "image_url" | "images" | "inline_data" | "inlineData" | "input_audio"
        | "partial_image_b64" | "video_url" => true,
        "audio" => value.field("data").is_some(),
        "source" => matches!(type_of(value), "base64" | "url" | "file"),
        "data" | "result" => matches!(type_of(object), "image" | "audio" | "image_generation_call"),
        _ => false,
    };
    is_media.then_some(Unchecked::Media)
}

pub(super) fn type_of(object: RawJson<'_>) -> &str {
    object
        .field("type")
        .map_or("", |it| it.get().trim_matches('"'))
}

/// The text of a string, with U+FFFD for half a surrogate pair; the JSON of any other value.
pub(super) fn string(value: RawJson<'_>) -> Cow<'_, str> {
    if !value.get().starts_with('"') {
        return value.get().into();
    }
    let repaired = |_| {
        serde_json::from_slice::<String>(&gateway_protocol::to_unicode(value.get().as_bytes()))
            .map(Cow::Owned)
    };
    value
        .string()
        .or_else(repaired)
        .unwrap_or(value.get().into())
}
