//! Images, documents, recordings and films.

use super::binary;
use super::content::{FileData, InlineData, Part};
use crate::conversation::{Media, MediaKind, MediaSource, TranslationError};
use crate::message_parts::kind_of;
use crate::text_file;

/// Types by the ending of a file's name.
const TYPES: [(&str, &str); 18] = [
    ("png", "image/png"),
    ("jpg", "image/jpeg"),
    ("jpeg", "image/jpeg"),
    ("webp", "image/webp"),
    ("gif", "image/gif"),
    ("heic", "image/heic"),
    ("pdf", "application/pdf"),
    ("txt", "text/plain"),
    ("md", "text/markdown"),
    ("csv", "text/csv"),
    ("html", "text/html"),
    ("json", "application/json"),
    ("mp3", "audio/mpeg"),
    ("wav", "audio/wav"),
    ("ogg", "audio/ogg"),
    ("mp4", "video/mp4"),
    ("mov", "video/quicktime"),
    ("webm", "video/webm"),
];

/// Reads `inlineData`.
pub(super) fn inline(media_type: String, data: String, name: Option<String>) -> Media {
    let is_text = media_type.starts_with("text/") || media_type == "application/json";
    let text = is_text.then(|| text_file::decode(&data)).flatten();
    let kind = kind_of(&media_type);
    let source = match text {
        Some(text) => MediaSource::Text(text),
        None => MediaSource::Inline {
            media_type,
            data: binary::standard_base64(data),
        },
    };
    Media {
        kind,
        source,
        name,
        detail: None,
    }
}

/// Reads `fileData`.
pub(super) fn file(uri: String, media_type: Option<String>, name: Option<String>) -> Media {
    let media_type = media_type.as_deref().or_else(|| type_of(&uri));
    let kind = match media_type {
        None if is_youtube(&uri) => MediaKind::Video,
        None => MediaKind::Document,
        Some(media_type) => kind_of(media_type),
    };
    let is_public = uri.starts_with("http") && !uri.contains("generativelanguage.googleapis.com");
    Media {
        kind,
        source: if is_public {
            MediaSource::Url(uri)
        } else {
            MediaSource::File(uri)
        },
        name,
        detail: None,
    }
}

/// Writes the name of a document as text, because its own part has no field for it.
pub(super) fn caption(media: &Media) -> Option<Part> {
    let name = media.name.as_ref().filter(|name| !name.is_empty())?;
    (media.kind == MediaKind::Document).then(|| Part::text(format!("Document: {name}")))
}

/// Writes a medium as a part.
pub(super) fn write(media: &Media) -> Result<Part, TranslationError> {
    let inline = |mime_type: &str, data| Part {
        inline_data: Some(InlineData {
            mime_type: mime_type.to_owned(),
            data,
        }),
        ..Part::default()
    };
    match &media.source {
        MediaSource::Inline { media_type, data } => Ok(inline(
            if media_type == "image/jpg" {
                "image/jpeg"
            } else {
                media_type
            },
            data.clone(),
        )),
        MediaSource::Text(text) => Ok(inline("text/plain", text_file::encode(text))),
        MediaSource::Url(url) => Ok(Part {
            file_data: Some(FileData {
                mime_type: (!is_youtube(url)).then(|| type_of(url).unwrap_or(usual(media.kind))),
                file_uri: url.clone(),
            }),
            ..Part::default()
        }),
        MediaSource::File(_) => Err(TranslationError::unsupported(
            "file_id",
            "the file is stored at another provider",
        )),
    }
}

/// The type that an address without an ending most probably has.
fn usual(kind: MediaKind) -> &'static str {
    match kind {
        MediaKind::Image => "image/jpeg",
        MediaKind::Document => "application/pdf",
        MediaKind::Audio => "audio/mpeg",
        MediaKind::Video => "video/mp4",
    }
}

fn type_of(url: &str) -> Option<&'static str> {
    let path = url.split(['?', '#']).next()?;
    let (_, ending) = path.rsplit_once('.')?;
    let mut types = TYPES.iter();
    let found = types.find(|(known, _)| ending.eq_ignore_ascii_case(known));
    found.map(|(_, media_type)| *media_type)
}

/// Films on YouTube have no type.
fn is_youtube(url: &str) -> bool {
    ["://www.youtube.com/", "://youtube.com/", "://youtu.be/"]
        .iter()
        .any(|host| url.contains(host))
}
