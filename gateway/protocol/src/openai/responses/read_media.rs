//! Reads images, files and recordings.

use crate::conversation::{Fields, Media, MediaKind, MediaSource, TranslationError};
use crate::openai::media_source::{audio_type, from_url, guessed_type, with_text};

/// Reads a part of type `input_image`.
pub(super) fn image(part: &mut Fields<'_>) -> Result<Media, TranslationError> {
    let source = match part.take::<String>("image_url")? {
        Some(url) => from_url(url).map_err(|why| invalid(part, "image_url", why))?,
        None => file(part, "image_url")?,
    };
    Ok(Media {
        kind: MediaKind::Image,
        source,
        name: None,
        detail: part.take("detail")?,
    })
}

/// Reads a part of type `input_file`.
pub(super) fn document(part: &mut Fields<'_>) -> Result<Media, TranslationError> {
    let name: Option<String> = part.take("filename")?;
    let data: Option<String> = part.take("file_data")?;
    let url: Option<String> = part.take("file_url")?;
    let source = match (data, url) {
        (Some(data), _) if data.starts_with("data:") => {
            from_url(data).map_err(|why| invalid(part, "file_data", why))?
        }
        (Some(data), _) => MediaSource::Inline {
            media_type: guessed_type(name.as_deref(), &data).to_owned(),
            data,
        },
        (None, Some(url)) => MediaSource::Url(url),
        (None, None) => file(part, "file_data")?,
    };
    Ok(Media {
        kind: MediaKind::Document,
        source: with_text(source),
        name,
        detail: None,
    })
}

/// Reads a part of type `input_audio`, in its current or its older form.
pub(super) fn audio(part: &mut Fields<'_>) -> Result<Media, TranslationError> {
    let source = match (
        part.object("input_audio")?,
        part.take::<String>("audio_url")?,
    ) {
        (Some(mut audio), _) => MediaSource::Inline {
            media_type: audio_type(&audio.require::<String>("format")?),
            data: audio.require("data")?,
        },
        (None, Some(url)) => from_url(url).map_err(|why| invalid(part, "audio_url", why))?,
        (None, None) => file(part, "audio_url")?,
    };
    Ok(Media {
        kind: MediaKind::Audio,
        source,
        name: None,
        detail: None,
    })
}

fn file(part: &mut Fields<'_>, other: &str) -> Result<MediaSource, TranslationError> {
    let id = part.take("file_id")?.map(MediaSource::File);
    id.ok_or_else(|| TranslationError::invalid(part.path(other), "it is required"))
}

fn invalid(part: &Fields<'_>, field: &str, why: &str) -> TranslationError {
    TranslationError::invalid(part.path(field), why)
}
