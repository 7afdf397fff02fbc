//! Reads where a medium is, as chat completions and responses write it.

use crate::conversation::MediaSource;
use crate::text_file;

/// An address, or the data that a `data:` URL has.
pub(super) fn from_url(url: String) -> Result<MediaSource, &'static str> {
    let Some(rest) = url.strip_prefix("data:") else {
        return Ok(MediaSource::Url(url));
    };
    let (head, data) = rest.split_once(',').ok_or("the data URL has no data")?;
    let head = head
        .strip_suffix(";base64")
        .ok_or("the data must be in base64")?;
    let media_type = head.split(';').next().unwrap_or_default();
    if media_type.is_empty() {
        return Err("the data URL has no media type");
    }
    Ok(MediaSource::Inline {
        media_type: media_type
            .to_ascii_lowercase()
            .replace("image/jpg", "image/jpeg"),
        data: data.to_owned(),
    })
}

/// Text files are text for most models, not files.
pub(super) fn with_text(source: MediaSource) -> MediaSource {
    if let MediaSource::Inline { media_type, data } = &source
        && (media_type.starts_with("text/") || media_type == "application/json")
        && let Some(text) = text_file::decode(data)
    {
        return MediaSource::Text(text);
    }
    source
}

/// Guesses the media type of a file in base64 that has none. Models read PDF and text.
pub(super) fn guessed_type(name: Option<&str>, data: &str) -> &'static str {
    let extension = name.and_then(|name| name.rsplit_once('.'));
    let is_other = extension.is_some_and(|(_, it)| !it.eq_ignore_ascii_case("pdf"));
    // `%PDF`
    if is_other && !data.starts_with("JVBER") {
        "text/plain"
    } else {
        "application/pdf"
    }
}

/// The media type of a recording's `format`.
pub(super) fn audio_type(format: &str) -> String {
    match format {
        "mp3" => "audio/mpeg".to_owned(),
        format => format!("audio/{format}"),
    }
}
