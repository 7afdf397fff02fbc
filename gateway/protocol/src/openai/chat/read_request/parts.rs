//! Reads the content of messages.

use super::cache;
use crate::conversation::{
    Content, Fields, Items, Media, MediaKind, MediaSource, Notes, Part, TranslationError,
};
use crate::message_parts::kind_of;
use crate::openai::chat::reasoning;
use crate::openai::media_source::{audio_type, from_url, guessed_type, with_text};

/// Takes the field `content`. Empty text is left out.
pub(super) fn read(
    message: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Vec<Part>, TranslationError> {
    let mut parts = Vec::new();
    match message.items("content")? {
        None => {}
        Some(Items::Text(text)) => parts.push(Content::Text(text).into()),
        Some(Items::Objects(objects)) => {
            for mut fields in objects {
                let cache = cache(&mut fields)?;
                let content = content(&mut fields)?;
                fields.ignore_rest(notes);
                parts.push(Part { content, cache });
            }
        }
    }
    parts.retain(|part| !matches!(&part.content, Content::Text(text) if text.is_empty()));
    Ok(parts)
}

fn content(part: &mut Fields<'_>) -> Result<Content, TranslationError> {
    let kind = part.require_str("type")?;
    let media = match &*kind {
        "text" => return part.require("text").map(Content::Text),
        "refusal" => return part.require("refusal").map(Content::Refusal),
        "thinking" | "redacted_thinking" => return reasoning::block(part).map(Content::Reasoning),
        "image_url" => addressed(part, &kind, MediaKind::Image)?,
        "video_url" => addressed(part, &kind, MediaKind::Video)?,
        "audio_url" => addressed(part, &kind, MediaKind::Audio)?,
        "input_audio" => audio(part)?,
        "file" => file(part)?,
        _ => {
            let reason = format!("unknown type '{kind}'");
            return Err(TranslationError::invalid(part.path("type"), reason));
        }
    };
    Ok(Content::Media(media))
}

/// Reads `{"url", "detail"}` or only the URL.
fn addressed(
    part: &mut Fields<'_>,
    name: &str,
    kind: MediaKind,
) -> Result<Media, TranslationError> {
    let path = part.path(name);
    let value = part
        .raw(name)
        .ok_or_else(|| TranslationError::invalid(&path, "it is required"))?;
    let (url, detail): (String, _) = match serde_json::from_str(value.get()) {
        Ok(url) => (url, None),
        Err(_) => {
            let mut fields = Fields::new(path.clone(), value)?;
            (fields.require("url")?, fields.take("detail")?)
        }
    };
    let (kind, source) = source(url, kind).ok_or_else(|| malformed(path))?;
    Ok(Media {
        kind,
        source,
        name: None,
        detail,
    })
}

fn audio(part: &mut Fields<'_>) -> Result<Media, TranslationError> {
    let mut fields = part.require_object("input_audio")?;
    let format: String = fields.require("format")?;
    let media_type = audio_type(&format);
    let data = fields.require("data")?;
    Ok(Media {
        kind: MediaKind::Audio,
        source: MediaSource::Inline { media_type, data },
        name: None,
        detail: None,
    })
}

fn file(part: &mut Fields<'_>) -> Result<Media, TranslationError> {
    let mut fields = part.require_object("file")?;
    let name: Option<String> = fields.take("filename")?;
    let data: Option<String> = fields.take("file_data")?;
    let id: Option<String> = fields.take("file_id")?;
    let (kind, source) = match (data, id) {
        (Some(data), _) if data.starts_with("data:") || is_address(&data) => {
            source(data, MediaKind::Document).ok_or_else(|| malformed(fields.path("file_data")))?
        }
        (Some(data), _) => {
            let media_type = guessed_type(name.as_deref(), &data).to_owned();
            let source = MediaSource::Inline { media_type, data };
            (MediaKind::Document, with_text(source))
        }
        // Clients of LiteLLM put addresses here.
        (None, Some(id)) if is_address(&id) => (MediaKind::Document, MediaSource::Url(id)),
        (None, Some(id)) => (MediaKind::Document, MediaSource::File(id)),
        (None, None) => {
            let reason = "'file_data' or 'file_id' is required";
            return Err(TranslationError::invalid(part.path("file"), reason));
        }
    };
    Ok(Media {
        kind,
        source,
        name,
        detail: None,
    })
}

fn is_address(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

fn malformed(path: String) -> TranslationError {
    TranslationError::invalid(path, "expected an address or 'data:TYPE;base64,DATA'")
}

/// Reads an address. The media type of a `data:` URL decides what it is, because clients send any
/// file as `image_url`.
fn source(url: String, kind: MediaKind) -> Option<(MediaKind, MediaSource)> {
    let source = from_url(url).ok()?;
    let MediaSource::Inline { media_type, .. } = &source else {
        return Some((kind, source));
    };
    Some((kind_of(media_type), with_text(source)))
}
