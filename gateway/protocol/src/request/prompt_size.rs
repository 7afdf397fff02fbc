//! Measures the prompt during the pass that validates and indexes the body. That pass also checks the
//! nesting and the case of top-level names.
//!
//! The text of all strings counts as prompt, names included. In a run of spaces
//! each further one counts as a sixteenth, because tokenizers merge them. Each
//! number or word counts as [`SCALAR_BYTES`], because a prompt may come as
//! token numbers. White space and punctuation of the JSON do not count, so
//! padding there cannot distort the learned ratio of bytes to tokens. Inlined
//! media counts by its kind.
//!
//! For example, `{"input":[17,42,"hello"]}` counts 5 bytes for the name, 4 for each number and 5 for the
//! string: 18 bytes.

use std::ops::ControlFlow;
use std::sync::Arc;

use policy::SHORTEST_CACHED_PROMPT;

use super::cache_markers::CacheMarkers;
use super::letter_case::miscased_field;
use super::media::{self, MediaSize};
use super::{INLINE_MEDIA_BYTES, PromptChain, RequestBodyError, not_json};
use crate::json_index::{JsonIndex, RawJson, StringInfo, Token, syntax_error};
use crate::translation::may_be_marked;
use crate::{ApiOperation, FIELDS_MAX};

/// The results of the pass that validates a body: the size of its prompt, and its index.
pub(super) struct PromptSize {
    /// The bytes from which the prompt's tokens are estimated.
    pub(super) prompt_bytes: u64,
    /// True if the prompt contains inlined media.
    pub(super) has_media: bool,
    pub(super) media: MediaSize,
    /// Which notable field names occur anywhere in the body.
    pub(super) names: FieldNames,
    /// False if the body certainly has no signature or citation from another provider.
    pub(super) may_have_marks: bool,
    pub(super) index: JsonIndex,
    markers: CacheMarkers,
}

impl PromptSize {
    /// Hashes the prompt if it is long enough for a provider's cache, at four bytes a token.
    pub(super) fn chain(
        &self,
        body: RawJson<'_>,
        endpoint: ApiOperation,
    ) -> Option<Arc<PromptChain>> {
        let is_long = self.prompt_bytes >= 4 * SHORTEST_CACHED_PROMPT;
        if !is_long || endpoint.is_input_only() {
            return None;
        }
        PromptChain::with_markers(body, &self.markers, self.has_media).map(Arc::new)
    }
}

/// Records which notable field names occur in a body at any depth, so that most bodies need no further
/// search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldNames {
    /// The number of fields that can name a model or change the fees of tools.
    models: u32,
    /// True if the body has a `file_id` or `file_ids` field.
    files: bool,
    references: bool,
    /// True if a field name contains escapes, and so could be any name.
    escaped: bool,
}

impl FieldNames {
    /// Returns true if a field besides the top-level `model` can name models. `has_model` is true if the body
    /// has a top-level `model`.
    pub(super) fn may_name_models(self, has_model: bool) -> bool {
        self.models > u32::from(has_model) || self.escaped
    }

    /// Returns true if a field can name files.
    pub(super) fn may_name_files(self) -> bool {
        self.files || self.escaped
    }

    /// Returns true if a field can name an item, a container or a vector store that the provider stores.
    pub(super) fn may_name_references(self) -> bool {
        self.references || self.escaped
    }

    fn add(&mut self, name: &[u8], escaped: bool) {
        self.escaped |= escaped;
        match name {
            b"model" | b"models" => self.models += 1,
            // These fields count twice, so that even one exceeds the count of the top-level `model`.
            b"fallbacks" | b"max_uses" | b"max_tool_calls" | b"memory_limit" => self.models += 2,
            b"file_id" | b"file_ids" => self.files = true,
            b"id" | b"container" | b"container_id" | b"vector_store_ids" => self.references = true,
            _ => {}
        }
    }
}

/// The bytes that a number, `true`, `false` or `null` counts as, which is about one token.
const SCALAR_BYTES: u64 = 4;

/// This many spaces in a run count as one byte, because tokenizers merge them.
const MERGED_SPACES: u64 = 16;

/// Names of fields that carry media rather than prompt text.
pub(super) const MEDIA_NAMES: [&[u8]; 8] = [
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

/// The fields of a message that can contain media. Strings below other fields, such as tool arguments and
/// schemas, always count as text.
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
        markers: scanner.markers,
    })
}

#[derive(Default)]
struct PromptScanner<'a> {
    may_have_marks: bool,
    max_depth: usize,
    refusal: Option<RequestBodyError>,
    depth: usize,
    /// The number of top-level fields so far.
    fields: usize,
    /// The field name whose value is the next token, with its escapes undecoded.
    name: Option<&'a [u8]>,
    names: FieldNames,
    markers: CacheMarkers,
    /// The depth of the outermost open value that cannot contain media. Strings below it count as text.
    opaque: Option<usize>,
    object: InnermostObject,
    bytes: u64,
    padding: u64,
    /// The part of `bytes` that is deducted, because inlined media count as less than their length.
    media: u64,
    media_size: MediaSize,
    /// The seconds and pages of the media in the innermost object, which count once that object closes.
    object_media: MediaSize,
}

/// The media and type markers seen in the innermost JSON object since its last nested value.
#[derive(Default)]
struct InnermostObject {
    /// The bytes by which the object's media are longer than the size that they count as.
    excess: u64,
    /// True if the object's `data` may be text and not media, as in a document source of the type `text`.
    text: bool,
}

impl InnermostObject {
    const EMPTY: Self = Self {
        excess: 0,
        text: false,
    };
    /// The state after a nested value has ended. The object's earlier fields are unknown, so it may be text.
    const MIXED: Self = Self {
        excess: 0,
        text: true,
    };
}

impl<'a> PromptScanner<'a> {
    /// Handles one token of the body. Inlined, so that each call site keeps only the branch of its token.
    #[inline(always)]
    fn token(&mut self, token: Token<'a>) -> ControlFlow<()> {
        let name = self.name.take();
        match token {
            Token::Name(literal, info) => {
                let name = self.count(literal, info);
                self.names.add(name, info.has_escapes);
                self.markers.observe(name);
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
        // The type `text` marks the object's data as text. A string with escapes could hide that word.
        self.object.text |= info.has_escapes || content == b"text" || content.starts_with(b"text/");
        content
    }

    fn top_level_name(&mut self, literal: &[u8]) -> ControlFlow<()> {
        // `JsonObject` holds at most `FIELDS_MAX` fields, so later steps could not edit a larger body.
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
        self.object = InnermostObject::EMPTY;
    }

    fn close(&mut self) {
        if !self.object.text && self.object.excess > 0 {
            self.media += self.object.excess;
            self.media_size.add(self.object_media);
        }
        self.object = InnermostObject::MIXED;
        self.depth = self.depth.saturating_sub(1);
        if self.opaque == Some(self.depth) {
            self.opaque = None;
        }
    }
}
