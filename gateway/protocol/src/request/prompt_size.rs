//! Measures the prompt in one cheap pass over the body, before it is parsed.
//!
//! The pass does not recurse. It also checks the nesting and the case of top-level
//! names, because the parser skips unknown fields without looking at either.
//!
//! The text of all strings counts as prompt, names included. In a run of spaces
//! each further one counts as a sixteenth, because tokenizers merge them. Each
//! number or word counts as [`SCALAR_BYTES`], because a prompt may come as
//! token numbers. White space and punctuation of the JSON do not count, so
//! padding there cannot distort the learned ratio of bytes to tokens. Inlined
//! media counts by its kind.

use std::ops::Range;

use super::letter_case::miscased_field;
use super::{INLINE_MEDIA_BYTES, RequestBodyError, media, text};
use crate::FIELDS_MAX;

/// The size of a prompt.
pub(super) struct PromptSize {
    /// See `RequestFacts::prompt_bytes`.
    pub(super) prompt_bytes: u64,
    /// See `RequestFacts::has_media`.
    pub(super) has_media: bool,
    /// The names that were passed.
    pub(super) names: FieldNames,
}

/// What the names of fields say about a body, at any depth. Most bodies need no further search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldNames {
    /// How many can name models or bound searches.
    models: u32,
    /// One can name files.
    files: bool,
    /// One is spelled with escapes, so it can be any.
    escaped: bool,
}

impl FieldNames {
    /// Returns true if a field besides the top-level `model` can name models. `has_model`: the
    /// body has one.
    pub(super) fn may_name_models(self, has_model: bool) -> bool {
        self.models > u32::from(has_model) || self.escaped
    }

    /// Returns true if a field can name files.
    pub(super) fn may_name_files(self) -> bool {
        self.files || self.escaped
    }

    fn add(&mut self, name: &[u8], escaped: bool) {
        self.escaped |= escaped;
        match name {
            b"model" | b"models" => self.models += 1,
            // More than the model that every request has.
            b"fallbacks" | b"max_uses" | b"max_tool_calls" => self.models += 2,
            b"file_id" | b"file_ids" => self.files = true,
            _ => {}
        }
    }
}

/// What a number, `true`, `false` or `null` counts as: one token.
const SCALAR_BYTES: u64 = 4;

/// In a run of spaces, one in this many counts.
const MERGED_SPACES: u64 = 16;

/// Names of fields that carry media rather than prompt text.
const MEDIA_NAMES: [&[u8]; 5] = [b"url", b"image_url", b"data", b"file_data", b"result"];

/// The top-level fields that contain messages, or what Gemini embeds.
const ROOT_NAMES: [&[u8]; 6] = [
    b"messages",
    b"input",
    b"system",
    b"contents",
    b"content",
    b"requests",
];

/// The fields of a message that lead to its media. What is below other fields
/// (arguments of tools, their schemas) is text to the model.
const PART_NAMES: [&[u8]; 11] = [
    b"content",
    b"output",
    b"source",
    b"image_url",
    b"input_audio",
    b"file",
    b"parts",
    b"inlineData",
    b"inline_data",
    b"functionResponse",
    b"function_response",
];

/// Checks the nesting of a body and counts the bytes of its prompt. For bytes
/// that are not JSON the count is arbitrary; the parser refuses them
/// afterwards.
pub(super) fn measure(body: &[u8], max_depth: usize) -> Result<PromptSize, RequestBodyError> {
    let mut scanner = PromptScanner {
        body,
        at: 0,
        depth: 0,
        fields: 0,
        last: 0..0,
        last_escaped: false,
        names: FieldNames::default(),
        named: false,
        opaque: None,
        object: Object::MIXED,
        bytes: 0,
        padding: 0,
        media: 0,
    };
    while let Some(byte) = body.get(scanner.at) {
        scanner.at += 1;
        match byte {
            b'"' => scanner.string()?,
            b' ' | b'\n' | b'\r' | b'\t' => {}
            b':' => scanner.name(),
            b',' => scanner.named = false,
            b'{' | b'[' => {
                if scanner.depth == max_depth {
                    return Err(RequestBodyError::TooDeep { limit: max_depth });
                }
                scanner.open();
            }
            b'}' | b']' => scanner.close(),
            _ => scanner.scalar(),
        }
    }
    let text = scanner.bytes - scanner.media;
    Ok(PromptSize {
        prompt_bytes: text - scanner.padding + scanner.padding / MERGED_SPACES,
        has_media: scanner.media > 0,
        names: scanner.names,
    })
}

struct PromptScanner<'a> {
    body: &'a [u8],
    at: usize,
    depth: usize,
    /// The top-level names so far.
    fields: usize,
    /// The content of the last string; behind a colon it is a name.
    last: Range<usize>,
    /// It has escapes.
    last_escaped: bool,
    names: FieldNames,
    /// A colon has passed, its value has not.
    named: bool,
    /// The depth of the outermost value that is not part of a message.
    opaque: Option<usize>,
    object: Object,
    bytes: u64,
    padding: u64,
    /// How many of `bytes` are media that counts as less.
    media: u64,
}

/// The innermost object, as far as nothing is nested in it.
struct Object {
    /// By how many bytes its media is longer than what it counts as.
    excess: u64,
    /// It may hold text in a field that carries media elsewhere, like a
    /// document's source of the type `text`.
    text: bool,
}

impl Object {
    const EMPTY: Self = Self {
        excess: 0,
        text: false,
    };
    /// Another value ended within it, so not all of it is known.
    const MIXED: Self = Self {
        excess: 0,
        text: true,
    };
}

impl PromptScanner<'_> {
    /// A string whose opening quote has passed.
    fn string(&mut self) -> Result<(), RequestBodyError> {
        let start = self.at;
        let read = text::content(self.body, start);
        self.at = read.end + 1;
        if self.depth == 1 && !self.named {
            self.top_level_name(start - 1..self.at)?;
        }
        self.bytes += read.bytes;
        self.padding += read.padding;
        let content = &self.body[start..read.end];
        // An escaped string could be "text" without looking like it.
        self.object.text |= read.escaped || content == b"text" || content.starts_with(b"text/");
        if read.bytes > INLINE_MEDIA_BYTES
            && !read.escaped
            && self.is_media_field()
            && let Some(counts) = media::counts_as(content, read.bytes)
        {
            self.object.excess += read.bytes.saturating_sub(counts);
        }
        self.last = start..read.end;
        self.last_escaped = read.escaped;
        self.named = false;
        Ok(())
    }

    fn top_level_name(&mut self, quoted: Range<usize>) -> Result<(), RequestBodyError> {
        // The fields of a longer object could not be read or changed later.
        self.fields += 1;
        if self.fields > FIELDS_MAX {
            return Err(RequestBodyError::TooManyFields { limit: FIELDS_MAX });
        }
        match self.body.get(quoted).and_then(miscased_field) {
            Some(field) => Err(RequestBodyError::LetterCase { field }),
            None => Ok(()),
        }
    }

    /// The last string was a name.
    fn name(&mut self) {
        self.named = true;
        let name = &self.body[self.last.clone()];
        self.names.add(name, self.last_escaped);
    }

    fn is_media_field(&self) -> bool {
        self.opaque.is_none() && self.named && MEDIA_NAMES.contains(&&self.body[self.last.clone()])
    }

    fn open(&mut self) {
        if self.named && self.opaque.is_none() {
            let name = &self.body[self.last.clone()];
            let known = match self.depth {
                1 => ROOT_NAMES.contains(&name),
                _ => PART_NAMES.contains(&name),
            };
            if !known {
                self.opaque = Some(self.depth);
            }
        }
        self.depth += 1;
        self.named = false;
        self.object = Object::EMPTY;
    }

    fn close(&mut self) {
        if !self.object.text {
            self.media += self.object.excess;
        }
        self.object = Object::MIXED;
        self.depth = self.depth.saturating_sub(1);
        if self.opaque == Some(self.depth) {
            self.opaque = None;
        }
    }

    /// A number or word whose first byte has passed.
    fn scalar(&mut self) {
        self.bytes += SCALAR_BYTES;
        let rest = &self.body[self.at..];
        let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']' | b'"' | b':') || *byte <= b' ';
        self.at += rest.iter().position(ends).unwrap_or(rest.len());
        self.named = false;
    }
}
