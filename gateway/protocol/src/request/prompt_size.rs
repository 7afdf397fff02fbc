//! Measures the prompt during the pass that validates and indexes the body. That pass also checks the
//! nesting and the case of top-level names.
//!
//! The text of all strings counts as prompt, names included. In a run of spaces
//! each further one counts as a sixteenth, because tokenizers merge them. Each
//! number or word counts as [`SCALAR_BYTES`], because a prompt may come as
//! token numbers. White space and punctuation of the JSON do not count, so
//! padding there cannot distort the learned ratio of bytes to tokens. Inlined
//! media counts by its kind.

use std::ops::ControlFlow;

use super::letter_case::miscased_field;
use super::media::{self, MediaSize};
use super::{INLINE_MEDIA_BYTES, RequestBodyError, not_json};
use crate::FIELDS_MAX;
use crate::json_index::{JsonIndex, StringInfo, Token, syntax_error};
use crate::translation::may_be_marked;

/// The size of a prompt.
pub(super) struct PromptSize {
    /// See `RequestFacts::prompt_bytes`.
    pub(super) prompt_bytes: u64,
    /// See `RequestFacts::has_media`.
    pub(super) has_media: bool,
    pub(super) media: MediaSize,
    /// The names that were passed.
    pub(super) names: FieldNames,
    /// See `RequestFacts::may_have_marks`.
    pub(super) may_have_marks: bool,
    pub(super) index: JsonIndex,
}

/// What the names of fields say about a body, at any depth. Most bodies need no further search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldNames {
    /// How many can name models or change the fees of tools.
    models: u32,
    /// One can name files.
    files: bool,
    references: bool,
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

    /// Returns true if a field can name an item, a container or a vector store.
    pub(super) fn may_name_references(self) -> bool {
        self.references || self.escaped
    }

    fn add(&mut self, name: &[u8], escaped: bool) {
        self.escaped |= escaped;
        match name {
            b"model" | b"models" => self.models += 1,
            // More than the model that every request has.
            b"fallbacks" | b"max_uses" | b"max_tool_calls" | b"memory_limit" => self.models += 2,
            b"file_id" | b"file_ids" => self.files = true,
            b"id" | b"container" | b"container_id" | b"vector_store_ids" => self.references = true,
            _ => {}
        }
    }
}

/// What a number, `true`, `false` or `null` counts as: one token.
const SCALAR_BYTES: u64 = 4;

/// In a run of spaces, one in this many counts.
const MERGED_SPACES: u64 = 16;

/// Names of fields that carry media rather than prompt text.
const MEDIA_NAMES: [&[u8]; 8] = [
    b"url",
    b"image",
    b"image_url",
    b"audio_url",
    b"video_url",
    b"data",
    b"file_data",
    b"result",
];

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
const PART_NAMES: [&[u8]; 13] = [
    b"content",
    b"output",
    b"source",
    b"image_url",
    b"audio_url",
    b"video_url",
    b"input_audio",
    b"file",
    b"parts",
    b"inlineData",
    b"inline_data",
    b"functionResponse",
    b"function_response",
];

/// Validates and indexes a body, and counts the bytes of its prompt.
pub(super) fn measure(body: &str, max_depth: usize) -> Result<PromptSize, RequestBodyError> {
    let mut scanner = PromptScanner {
        max_depth,
        ..PromptScanner::default()
    };
    let Some(index) = JsonIndex::observed(
        body,
        #[inline(always)]
        |token| scanner.token(token),
    ) else {
        return Err(scanner
            .refusal
            .unwrap_or_else(|| not_json(&syntax_error(body))));
    };
    let text = scanner.bytes - scanner.media;
    Ok(PromptSize {
        prompt_bytes: text - scanner.padding + scanner.padding / MERGED_SPACES,
        has_media: scanner.media > 0,
        media: scanner.media_size,
        names: scanner.names,
        may_have_marks: scanner.may_have_marks,
        index,
    })
}

#[derive(Default)]
struct PromptScanner<'a> {
    may_have_marks: bool,
    max_depth: usize,
    refusal: Option<RequestBodyError>,
    depth: usize,
    /// The top-level names so far.
    fields: usize,
    /// The name whose value comes next, as it is written.
    name: Option<&'a [u8]>,
    names: FieldNames,
    /// The depth of the outermost value that is not part of a message.
    opaque: Option<usize>,
    object: Object,
    bytes: u64,
    padding: u64,
    /// How many of `bytes` are media that counts as less.
    media: u64,
    media_size: MediaSize,
    /// The size of the media in `object`.
    object_media: MediaSize,
}

/// The innermost object, as far as nothing is nested in it.
#[derive(Default)]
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

impl<'a> PromptScanner<'a> {
    /// Inlined, so that each call keeps only the branch of its token.
    #[inline(always)]
    fn token(&mut self, token: Token<'a>) -> ControlFlow<()> {
        let name = self.name.take();
        match token {
            Token::Name(literal, info) => {
                let name = self.count(literal, info);
                self.names.add(name, info.has_escapes);
                self.name = Some(name);
                if self.depth == 1 {
                    return self.top_level_name(literal);
                }
            }
            Token::String(literal, info) => {
                let (content, bytes) = (self.count(literal, info), info.text_bytes as u64);
                self.may_have_marks |= may_be_marked(literal);
                if bytes > INLINE_MEDIA_BYTES
                    && !info.has_escapes
                    && self.opaque.is_none()
                    && name.is_some_and(|it| MEDIA_NAMES.contains(&it))
                    && let Some(file) = media::measure(content)
                {
                    if self.object.excess == 0 {
                        self.object_media = MediaSize::default();
                    }
                    self.object.excess += bytes - file.prompt_bytes;
                    self.object_media.add(file.size);
                }
            }
            Token::Scalar => self.bytes += SCALAR_BYTES,
            Token::Open if self.depth == self.max_depth => {
                return self.refuse(RequestBodyError::TooDeep {
                    limit: self.max_depth,
                });
            }
            Token::Open => self.open(name),
            Token::Close => self.close(),
        }
        ControlFlow::Continue(())
    }

    /// Counts a string, and returns what is between its quotes.
    #[inline]
    fn count(&mut self, literal: &'a [u8], info: StringInfo) -> &'a [u8] {
        let content = &literal[1..=info.length];
        self.bytes += info.text_bytes as u64;
        self.padding += info.padding as u64;
        // An escaped string could be "text" without looking like it.
        self.object.text |= info.has_escapes || content == b"text" || content.starts_with(b"text/");
        content
    }

    fn top_level_name(&mut self, literal: &[u8]) -> ControlFlow<()> {
        // The fields of a longer object could not be read or changed later.
        self.fields += 1;
        if self.fields > FIELDS_MAX {
            return self.refuse(RequestBodyError::TooManyFields { limit: FIELDS_MAX });
        }
        match miscased_field(literal) {
            Some(field) => self.refuse(RequestBodyError::LetterCase { field }),
            None => ControlFlow::Continue(()),
        }
    }

    fn refuse(&mut self, error: RequestBodyError) -> ControlFlow<()> {
        self.refusal = Some(error);
        ControlFlow::Break(())
    }

    fn open(&mut self, name: Option<&[u8]>) {
        if let (Some(name), None) = (name, self.opaque) {
            let known = match self.depth {
                1 => ROOT_NAMES.contains(&name),
                _ => PART_NAMES.contains(&name),
            };
            if !known {
                self.opaque = Some(self.depth);
            }
        }
        self.depth += 1;
        self.object = Object::EMPTY;
    }

    fn close(&mut self) {
        if !self.object.text && self.object.excess > 0 {
            self.media += self.object.excess;
            self.media_size.add(self.object_media);
        }
        self.object = Object::MIXED;
        self.depth = self.depth.saturating_sub(1);
        if self.opaque == Some(self.depth) {
            self.opaque = None;
        }
    }
}
