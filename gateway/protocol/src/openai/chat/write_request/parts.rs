//! Writes the content of messages.

use std::borrow::Cow;

use serde::Serialize;

use crate::conversation::{
    self as model, CacheLifetime, Media, MediaKind, MediaSource, TranslationError,
};
use crate::vendor::Profile;

#[derive(Debug, Serialize)]
pub(super) struct Part<'a> {
    #[serde(flatten)]
    pub content: Content<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cache_control: Option<CacheControl>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Content<'a> {
    Text { text: model::Text },
    Refusal { refusal: &'a str },
    ImageUrl { image_url: Address<'a> },
    VideoUrl { video_url: Address<'a> },
    InputAudio { input_audio: Audio<'a> },
    File { file: File<'a> },
}

#[derive(Debug, Serialize)]
pub(super) struct Address<'a> {
    url: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
}

#[derive(Debug, Serialize)]
pub(super) struct Audio<'a> {
    data: &'a str,
    format: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum File<'a> {
    Stored {
        file_id: &'a str,
    },
    Inline {
        filename: &'a str,
        file_data: String,
    },
}

/// Anthropic's mark, which OpenRouter passes on.
#[derive(Debug, Serialize)]
struct CacheControl {
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<&'static str>,
}

impl<'a> From<Content<'a>> for Part<'a> {
    fn from(content: Content<'a>) -> Self {
        Part {
            content,
            cache_control: None,
        }
    }
}

impl<'a> Part<'a> {
    pub(super) fn text(text: impl Into<model::Text>) -> Self {
        Content::Text { text: text.into() }.into()
    }

    /// Returns true if it is text without a mark.
    pub(super) fn is_plain_text(&self) -> bool {
        self.cache_control.is_none() && matches!(self.content, Content::Text { .. })
    }

    /// Removes the mark for the cache.
    pub(super) fn unmark(&mut self) {
        self.cache_control = None;
    }

    /// Adds the mark that the prompt up to here is to be cached.
    pub(super) fn cached(mut self, cache: Option<CacheLifetime>) -> Self {
        self.cache_control = cache.map(|lifetime| CacheControl {
            kind: "ephemeral",
            ttl: (lifetime == CacheLifetime::Hour).then_some("1h"),
        });
        self
    }
}

/// Writes the content of a message that the model did not write. `None` if it is empty.
pub(super) fn write(
    part: &model::Part,
    profile: Profile,
) -> Result<Option<Part<'_>>, TranslationError> {
    let written = match &part.content {
        model::Content::Text(text) | model::Content::Refusal(text) if text.is_empty() => {
            return Ok(None);
        }
        model::Content::Text(text) | model::Content::Refusal(text) => Part::text(text),
        model::Content::Media(media) => media_content(media, profile)?.into(),
        // They stand elsewhere in a message.
        model::Content::Reasoning(_)
        | model::Content::ToolCall(_)
        | model::Content::ToolResult(_) => return Ok(None),
    };
    Ok(Some(written.cached(part.cache)))
}

fn media_content(media: &Media, profile: Profile) -> Result<Content<'_>, TranslationError> {
    let refuse = |reason| Err(TranslationError::unsupported("messages", reason));
    let has_extensions = profile.takes_openai_extensions;
    match (media.kind, &media.source) {
        (_, MediaSource::Text(text)) => Ok(document(media, Cow::Borrowed(text))),
        // The ids that OpenAI gives, also in its other protocol.
        (MediaKind::Document, MediaSource::File(id))
            if has_extensions && id.starts_with("file-") =>
        {
            let file = File::Stored { file_id: id };
            Ok(Content::File { file })
        }
        (_, MediaSource::File(_)) => refuse("it has no access to files stored elsewhere"),
        (MediaKind::Image, source) => Ok(Content::ImageUrl {
            image_url: address(
                source,
                match media.detail.as_deref() {
                    // Other servers refuse this newer value.
                    Some("original") if !has_extensions => Some("high"),
                    detail => detail,
                },
            ),
        }),
        (MediaKind::Video, source) if !has_extensions => Ok(Content::VideoUrl {
            video_url: address(source, None),
        }),
        (MediaKind::Video, _) => refuse("it takes no videos"),
        (MediaKind::Audio, MediaSource::Inline { media_type, data }) => {
            let format = match media_type.rsplit('/').next().unwrap_or_default() {
                "mp3" | "mpeg" => "mp3",
                "wav" | "wave" | "x-wav" => "wav",
                _ => return refuse("it takes audio as MP3 and WAV only"),
            };
            let input_audio = Audio { data, format };
            Ok(Content::InputAudio { input_audio })
        }
        (MediaKind::Document, MediaSource::Inline { media_type, data }) => {
            if media_type.starts_with("text/")
                && let Some(text) = crate::text_file::decode(data)
            {
                return Ok(document(media, Cow::Owned(text)));
            }
            let file = File::Inline {
                filename: media.name.as_deref().unwrap_or("document.pdf"),
                file_data: data_url(media_type, data),
            };
            Ok(Content::File { file })
        }
        (_, MediaSource::Url(_)) => refuse("it fetches images only"),
    }
}

/// Documents of text have no part of their own.
fn document<'a>(media: &Media, text: Cow<'a, str>) -> Content<'a> {
    let text = match &media.name {
        Some(name) => Cow::Owned(format!("{name}:\n\n{text}")),
        None => text,
    };
    Content::Text { text: text.into() }
}

fn address<'a>(source: &'a MediaSource, detail: Option<&'a str>) -> Address<'a> {
    let url = match source {
        MediaSource::Inline { media_type, data } => Cow::Owned(data_url(media_type, data)),
        MediaSource::Url(text) | MediaSource::File(text) | MediaSource::Text(text) => {
            Cow::Borrowed(&**text)
        }
    };
    Address { url, detail }
}

fn data_url(media_type: &str, data: &str) -> String {
    format!("data:{media_type};base64,{data}")
}
