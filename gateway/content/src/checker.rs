//! The protocols of external guardrails: what to send, and how to read the verdict.

use gateway_protocol::percent_encoded;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The path of LiteLLM's generic guardrail API.
pub const GENERIC_PATH: &str = "/beta/litellm_basic_guardrail_api";

/// What a guardrail checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Direction {
    /// What goes to a provider or an MCP server.
    Request,
    /// What comes back.
    Response,
}

#[derive(Clone, Debug)]
pub enum CheckerApi {
    /// LiteLLM's generic guardrail API.
    Generic { parameters: Map<String, Value> },
    /// OpenAI's moderations.
    Moderation { model: String },
    /// Bedrock's ApplyGuardrail.
    Bedrock { id: String, version: String },
}

/// Whose texts are checked.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub request_id: &'a str,
    pub key: &'a str,
    pub team: Option<&'a str>,
    pub user: Option<&'a str>,
    pub model: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// With the reason.
    Block(String),
    /// With one text for each that was sent.
    Replace(Vec<String>),
}

impl Direction {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Response => "response",
        }
    }
}

impl CheckerApi {
    /// The path below the base URL.
    pub fn path(&self) -> String {
        match self {
            Self::Generic { .. } => GENERIC_PATH.to_owned(),
            Self::Moderation { .. } => "/moderations".to_owned(),
            Self::Bedrock { id, version } => format!(
                "/guardrail/{}/version/{}/apply",
                percent_encoded(id),
                percent_encoded(version)
            ),
        }
    }

    /// The most texts of one call.
    pub fn batch_size(&self) -> usize {
        match self {
            Self::Generic { .. } => 256,
            Self::Moderation { .. } | Self::Bedrock { .. } => 32,
        }
    }

    pub fn request(&self, direction: Direction, subject: Subject<'_>, texts: &[&str]) -> Value {
        match self {
            Self::Generic { parameters } => json!({
                "input_type": direction,
                "texts": texts,
                "model": subject.model,
                "litellm_call_id": subject.request_id,
                "request_data": {
                    "user_api_key_alias": subject.key,
                    "user_api_key_team_id": subject.team,
                    "user_api_key_end_user_id": subject.user,
                },
                "additional_provider_specific_params": parameters,
            }),
            Self::Moderation { model } => json!({"model": model, "input": texts}),
            Self::Bedrock { .. } => json!({
                "source": if direction == Direction::Request { "INPUT" } else { "OUTPUT" },
                "content": Vec::from_iter(texts.iter().map(|text| json!({"text": {"text": text}}))),
            }),
        }
    }

    /// Reads the response for `count` texts; `None` if it is not valid.
    pub fn verdict(&self, response: &[u8], count: usize) -> Option<Verdict> {
        let response: Value = serde_json::from_slice(response).ok()?;
        let one_each = |field: &str| response[field].as_array().filter(|it| it.len() == count);
        let replaced = |field, pointer| {
            let texts = one_each(field)?
                .iter()
                .map(|it| Some(it.pointer(pointer)?.as_str()?.to_owned()));
            texts.collect::<Option<_>>().map(Verdict::Replace)
        };
        let block = |reason: &Value| {
            Some(Verdict::Block(
                reason.as_str().unwrap_or("no reason given").to_owned(),
            ))
        };
        match (self, response["action"].as_str()) {
            (Self::Moderation { .. }, _) => moderation(one_each("results")?),
            // LiteLLM applies the texts whatever the action is, and some servers rely on that.
            (Self::Generic { .. }, Some("NONE")) => replaced("texts", "").or(Some(Verdict::Pass)),
            (Self::Generic { .. }, Some("BLOCKED")) => block(&response["blocked_reason"]),
            (Self::Generic { .. }, Some("GUARDRAIL_INTERVENED")) => replaced("texts", ""),
            (Self::Bedrock { .. }, Some("NONE")) => Some(Verdict::Pass),
            (Self::Bedrock { .. }, Some("GUARDRAIL_INTERVENED")) => {
                let assessments = &response["assessments"];
                match has_action(assessments, "ANONYMIZED") && !has_action(assessments, "BLOCKED") {
                    true => replaced("outputs", "/text"),
                    false => block(&response["outputs"][0]["text"]),
                }
            }
            _ => None,
        }
    }
}

fn moderation(results: &[Value]) -> Option<Verdict> {
    for result in results {
        if result["flagged"].as_bool()? {
            let categories = result["categories"].as_object().into_iter().flatten();
            let flagged = categories
                .filter(|(_, is_set)| **is_set == true)
                .map(|(name, _)| &**name);
            return Some(Verdict::Block(Vec::from_iter(flagged).join(", ")));
        }
    }
    Some(Verdict::Pass)
}

/// Each of Bedrock's policies has its findings at another path.
fn has_action(value: &Value, action: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|it| has_action(it, action)),
        Value::Object(fields) => {
            value["action"] == action || fields.values().any(|it| has_action(it, action))
        }
        _ => false,
    }
}
