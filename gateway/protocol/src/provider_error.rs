//! Reads the error bodies of providers.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

use crate::surrogates::to_unicode;

/// Most characters of an error's text that are quoted.
const TEXT_MAX: usize = 512;

/// Claude Code compacts its conversation after an error with these words.
pub const TOO_LONG: &str = "prompt is too long";

/// Words in messages about the account behind a credential.
const OF_ACCOUNT: [&str; 18] = [
    "api key",
    "api-key",
    "apikey",
    "api_key",
    "access token",
    "credential",
    "organization",
    "workspace",
    "project",
    "your account",
    "balance",
    "billing",
    "credit",
    "country",
    // AWS and Azure
    "security token",
    "signature",
    "not authorized",
    "principal",
];

/// Messages of providers that report a credential error with status 400.
const OF_ACCOUNT_IN_400: [&str; 11] = [
    "reached your specified",
    "out of extra usage",
    "your credit balance is too low",
    "this organization has been disabled",
    "api key not valid",
    "api key expired",
    "api key not found",
    "incorrect api key provided",
    // Google. The code `FAILED_PRECONDITION` alone may also be about a file of the client.
    "free tier is not available in your country",
    "location is not supported for the api use",
    "is not allowed to use publisher model",
];

/// Beginnings of the messages with which Bedrock refuses a blocked account, with status 400 or 404.
const OF_BLOCKED_ACCOUNT: [&str; 5] = [
    "operation not allowed",
    "your account is not authorized",
    "access to anthropic models is not allowed",
    "access to bedrock models is not allowed",
    "model use case details have not been submitted",
];

/// Parts of codes that blame the request.
const OF_REQUEST: [&str; 10] = [
    "invalid",
    "context_length",
    "badrequest",
    "bad_request",
    "download_image",
    "image_file",
    "image_media_type",
    "image_parse",
    "image_too_",
    "request_too_large",
];

/// The fields of an error body that decide its category, in any protocol.
#[derive(Debug, Default)]
pub struct ProviderErrorBody {
    /// The body is a JSON object, which clients of the API can read.
    pub is_readable: bool,
    /// Type, code and the codes of details, in lower case.
    pub codes: Vec<String>,
    /// The HTTP status that vLLM, OpenRouter and Google have as the code.
    stated_status: Option<StatusCode>,
    pub message: String,
    /// The message is that of a provider behind this one, so it is not about our account.
    is_relayed: bool,
    /// The field at fault, if the provider states it.
    param: Option<String>,
    /// Google's place for `retry-after`.
    pub retry_delay: Option<Duration>,
}

impl ProviderErrorBody {
    /// Reads a document, or the first event of an error in the form of a stream.
    pub fn read(body: &[u8]) -> Self {
        let document = match memchr::memmem::find(body, b"data:") {
            Some(at) if !matches!(body.trim_ascii_start(), [b'{' | b'[', ..]) => {
                let event = &body[at + b"data:".len()..];
                event.split(|byte| *byte == b'\n').next().unwrap_or(event)
            }
            _ => body,
        };
        let parsed: Value = serde_json::from_slice(&to_unicode(document)).unwrap_or_default();
        // Google's compatible endpoint has it in an array.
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
        ProviderErrorBody {
            is_readable: true,
            is_relayed: relayed.is_some(),
            codes: codes.into_iter().flatten().collect(),
            param: error["param"]
                .as_str()
                // Cerebras has this word for every field.
                .filter(|it| !matches!(*it, "" | "validation_error"))
                .map(|it| short(Some(it.as_bytes()))),
            stated_status: error_status(&error["code"]),
            message: short(message.map(str::as_bytes)),
            retry_delay: details
                .as_array()
                .into_iter()
                .flatten()
                .find_map(|detail| seconds(detail["retryDelay"].as_str()?.strip_suffix('s')?)),
        }
    }

    /// The status that goes with the codes, for an error without one.
    pub fn status(&self) -> StatusCode {
        let is_about = |word: &str| self.codes.iter().any(|code| code.contains(word));
        match () {
            () if is_about("overloaded") => {
                StatusCode::from_u16(529).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
            }
            () if is_about("rate_limit") || is_about("quota") => StatusCode::TOO_MANY_REQUESTS,
            () if is_about("authentication") || is_about("api_key") => StatusCode::UNAUTHORIZED,
            () if is_about("billing") => StatusCode::PAYMENT_REQUIRED,
            () if is_about("permission") => StatusCode::FORBIDDEN,
            () if OF_REQUEST.into_iter().any(is_about)
                || self.is_about_context()
                || self.names_caller() =>
            {
                StatusCode::BAD_REQUEST
            }
            () => self
                .stated_status
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }

    pub(crate) fn names(&self, codes: &[&str]) -> bool {
        self.codes.iter().any(|code| codes.contains(&&**code))
    }

    pub fn mentions(&self, words: &[&str]) -> bool {
        let message = self.message.to_lowercase();
        words.iter().any(|word| message.contains(word))
    }

    /// Returns true if a model server refuses input that its model cannot read. llama.cpp and Ollama
    /// report that with the status 500.
    pub fn is_about_unsupported_input(&self) -> bool {
        self.mentions(&[
            "input is not supported",
            "is too large to process",
            "missing data required for image input",
            "is not a multimodal model",
            "does not support tools",
        ])
    }

    /// Returns true if the conversation is longer than the model's context window.
    pub fn is_about_context(&self) -> bool {
        self.names(&[
            "context_length_exceeded",
            "exceed_context_size_error",
            "model_max_prompt_tokens_exceeded",
        ]) || self.mentions(&[
            TOO_LONG,
            "context length",
            "available context size",
            "exceeded model token limit",
            "maximum prompt length",
            "prompt exceeds max length",
            "prompt too long",
            "range of input length",
            "reduce the length of the messages",
            "too many tokens: size limit",
            "context window",
            "input is too long",
            "exceeds the maximum number of tokens",
        ])
    }

    /// Returns true if the output bound is more than the model can generate after this prompt.
    pub fn is_about_large_bound(&self) -> bool {
        let excess = [
            "too large",
            "exceed",
            "cannot be greater",
            "less than or equal",
            "<=",
            "at most",
            "[1, ",
        ];
        let is_excess = self.mentions(&["tokens"]) && self.mentions(&excess);
        // If such a field exceeds the bound, the bound is too small.
        let is_about_minimum = self.mentions(&["min_", "budget", "thinking", "reasoning"]);
        (is_excess || self.is_about_context()) && !is_about_minimum
    }

    /// Returns true if the provider does not know this parameter, whatever its value.
    pub fn is_about_unknown_parameter(&self, name: &str) -> bool {
        let unknown = [
            "unsupported",
            "not supported",
            "unknown",
            "unrecognized",
            "instead",
        ];
        self.is_about_parameter(&[name]) && self.mentions(&unknown)
    }

    /// Returns true if earlier reasoning is not valid here: its signature, its encrypted content, or
    /// the ids of the items that go with it.
    pub fn is_about_reasoning(&self) -> bool {
        self.names(&["invalid_encrypted_content"])
            || self.mentions(&["encrypted"]) && self.mentions(&["decrypt", "be verified"])
            || self.mentions(&[
                "`signature` in `thinking`",
                "`data` in `redacted_thinking`",
                "each thinking block must contain thinking",
                "final block in an assistant message cannot be `thinking`",
                "blocks in the latest assistant message cannot be modified",
                "expected an id that begins with",
                ".content': array too long. expected an array with maximum length 0",
                "thought signature",
            ])
    }

    /// Returns true if the error is about a parameter with one of these names.
    pub fn is_about_parameter(&self, names: &[&str]) -> bool {
        // Groq's codes for an invalid answer, whose fields may have any name.
        if self.names(&["tool_use_failed", "json_validate_failed"]) {
            return false;
        }
        // The message may name the model or the prompt, too.
        let text = self.param.as_ref().unwrap_or(&self.message).to_lowercase();
        let is_of_name = |it: char| it.is_alphanumeric() || matches!(it, '_' | '-');
        let mut matches = names.iter().flat_map(|name| text.match_indices(name));
        matches.any(|(at, name)| {
            !text[..at].ends_with(is_of_name) && !text[at + name.len()..].starts_with(is_of_name)
        })
    }

    /// Returns true if the error refuses this flag of the header `anthropic-beta`. Bedrock names none.
    pub fn is_about_beta_flag(&self, flag: &str) -> bool {
        let mut words = self
            .message
            .split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        self.mentions(&["invalid beta flag"])
            || self.mentions(&["anthropic-beta", "anthropic_beta"]) && words.any(|it| it == flag)
    }

    /// Returns true if the account does not have an object that the request refers to.
    pub fn is_about_unknown_object(&self) -> bool {
        let objects = ["item with id", "container", "vector store", "cachedcontent"];
        self.mentions(&objects) && self.mentions(&["not found"])
            || self.mentions(&["permission to access the file"])
    }

    /// Returns true if an error with this status says that the model is unknown or retired.
    pub fn is_about_unknown_model(&self, status: StatusCode) -> bool {
        status == StatusCode::GONE
            || self.names(&[
                "model_not_found",
                "model_decommissioned",
                "deploymentnotfound",
            ])
            // The second is OpenRouter's.
            || status == StatusCode::NOT_FOUND && self.mentions(&["model", "no endpoints found"])
    }

    /// Returns true if the request is larger than the account's limit of tokens per minute.
    pub fn exceeds_rate_limit(&self) -> bool {
        self.names(&["rate_limit_exceeded"]) && self.mentions(&["request too large"])
            // Bedrock has the status 400 for it.
            || self.mentions(&["exceeds the service quota"])
    }

    /// Returns true if the account has credit only for smaller requests.
    pub fn admits_smaller_requests(&self) -> bool {
        self.mentions(&["fewer max_tokens", "required for long context"])
    }

    /// Returns true if the quota of the account is spent.
    pub fn is_quota_spent(&self) -> bool {
        // The number is Z.ai's code for an empty balance.
        self.names(&["insufficient_quota", "billing_hard_limit_reached", "1113"])
            // Alibaba has the same code for its limit of tokens per minute.
            && !self.mentions(&["#token-limit"])
            || self.codes.iter().any(|code| code.contains("_spend_limit_"))
    }

    /// Returns true if the account needs a payment or a larger quota.
    pub fn is_account_empty(&self, status: StatusCode) -> bool {
        status == StatusCode::PAYMENT_REQUIRED
            || self.is_quota_spent()
            || self.names(&["billing_error", "arrearage", "accountoverdueerror", "insufficient_balance"])
            // Anthropic has no code for these.
            || self.mentions(&["credit balance is too low", "reached your specified", "out of extra usage"])
    }

    /// Returns true if an error with this status is about the credential or its account.
    pub fn is_about_account(&self, status: StatusCode) -> bool {
        if self.is_relayed {
            return self.names_credential();
        }
        let message = self.message.to_lowercase();
        let is_blocked = |words: &&str| message.starts_with(words);
        self.names_credential()
            || OF_BLOCKED_ACCOUNT.iter().any(is_blocked)
            || status == StatusCode::FORBIDDEN && self.mentions(&OF_ACCOUNT)
            || status == StatusCode::BAD_REQUEST && self.mentions(&OF_ACCOUNT_IN_400)
    }

    /// Returns true if a code is about the credential, whatever the status.
    fn names_credential(&self) -> bool {
        self.names(&[
            "invalid_api_key",
            "authentication_error",
            "billing_error",
            "account_deactivated",
            "billing_not_active",
            "claude_code_key_creator_not_member",
            "cmek_key_disabled",
            "ip_not_in_allowed_range",
            // Unpaid bills at Alibaba, Volcengine and others.
            "arrearage",
            "accountoverdueerror",
            "insufficient_balance",
            "unsupported_country_region_territory",
        ])
    }

    /// Returns true if the user or the content is at fault.
    pub fn names_caller(&self) -> bool {
        let mut codes = self.codes.iter();
        // OpenRouter has no code for it.
        self.mentions(&["input was flagged"])
            || codes.any(|code| {
                ["user", "content", "policy", "safety"]
                    .iter()
                    .any(|w| code.contains(w))
            })
    }
}

/// Reads a code that is the HTTP status of an error, as a number or as text.
fn error_status(code: &Value) -> Option<StatusCode> {
    let number = code.as_u64().or_else(|| code.as_str()?.parse().ok())?;
    let status = StatusCode::from_u16(number.try_into().ok()?).ok()?;
    // After any other, such as a timeout, the next choice may succeed.
    matches!(number, 400..=402 | 413 | 422 | 429 | 500..=599).then_some(status)
}

/// OpenRouter says only "Provider returned error", and has that provider's body beside it.
fn relayed_message(error: &Value) -> Option<String> {
    let raw = error.pointer("/metadata/raw")?.as_str()?;
    let body: Value = serde_json::from_str(raw).unwrap_or_default();
    let message = body["error"]["message"]
        .as_str()
        .or(body["message"].as_str());
    (!raw.is_empty()).then(|| message.unwrap_or(raw).to_owned())
}

/// Mistral and other servers on FastAPI have a text in `detail`, or a list of faults. These also quote
/// the request, which is left out.
fn validation_detail(detail: &Value) -> Option<String> {
    if let Some(text) = detail.as_str() {
        return Some(text.to_owned());
    }
    let first = detail.get(0)?;
    Some(format!("{} at {}", first["msg"].as_str()?, first["loc"]))
}

/// The beginning of a text, without control characters.
pub fn short(text: Option<&[u8]>) -> String {
    let text = String::from_utf8_lossy(text.unwrap_or_default());
    let shown = text.chars().filter(|c| !c.is_control()).take(TEXT_MAX);
    shown.collect::<String>().trim().to_owned()
}

/// Reads a number of seconds.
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
            assert_eq!(read(&error).status(), status, "{error}");
        }
    }

    #[test]
    fn a_relayed_error_has_its_message_but_not_our_account() {
        let relayed = |raw: &str| {
            read(&json!({"message": "Provider returned error", "metadata": {"raw": raw}}))
        };
        assert_eq!(relayed(r#"{"error":{"message":"no"}}"#).message, "no");
        assert!(relayed(TOO_LONG).is_about_context());
        let (unpaid, status) = (OF_ACCOUNT_IN_400[0], StatusCode::BAD_REQUEST);
        assert!(read(&json!({"message": unpaid})).is_about_account(status));
        assert!(!relayed(unpaid).is_about_account(status));
    }

    #[test]
    fn a_full_context_window_is_known_in_the_words_of_each_vendor() {
        for (message, is_full) in [
            ("This model's maximum prompt length is 8", true),
            ("Your request exceeded model token limit: 8", true),
            ("Prompt exceeds max length", true),
            ("The input is longer than the model's context length", true),
            ("Range of input length should be [1, 8]", true),
            ("Too many tokens, please wait", false),
        ] {
            assert_eq!(
                read(&json!({"message": message})).is_about_context(),
                is_full,
                "{message}"
            );
        }
    }

    #[test]
    fn details_name_faults_of_the_account() {
        let with = |code| read(&json!({"details": {"error_code": code}}));
        assert!(with("enforced_spend_limit_reached").is_quota_spent());
        assert!(with("cmek_key_disabled").is_about_account(StatusCode::BAD_REQUEST));
    }
}
