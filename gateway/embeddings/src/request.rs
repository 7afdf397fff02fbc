//! Reads the body of `POST /v1/embeddings`.

use gateway_protocol::conversation::TranslationError;
use gateway_protocol::{JsonObject, json_view};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The maximum number of texts in a request, as at OpenAI. It also bounds the number of requests to the
/// provider that a client's request is split into.
const TEXTS_MAX: usize = 2_048;

/// The maximum size of a field other than `input`, in bytes. If the request is split, each of the requests to
/// the provider repeats these fields.
const OPTION_BYTES_MAX: usize = 1_024;

/// How the client wants its vectors.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    #[default]
    Float,
    /// Little-endian 32-bit floats. OpenAI's SDKs request this by default.
    Base64,
}

impl Encoding {
    /// Returns the `encoding_format` of a request, by default floats. `None` for a vendor-specific format.
    pub fn of_request(body: &[u8]) -> Option<Self> {
        let stated = json_view::field(body, b"encoding_format").unwrap_or(b"null");
        let stated: Option<Self> = serde_json::from_slice(stated).ok()?;
        Some(stated.unwrap_or_default())
    }
}

/// Returns true if a request has more than `count` texts.
pub fn has_more_texts(body: &[u8], count: usize) -> bool {
    json_view::field(body, b"input").is_some_and(|input| has_more_items(input, count))
}

fn has_more_items(input: &[u8], count: usize) -> bool {
    input.starts_with(b"[") && json_view::items(input).nth(count).is_some()
}

/// Removes `input` from a request, and returns its texts.
pub(crate) fn take_texts(request: &mut JsonObject<'_>) -> Result<Vec<String>, TranslationError> {
    let invalid = |reason: &str| TranslationError::invalid("input", reason);
    let input = request
        .take("input")
        .ok_or_else(|| invalid("it is required"))?;
    let first_value = input.trim_start_matches(['[', ' ', '\t', '\r', '\n']);
    if first_value.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(TranslationError::unsupported(
            "input",
            "it takes texts, not token ids; in LangChain, set `check_embedding_ctx_length=False`",
        ));
    }
    if has_more_items(input.as_bytes(), TEXTS_MAX) {
        return Err(invalid(&format!("it has more than {TEXTS_MAX} texts")));
    }
    let texts: Vec<String> = if input.starts_with('[') {
        serde_json::from_str(&input)
    } else {
        serde_json::from_str(&input).map(|text| vec![text])
    }
    .map_err(|_| invalid("expected a string or an array of strings"))?;
    if texts.is_empty() {
        return Err(invalid("it is empty"));
    }
    // Refuse an empty text now. The provider would refuse it only after billing the earlier parts.
    if let Some(index) = texts.iter().position(String::is_empty) {
        return Err(invalid(&format!("the text at index {index} is empty")));
    }
    Ok(texts)
}

/// Removes an optional field from a request, and returns its value.
pub(crate) fn take_option<T: DeserializeOwned>(
    request: &mut JsonObject<'_>,
    name: &str,
    expected: &str,
) -> Result<Option<T>, TranslationError> {
    let Some(value) = request.take(name) else {
        return Ok(None);
    };
    if value.len() > OPTION_BYTES_MAX {
        let reason = format!("it is longer than {OPTION_BYTES_MAX} bytes");
        return Err(TranslationError::invalid(name, reason));
    }
    serde_json::from_str(&value)
        .map_err(|_| TranslationError::invalid(name, format!("expected {expected}")))
}
