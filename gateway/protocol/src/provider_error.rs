//! Reads the error bodies of providers.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

use crate::surrogates::to_unicode;
use crate::vendor::{ErrorCause, ErrorFacts};

/// The maximum characters of a provider's error message that Tyr quotes.
const TEXT_MAX: usize = 512;

/// Claude Code compacts its conversation after an error with these words.
pub const TOO_LONG: &str = "prompt is too long";

/// The fields of an error body that decide its category, in any protocol.
#[derive(Debug, Default)]
pub struct ProviderErrorBody {
    /// True if the body is a JSON object, which a client's SDK can parse.
    pub is_readable: bool,
    /// The error's `type`, `code`, `status` and `details.error_code`, in lower case.
    pub codes: Vec<String>,
    /// The HTTP status in the error's `code` field, where vLLM, OpenRouter and Google put it.
    stated_status: Option<StatusCode>,
    /// The status of the response that had the error.
    status: Option<StatusCode>,
    pub message: String,
    lowercase_message: String,
    /// True if the message comes from a provider behind a reseller, and so is not about Tyr's account.
    is_relayed: bool,
    /// The request field that caused the error, if the provider names it.
    param: Option<String>,
    /// The `retryDelay` in the error's details, which Google sends instead of `retry-after`.
    pub retry_delay: Option<Duration>,
}

impl ProviderErrorBody {
    /// Reads an error body, which is a JSON document or a stream whose first event has the error.
    pub fn read(body: &[u8]) -> Self {
        let document = match memchr::memmem::find(body, b"data:") {
            Some(at) if !matches!(body.trim_ascii_start(), [b'{' | b'[', ..]) => {
                let event = &body[at + b"data:".len()..];
                event.split(|byte| *byte == b'\n').next().unwrap_or(event)
            }
            _ => body,
        };
        let parsed: Value = serde_json::from_slice(&to_unicode(document)).unwrap_or_default();
        // Google's OpenAI-compatible endpoint wraps the error in an array.
        let value @ Value::Object(_) = parsed.get(0).unwrap_or(&parsed) else {
            return ProviderErrorBody::default();
        };
        // The Responses API has the error in the response that failed.
        let failed = value.pointer("/response/error");
        let error = value.get("error").or(failed).unwrap_or(value);
        let text = |value: &Value, name: &str| value.get(name)?.as_str().map(str::to_lowercase);
        let details = error.get("details").unwrap_or(&Value::Null);
        let codes = [
            text(error, "type"),
            text(error, "code"),
            text(error, "status"),
            text(details, "error_code"),
        ];
        let message = error.get("message").or(error.get("Message"));
        let message = message.unwrap_or(error);
        let detail = message.get("detail").and_then(validation_detail);
        let relayed = relayed_message(error);
        let message = relayed
            .as_deref()
            .or(message.as_str())
            .or(detail.as_deref());
        let message = short(message.map(str::as_bytes));
        ProviderErrorBody {
            is_readable: true,
            status: None,
            is_relayed: relayed.is_some(),
            codes: codes.into_iter().flatten().collect(),
            param: error["param"]
                .as_str()
                // Cerebras sends `validation_error` as `param`, whichever field is wrong.
                .filter(|it| !matches!(*it, "" | "validation_error"))
                .map(|it| short(Some(it.as_bytes()))),
            stated_status: error_status(&error["code"]),
            lowercase_message: message.to_lowercase(),
            message,
            retry_delay: details
                .as_array()
                .into_iter()
                .flatten()
                .find_map(|detail| seconds(detail["retryDelay"].as_str()?.strip_suffix('s')?)),
        }
    }

    /// Adds the response's HTTP status, because some kinds of `ErrorCause` are recognized by it.
    #[must_use]
    pub fn with_status(mut self, status: StatusCode) -> Self {
        self.status = Some(status);
        self
    }

    /// Returns the HTTP status that the error's codes imply, for an error that arrived without a status.
    pub fn implied_status(&self) -> StatusCode {
        let implied = self.facts().implied_status();
        implied
            .and_then(|status| StatusCode::from_u16(status).ok())
            .or(self.stated_status)
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub fn has(&self, cause: ErrorCause) -> bool {
        self.facts().has(cause)
    }

    fn facts(&self) -> ErrorFacts<'_> {
        ErrorFacts {
            status: self.status.map(|status| status.as_u16()),
            codes: &self.codes,
            message: &self.lowercase_message,
        }
    }

    pub fn mentions(&self, words: &[&str]) -> bool {
        let message = &self.lowercase_message;
        words.iter().any(|word| message.contains(word))
    }

    /// Returns true if the error is about a parameter with one of these names.
    pub fn is_about_parameter(&self, names: &[&str]) -> bool {
        if self.has(ErrorCause::InvalidOutput) {
            return false;
        }
        // Prefer `param`, because the message may also mention the model or quote the prompt.
        let text = self.param.as_ref().unwrap_or(&self.message).to_lowercase();
        let is_of_name = |it: char| it.is_alphanumeric() || matches!(it, '_' | '-');
        let mut matches = names.iter().flat_map(|name| text.match_indices(name));
        matches.any(|(at, name)| {
            !text[..at].ends_with(is_of_name) && !text[at + name.len()..].starts_with(is_of_name)
        })
    }

    /// Returns true if the error refuses this flag of the header `anthropic-beta`. Bedrock's error names no
    /// flag, so it matches every flag.
    pub fn is_about_beta_flag(&self, flag: &str) -> bool {
        let mut words = self
            .message
            .split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        self.mentions(&["invalid beta flag"])
            || self.mentions(&["anthropic-beta", "anthropic_beta"]) && words.any(|it| it == flag)
    }

    /// Returns true if the error is about the credential or its account.
    pub fn is_about_account(&self) -> bool {
        self.has(ErrorCause::AccountByCode)
            || !self.is_relayed && self.has(ErrorCause::AccountByMessage)
    }
}

/// Reads a code that is the HTTP status of an error, as a number or as text.
fn error_status(code: &Value) -> Option<StatusCode> {
    let number = code.as_u64().or_else(|| code.as_str()?.parse().ok())?;
    let status = StatusCode::from_u16(number.try_into().ok()?).ok()?;
    // Other statuses, such as a timeout, are ignored, so that the request can fail over.
    matches!(number, 400..=402 | 413 | 422 | 429 | 500..=599).then_some(status)
}

/// Returns the original error message of the provider behind OpenRouter, whose own message is only "Provider
/// returned error".
fn relayed_message(error: &Value) -> Option<String> {
    let raw = error.pointer("/metadata/raw")?.as_str()?;
    let body: Value = serde_json::from_str(raw).unwrap_or_default();
    let message = body["error"]["message"]
        .as_str()
        .or(body["message"].as_str());
    (!raw.is_empty()).then(|| message.unwrap_or(raw).to_owned())
}

/// Reads the `detail` of Mistral and other FastAPI servers: a string, or a list of validation errors. The
/// part of a validation error that quotes the request is left out.
fn validation_detail(detail: &Value) -> Option<String> {
    if let Some(text) = detail.as_str() {
        return Some(text.to_owned());
    }
    let first = detail.get(0)?;
    Some(format!("{} at {}", first["msg"].as_str()?, first["loc"]))
}

/// Returns at most `TEXT_MAX` characters of a text, without control characters.
pub fn short(text: Option<&[u8]>) -> String {
    let text = String::from_utf8_lossy(text.unwrap_or_default());
    let shown = text.chars().filter(|c| !c.is_control()).take(TEXT_MAX);
    shown.collect::<String>().trim().to_owned()
}

/// Parses a decimal number of seconds, such as `1.5`.
pub fn seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(error: &Value) -> ProviderErrorBody {
        ProviderErrorBody::read(json!({"error": error}).to_string().as_bytes())
    }

    #[test]
    fn an_error_in_a_stream_has_the_status_of_its_cause() {
        for (error, status) in [
            (json!({"type": "BadRequestError"}), 400),
            (json!({"code": 400}), 400),
            (json!({"code": "429"}), 429),
            (json!({"code": "failed_to_download_image"}), 400),
            (json!({"message": "The maximum context length is 8"}), 400),
            (json!({"code": 408}), 500),
            (json!({"code": 200}), 500),
            (json!({"code": 1301}), 500),
            (json!({"code": "server_error"}), 500),
            (json!("broken"), 500),
        ] {
            assert_eq!(read(&error).implied_status(), status, "{error}");
        }
    }

    #[test]
    fn a_relayed_error_has_its_message_but_not_our_account() {
        let relayed = |raw: &str| {
            read(&json!({"message": "Provider returned error", "metadata": {"raw": raw}}))
        };
        assert_eq!(relayed(r#"{"error":{"message":"no"}}"#).message, "no");
        assert!(relayed(TOO_LONG).has(ErrorCause::ContextTooLong));
        let (unpaid, status) = ("reached your specified", StatusCode::BAD_REQUEST);
        let direct = read(&json!({"message": unpaid}));
        assert!(direct.with_status(status).is_about_account());
        assert!(!relayed(unpaid).with_status(status).is_about_account());
    }

    #[test]
    fn a_full_context_window_is_known_in_the_words_of_each_vendor() {
        for (message, is_full) in [
            ("This model's maximum prompt length is 8", true),
            ("Your request exceeded model token limit: 8", true),
            ("Prompt exceeds max length", true),
            ("The input is longer than the model's context length", true),
            ("Range of input length should be [1, 8]", true),
            (
                "Input length (9 tokens) exceeds the maximum allowed length (8 tokens).",
                true,
            ),
            ("The tool's name exceeds the maximum allowed length", false),
            ("Too many tokens, please wait", false),
        ] {
            assert_eq!(
                read(&json!({"message": message})).has(ErrorCause::ContextTooLong),
                is_full,
                "{message}"
            );
        }
    }

    #[test]
    fn details_name_faults_of_the_account() {
        let with = |code| read(&json!({"details": {"error_code": code}}));
        assert!(with("enforced_spend_limit_reached").has(ErrorCause::QuotaSpent));
        assert!(with("cmek_key_disabled").is_about_account());
    }
}
