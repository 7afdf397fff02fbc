//! The protocols of external guardrails: what to send, and how to read the verdict.
//!
//! A [`Submission`] has the texts and the [`Structure`] of a body, and spreads them over calls.
//! [`CheckerApi`] writes each call and reads its [`Verdict`]. The submission then turns the changes of
//! all calls into new texts for the body.

mod changes;
mod parts;
mod structure;
mod submission;
#[cfg(test)]
mod tests;
mod withheld;

use gateway_protocol::percent_encoded;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub use self::changes::{Change, UnsupportedChange};
pub use self::structure::Structure;
use self::submission::Field;
pub use self::submission::{Entry, Submission};
pub use self::withheld::WithheldValues;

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
    /// With the changes of each entry that was sent.
    Pass(Vec<Vec<Change>>),
    /// With the reason.
    Block(String),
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
    fn batch_size(&self) -> usize {
        match self {
            Self::Generic { .. } => 256,
            Self::Moderation { .. } | Self::Bedrock { .. } => 32,
        }
    }

    /// The most bytes of text in one call.
    fn batch_bytes(&self) -> usize {
        match self {
            Self::Generic { .. } => 64_000,
            Self::Moderation { .. } | Self::Bedrock { .. } => 24_000,
        }
    }

    pub fn request(&self, direction: Direction, subject: Subject<'_>, entries: &[&Entry]) -> Value {
        let values = |field| {
            let of_field = entries.iter().filter(|entry| entry.field == field);
            Vec::from_iter(of_field.map(|entry| &entry.value))
        };
        let unless_empty = |field| Some(values(field)).filter(|list| !list.is_empty());
        let texts = values(Field::Texts);
        match self {
            // LiteLLM sends what it lacks as null, and servers may require those fields.
            Self::Generic { parameters } => json!({
                "input_type": direction,
                "texts": texts,
                "tool_calls": unless_empty(Field::ToolCalls),
                "tools": values(Field::Tools).first(),
                "structured_messages": unless_empty(Field::Messages),
                "images": null,
                "model": subject.model,
                "litellm_call_id": subject.request_id,
                "litellm_trace_id": null,
                "request_data": {
                    "user_api_key_alias": subject.key,
                    "user_api_key_team_id": subject.team,
                    "user_api_key_team_alias": subject.team,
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

    /// Reads the response to a call with these entries; `None` if it is not valid.
    pub fn verdict(&self, response: &[u8], entries: &[&Entry]) -> Option<Verdict> {
        let response: Value = serde_json::from_slice(response).ok()?;
        let block = |reason: &Value| {
            Some(Verdict::Block(
                reason.as_str().unwrap_or("no reason given").to_owned(),
            ))
        };
        match (self, response["action"].as_str()) {
            (Self::Moderation { .. }, _) => moderation(
                response["results"]
                    .as_array()
                    .filter(|results| results.len() == entries.len())?,
            ),
            // LiteLLM applies changes whatever the action is, and some servers rely on that.
            (Self::Generic { .. }, Some("NONE")) => {
                intervention(&response, entries).or_else(|| Some(unchanged(entries.len())))
            }
            (Self::Generic { .. }, Some("BLOCKED")) => block(&response["blocked_reason"]),
            (Self::Generic { .. }, Some("GUARDRAIL_INTERVENED")) => {
                intervention(&response, entries)
            }
            (Self::Bedrock { .. }, Some("NONE")) => Some(unchanged(entries.len())),
            (Self::Bedrock { .. }, Some("GUARDRAIL_INTERVENED")) => {
                let assessments = &response["assessments"];
                if !has_action(assessments, "ANONYMIZED") || has_action(assessments, "BLOCKED") {
                    return block(&response["outputs"][0]["text"]);
                }
                let texts = response["outputs"]
                    .as_array()?
                    .iter()
                    .map(|output| &output["text"]);
                intervention(&json!({"texts": Vec::from_iter(texts)}), entries)
            }
            _ => None,
        }
    }
}

fn unchanged(entries: usize) -> Verdict {
    Verdict::Pass(vec![Vec::new(); entries])
}

/// Compares the lists of a response with those that were sent. Returns `None` if it has none, or not
/// one text for each. As in LiteLLM, an empty list changes nothing.
fn intervention(response: &Value, entries: &[&Entry]) -> Option<Verdict> {
    let unsupported = || Some(Verdict::Block(UnsupportedChange.to_string()));
    let mut all = vec![Vec::new(); entries.len()];
    let mut has_list = false;
    for field in Field::ALL {
        let sent =
            Vec::from_iter((0..entries.len()).filter(|index| entries[*index].field == field));
        let list = &response[field.name()];
        let returned = match list.as_array() {
            None => continue,
            Some(items) if items.is_empty() => {
                has_list |= field == Field::Texts && sent.is_empty();
                continue;
            }
            Some(_) if field == Field::Tools => std::slice::from_ref(list),
            Some(items) => items,
        };
        has_list = true;
        let is_one_each = returned.len() == sent.len();
        if field == Field::Texts && !(is_one_each && returned.iter().all(Value::is_string)) {
            return None;
        }
        if !is_one_each {
            return unsupported();
        }
        for (index, value) in sent.into_iter().zip(returned) {
            let Ok(changes) = changes::between(&entries[index].value, value) else {
                return unsupported();
            };
            all[index] = changes;
        }
    }
    has_list.then_some(Verdict::Pass(all))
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
    Some(unchanged(results.len()))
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
