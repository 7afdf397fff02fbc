//! Writes messages in the order that the API accepts.
//!
//! Messages alternate between user and model. Each call of a tool has its result at the start of
//! the next message, and each result has its call. Clients cut histories, so both may be missing.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::value::RawValue;

use crate::anthropic::model::Model;
use crate::conversation::identifier::is_plain_char;
use crate::conversation::{
    CacheLifetime, Content, Media, MediaKind, MediaSource, Message, Notes, Part, ReasoningText,
    Role, SignatureOrigin, Text, TranslationError, reminder,
};
use crate::message_parts::arguments_object;

/// A message as the API has it.
#[derive(Debug, Serialize)]
pub(super) struct Turn<'a> {
    pub(super) role: &'static str,
    pub(super) content: Vec<Block<'a>>,
}

/// A content block.
#[derive(Debug, Serialize)]
pub(super) struct Block<'a> {
    #[serde(flatten)]
    pub(super) kind: BlockKind<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cache_control: Option<CacheControl>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum BlockKind<'a> {
    Text {
        text: Text,
    },
    Image {
        source: Source<'a>,
    },
    Document {
        source: Source<'a>,
        #[serde(skip_serializing_if = "Option::is_none")]
        title: Option<&'a str>,
    },
    Thinking {
        thinking: &'a str,
        signature: &'a str,
    },
    RedactedThinking {
        data: &'a str,
    },
    ToolUse {
        id: String,
        name: String,
        input: Box<RawValue>,
    },
    ToolResult {
        tool_use_id: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        content: Vec<Block<'a>>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_error: bool,
    },
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Source<'a> {
    Base64 {
        media_type: &'a str,
        data: &'a str,
    },
    Text {
        media_type: &'a str,
        data: Cow<'a, str>,
    },
    Url {
        url: &'a str,
    },
}

/// Marks the end of a part of the prompt that is cached.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "type", rename = "ephemeral")]
pub(super) struct CacheControl {
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<&'static str>,
}

impl From<CacheLifetime> for CacheControl {
    fn from(lifetime: CacheLifetime) -> Self {
        CacheControl {
            ttl: match lifetime {
                CacheLifetime::Short => None,
                CacheLifetime::Hour => Some("1h"),
            },
        }
    }
}

impl<'a> BlockKind<'a> {
    pub(super) fn text(text: impl Into<Text>) -> Self {
        BlockKind::Text { text: text.into() }
    }
}

impl<'a> From<BlockKind<'a>> for Block<'a> {
    fn from(kind: BlockKind<'a>) -> Self {
        Block {
            kind,
            cache_control: None,
        }
    }
}

impl Turn<'_> {
    pub(super) const USER: &'static str = "user";
    pub(super) const ASSISTANT: &'static str = "assistant";
}

/// Writes all messages but the leading system messages.
pub(super) fn write_turns<'a>(
    messages: &'a [Message],
    model: Model,
    notes: &mut Notes,
) -> Result<Vec<Turn<'a>>, TranslationError> {
    let mut turns: Vec<Turn<'a>> = Vec::new();
    for message in messages {
        let role = match message.role {
            Role::Assistant => Turn::ASSISTANT,
            Role::User | Role::System => Turn::USER,
        };
        let mut content = Vec::new();
        for part in &message.parts {
            content.extend(match &part.content {
                Content::Reasoning(reasoning) => write_reasoning(reasoning, model).map(Into::into),
                _ => write_part(part, message.role, notes)?,
            });
        }
        match turns.last_mut() {
            _ if content.is_empty() => {}
            Some(last) if last.role == role => last.content.append(&mut content),
            _ => turns.push(Turn { role, content }),
        }
    }
    Ok(pair_results(turns))
}

/// Writes reasoning; `None` if the model cannot continue from it.
fn write_reasoning(reasoning: &ReasoningText, model: Model) -> Option<BlockKind<'_>> {
    let thinking = &*reasoning.text;
    let Some(signature) = &reasoning.signature else {
        let is_needed = model.needs_thinking_back() && !thinking.is_empty();
        return is_needed.then_some(BlockKind::Thinking {
            thinking,
            signature: "",
        });
    };
    let data = &*signature.data;
    match signature.origin {
        SignatureOrigin::Thinking => Some(BlockKind::Thinking {
            thinking,
            signature: data,
        }),
        SignatureOrigin::RedactedThinking => Some(BlockKind::RedactedThinking { data }),
        _ => None,
    }
}

/// Writes any other part; `None` if it says nothing.
fn write_part<'a>(
    part: &'a Part,
    role: Role,
    notes: &mut Notes,
) -> Result<Option<Block<'a>>, TranslationError> {
    let mut cache = part.cache;
    let kind = match &part.content {
        // The API refuses blank text.
        Content::Text(text) | Content::Refusal(text) if text.is_blank() => return Ok(None),
        Content::Text(text) if role == Role::System => {
            // Only some models and platforms take system messages here.
            notes.ignore("messages[].role");
            BlockKind::text(reminder(text))
        }
        Content::Text(text) | Content::Refusal(text) => BlockKind::text(text),
        Content::Reasoning(_) => return Ok(None),
        // Messages of the model hold no media.
        Content::Media(_) if role == Role::Assistant => {
            notes.ignore("messages[].content");
            return Ok(None);
        }
        Content::Media(media) => write_media(media, notes)?,
        Content::ToolCall(call) => BlockKind::ToolUse {
            id: identifier(&call.id),
            name: identifier(&call.name),
            input: arguments_object(call),
        },
        Content::ToolResult(result) => {
            let mut content: Vec<Block<'_>> = Vec::new();
            for inner in &result.content {
                let block = write_part(inner, Role::User, notes)?;
                // Only the result as a whole ends a part of the prompt.
                content.extend(block.map(|block| Block::from(block.kind)));
            }
            // The API refuses an error without content, and one with anything but text.
            let has_media = content
                .iter()
                .any(|it| !matches!(it.kind, BlockKind::Text { .. }));
            if result.is_error && (content.is_empty() || has_media) {
                content.insert(0, BlockKind::text("The tool failed.").into());
            }
            let caches = result.content.iter().rev().find_map(|inner| inner.cache);
            cache = cache.or(caches);
            BlockKind::ToolResult {
                tool_use_id: identifier(&result.call_id),
                content,
                is_error: result.is_error && !has_media,
            }
        }
    };
    Ok(Some(Block {
        kind,
        cache_control: cache.map(Into::into),
    }))
}

/// Ids and names have letters, digits, `_` and `-`. Other characters become their code, so that
/// different ids stay different.
fn identifier(text: &str) -> String {
    let mut written = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_plain_char(letter) {
            written.push(letter);
        } else {
            written.push_str(&format!("_{:x}", u32::from(letter)));
        }
    }
    written
}

fn write_media<'a>(media: &'a Media, notes: &mut Notes) -> Result<BlockKind<'a>, TranslationError> {
    if media
        .detail
        .as_deref()
        .is_some_and(|detail| detail != "auto")
    {
        notes.ignore("messages[].content[].detail");
    }
    let refuse = |reason: &str| {
        Err(TranslationError::unsupported(
            "messages[].content[]",
            reason,
        ))
    };
    let title = media.name.as_deref();
    match (media.kind, &media.source) {
        (_, MediaSource::File(_)) => refuse("the file is stored at another provider"),
        (MediaKind::Audio | MediaKind::Video, _) => refuse("it takes images and documents only"),
        (MediaKind::Image, MediaSource::Url(url)) => Ok(BlockKind::Image {
            source: Source::Url { url },
        }),
        (MediaKind::Image, MediaSource::Inline { media_type, data }) => match &**media_type {
            "image/jpg" | "image/jpeg" => Ok(image("image/jpeg", data)),
            "image/png" | "image/gif" | "image/webp" => Ok(image(media_type, data)),
            _ => refuse("it takes JPEG, PNG, GIF and WebP images only"),
        },
        (MediaKind::Image, MediaSource::Text(_)) => refuse("a text is no image"),
        (MediaKind::Document, source) => {
            let source = match source {
                MediaSource::Url(url) => Source::Url { url },
                MediaSource::Text(text) => plain_text(text),
                MediaSource::Inline { media_type, data } if media_type == "application/pdf" => {
                    Source::Base64 { media_type, data }
                }
                MediaSource::Inline { data, .. } => match crate::text_file::decode(data) {
                    Some(text) => plain_text(text),
                    None => return refuse("it takes PDF and text documents only"),
                },
                MediaSource::File(_) => return refuse("the file is stored at another provider"),
            };
            Ok(BlockKind::Document { source, title })
        }
    }
}

fn image<'a>(media_type: &'a str, data: &'a str) -> BlockKind<'a> {
    BlockKind::Image {
        source: Source::Base64 { media_type, data },
    }
}

fn plain_text<'a>(text: impl Into<Cow<'a, str>>) -> Source<'a> {
    Source::Text {
        media_type: "text/plain",
        data: text.into(),
    }
}

/// Puts the results of calls first in the message after the calls.
fn pair_results(turns: Vec<Turn<'_>>) -> Vec<Turn<'_>> {
    let mut paired = Vec::with_capacity(turns.len() + 1);
    let mut calls = BTreeSet::new();
    for mut turn in turns {
        if turn.role == Turn::ASSISTANT {
            let ids = turn.content.iter().filter_map(|block| match &block.kind {
                BlockKind::ToolUse { id, .. } => Some(id.clone()),
                _ => None,
            });
            calls = ids.collect();
        } else {
            turn.content = answer(std::mem::take(&mut calls), turn.content);
        }
        paired.push(turn);
    }
    if !calls.is_empty() {
        paired.push(Turn {
            role: Turn::USER,
            content: answer(calls, Vec::new()),
        });
    }
    paired
}

/// Orders the message after `calls`. Calls without a result get one, and results without a call
/// become plain content.
fn answer(mut calls: BTreeSet<String>, content: Vec<Block<'_>>) -> Vec<Block<'_>> {
    let (mut results, mut rest) = (Vec::new(), Vec::new());
    for block in content {
        match block.kind {
            BlockKind::ToolResult {
                ref tool_use_id, ..
            } if calls.remove(tool_use_id) => {
                results.push(block);
            }
            BlockKind::ToolResult { content, .. } => rest.extend(content),
            _ => rest.push(block),
        }
    }
    results.extend(calls.into_iter().map(|tool_use_id| {
        let kind = BlockKind::ToolResult {
            tool_use_id,
            content: vec![BlockKind::text("There is no result.").into()],
            is_error: true,
        };
        kind.into()
    }));
    results.append(&mut rest);
    if results.is_empty() {
        results.push(BlockKind::text("There is no result.").into());
    }
    results
}
