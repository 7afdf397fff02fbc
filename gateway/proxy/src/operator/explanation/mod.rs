//! What `POST /api/explain` asks and answers: where a request would go, and which limits apply.

pub(crate) mod balancing;
pub(crate) mod content;
mod response;

use std::collections::BTreeMap;

pub use response::{
    ExplainResponse, ExplainedChoice, ExplainedDemand, ExplainedGuardrail, ExplainedKey,
    ExplainedLimit, ExplainedRefusal, ExplainedRetries, ExplainedRetryRule, ExplainedRule,
    ExplainedSkip,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The request to explain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Question")]
pub struct ExplainRequest {
    /// The name of the virtual key.
    pub key: String,
    /// The model, as a client names it.
    pub model: String,
    /// Its path, such as `/v1/chat/completions`, or its name, such as
    /// `messages`; default: `chat_completions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Headers that routing rules read, and the `session_header` of a conversation.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Query parameters that routing rules read.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// The maximum length of a response in tokens, as in the body of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_tokens: Option<u64>,
    /// The length of the prompt text in bytes; default: 0.
    #[serde(default)]
    pub prompt_bytes: u64,
    /// The number of responses (`n`); default: 1.
    #[serde(default = "one")]
    pub answers: u64,
    /// The end user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// True if the response would be streamed.
    #[serde(default)]
    pub stream: bool,
}

fn one() -> u64 {
    1
}
