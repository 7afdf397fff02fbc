//! Writes images, documents, films and recordings.

use std::collections::BTreeMap;

use super::model::Model;
use super::wire::{Block, File, Source};
use crate::conversation::{Media, MediaKind, MediaSource, TranslationError};

/// The longest name of a document without its number. Converse allows 200 characters.
const NAME_MAX: usize = 160;

/// Converse's formats. Each is also known by the words after it: subtypes of media types without a
/// leading `x-`, and extensions.
#[rustfmt::skip]
const FORMATS: [(MediaKind, &str, &[&str]); 33] = [
    (MediaKind::Image, "png", &[]),
    (MediaKind::Image, "jpeg", &["jpg"]),
    (MediaKind::Image, "gif", &[]),
    (MediaKind::Image, "webp", &[]),
    (MediaKind::Document, "pdf", &[]),
    (MediaKind::Document, "csv", &[]),
    (MediaKind::Document, "doc", &["msword"]),
    (MediaKind::Document, "docx", &["vnd.openxmlformats-officedocument.wordprocessingml.document"]),
    (MediaKind::Document, "xls", &["vnd.ms-excel"]),
    (MediaKind::Document, "xlsx", &["vnd.openxmlformats-officedocument.spreadsheetml.sheet"]),
    (MediaKind::Document, "html", &["htm", "xhtml+xml"]),
    (MediaKind::Document, "md", &["markdown"]),
    (MediaKind::Document, "txt", &["plain", "json", "xml", "yaml"]),
    (MediaKind::Video, "mkv", &["matroska"]),
    (MediaKind::Video, "mov", &["quicktime"]),
    (MediaKind::Video, "mp4", &[]),
    (MediaKind::Video, "webm", &[]),
    (MediaKind::Video, "flv", &[]),
    (MediaKind::Video, "mpeg", &[]),
    (MediaKind::Video, "mpg", &[]),
    (MediaKind::Video, "wmv", &["ms-wmv"]),
    (MediaKind::Video, "three_gp", &["3gpp", "3gp"]),
    (MediaKind::Audio, "mp3", &["mpeg"]),
    (MediaKind::Audio, "wav", &["wave", "vnd.wave"]),
    (MediaKind::Audio, "flac", &[]),
    (MediaKind::Audio, "ogg", &[]),
    (MediaKind::Audio, "opus", &[]),
    (MediaKind::Audio, "aac", &[]),
    (MediaKind::Audio, "m4a", &[]),
    (MediaKind::Audio, "mp4", &[]),
    (MediaKind::Audio, "mka", &["matroska"]),
    (MediaKind::Audio, "webm", &[]),
    (MediaKind::Audio, "pcm", &["l16", "pcm16"]),
];

/// The names of the documents in a request. Each must be there once.
#[derive(Debug, Default)]
pub(super) struct DocumentNames(BTreeMap<String, usize>);

impl DocumentNames {
    /// The name as Converse takes it: letters, digits, single spaces, hyphens and brackets.
    fn write(&mut self, name: Option<&str>) -> String {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-()[]".contains(letter);
        let words = name.unwrap_or_default().split(|letter| !is_allowed(letter));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let mut name = words.join(" ");
        name.truncate(NAME_MAX);
        let has_letters = name.contains(|letter: char| letter.is_ascii_alphanumeric());
        self.number(if has_letters {
            name.trim_end().to_owned()
        } else {
            "Document".to_owned()
        })
    }

    fn number(&mut self, name: String) -> String {
        let count = self.0.entry(name.clone()).or_default();
        *count += 1;
        match *count {
            1 => name,
            count => self.number(format!("{name} ({count})")),
        }
    }
}

/// Writes a medium. `field` is where the caller gave it.
pub(super) fn write_media<'a>(
    media: &'a Media,
    model: &Model<'_>,
    names: &mut DocumentNames,
    field: &str,
) -> Result<Block<'a>, TranslationError> {
    let refuse = |reason: &str| Err(TranslationError::unsupported(field, reason));
    let (media_type, source) = match &media.source {
        // All models read text, and a cache point may follow it.
        MediaSource::Text(text) => {
            return Ok(Block::Text(match &media.name {
                Some(title) => format!("{title}\n\n{text}").into(),
                None => text.as_str().into(),
            }));
        }
        _ if !model.reads(media.kind) => return refuse("it does not read such media"),
        MediaSource::Inline { media_type, data } => (media_type.as_str(), Source::Bytes(data)),
        // Bedrock fetches only from S3, with the gateway's rights: any client could read its buckets.
        MediaSource::Url(_) => return refuse("it does not fetch addresses: send the data itself"),
        MediaSource::File(_) => return refuse("it has no stored files: send the data itself"),
    };
    let Some(format) = format(media.kind, media_type, media.name.as_deref()) else {
        return refuse("it does not read this format");
    };
    let is_document = media.kind == MediaKind::Document;
    let file = File {
        format,
        name: is_document.then(|| names.write(media.name.as_deref())),
        source,
    };
    Ok(match media.kind {
        MediaKind::Image => Block::Image(file),
        MediaKind::Document => Block::Document(file),
        MediaKind::Video => Block::Video(file),
        MediaKind::Audio => Block::Audio(file),
    })
}

/// The format by the media type, or else by the extension of a file's name.
fn format(kind: MediaKind, media_type: &str, file: Option<&str>) -> Option<&'static str> {
    let media_type = media_type.split(';').next().unwrap_or_default().trim();
    let media_type = media_type.to_ascii_lowercase();
    let (family, subtype) = media_type.split_once('/').unwrap_or_default();
    let subtype = subtype.strip_prefix("x-").unwrap_or(subtype);
    let extension = file.and_then(|file| file.rsplit_once('.'));
    let extension = extension.map(|(_, extension)| extension.to_ascii_lowercase());
    let known = |word: &str| {
        let mut formats = FORMATS.iter().filter(|(of, ..)| *of == kind);
        let found = formats.find(|(_, name, others)| *name == word || others.contains(&word));
        found.map(|(_, name, _)| *name)
    };
    let is_text = kind == MediaKind::Document && family == "text";
    known(subtype)
        .or_else(|| known(extension.as_deref()?))
        .or(is_text.then_some("txt"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_documents_are_allowed_and_unique() {
        let mut names = DocumentNames::default();
        for (name, expected) in [
            (Some("Q3 report (final).pdf"), "Q3 report (final) pdf"),
            (Some("  a\t\n b__c "), "a b c"),
            (None, "Document"),
            (Some("报告"), "Document (2)"),
            (Some("Document (2)"), "Document (2) (2)"),
            (None, "Document (3)"),
            (Some("[]"), "Document (4)"),
        ] {
            assert_eq!(names.write(name), expected);
        }
        assert_eq!(names.write(Some(&"x".repeat(300))).len(), NAME_MAX);
    }

    #[test]
    fn formats_are_known_by_type_and_name() {
        for (kind, media_type, file, expected) in [
            (MediaKind::Image, "image/jpg", None, Some("jpeg")),
            (MediaKind::Image, "image/tiff", None, None),
            (MediaKind::Document, "application/pdf", None, Some("pdf")),
            (MediaKind::Document, "text/x-rust", None, Some("txt")),
            (
                MediaKind::Document,
                "text/markdown; charset=utf-8",
                None,
                Some("md"),
            ),
            (
                MediaKind::Document,
                "application/octet-stream",
                Some("a.b.XLSX"),
                Some("xlsx"),
            ),
            (MediaKind::Document, "application/zip", Some("a.zip"), None),
            (MediaKind::Video, "", Some("film.3gp"), Some("three_gp")),
            (MediaKind::Audio, "audio/x-wav", None, Some("wav")),
            (MediaKind::Audio, "audio/mpeg", None, Some("mp3")),
        ] {
            assert_eq!(format(kind, media_type, file), expected, "{media_type}");
        }
    }
}
