//! Claude on Vertex AI.
//!
//! Responses and streams are those of Anthropic's API. A request differs as in Anthropic's own SDK
//! for Vertex AI: the path names the model, and the body has the version of the API.

use std::borrow::Cow;

use super::DEFAULT_VERSION;
use crate::conversation::TranslationError;
use crate::{ApiOperation, JsonObject, gemini, json_text, lossy_text};

/// Vertex AI's name for [`DEFAULT_VERSION`]. Later versions have the same name as at Anthropic.
const FIRST_VERSION: &str = "vertex-2023-10-16";

/// Returns the path and the body for a request in Anthropic's protocol. `version` is the client's
/// `anthropic-version`, which decides the format of the response.
pub fn raw_predict(
    endpoint: ApiOperation,
    model: &str,
    stream: bool,
    version: Option<&str>,
    body: &[u8],
) -> Result<(String, String), TranslationError> {
    let text = lossy_text(body);
    let mut request = JsonObject::parse(&text)
        .map_err(|error| TranslationError::invalid("body", error.to_string()))?;
    let version = version
        .filter(|version| *version != DEFAULT_VERSION)
        .unwrap_or(FIRST_VERSION);
    request.set("anthropic_version", json_text(version));
    let model = &*versioned(model);
    let method = if stream {
        "streamRawPredict"
    } else {
        "rawPredict"
    };
    let path = if endpoint.counts_tokens() {
        // All models share this path, so the body has the name.
        request.set("model", json_text(model.trim_end_matches("@default")));
        gemini::model_path("count-tokens", method)
    } else {
        request.take("model");
        gemini::model_path(model, method)
    };
    Ok((path, request.to_string()))
}

/// Vertex AI has `@` before the date of a release, where Anthropic has `-`.
fn versioned(model: &str) -> Cow<'_, str> {
    let is_date = |text: &str| text.len() == 8 && text.bytes().all(|it| it.is_ascii_digit());
    match model.rsplit_once('-') {
        Some((name, date)) if is_date(date) => format!("{name}@{date}").into(),
        _ => model.into(),
    }
}
