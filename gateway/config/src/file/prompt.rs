//! `prompts` and `prompt_deployments`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use super::one;
use super::text::{IDENTIFIER, PROMPT_LABEL};

/// One version of a prompt: stored messages and parameters that requests use by name.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Prompt {
    /// The prompt's name, shared by all versions.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub name: String,
    /// The version number. Use a new one for each change.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub version: u32,
    /// A note for people, such as what changed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The teams whose keys may use this version; default: all keys.
    #[schemars(length(min = 1))]
    pub teams: Option<Vec<String>>,
    /// Messages to insert before the request's own. At most 512 KiB.
    #[schemars(length(min = 1))]
    pub messages: Vec<PromptMessage>,
    /// The variables of the messages, by name. At most 100.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, PromptVariable>,
    /// The model or alias for requests that name none.
    pub model: Option<String>,
    /// Used if the request omits them.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub parameters: PromptParameters,
}

/// A message of a prompt.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromptMessage {
    /// The role of the message.
    pub role: PromptRole,
    /// The text. `{{name}}` stands for the value of a variable.
    #[schemars(length(min = 1))]
    pub content: String,
}

/// The author of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum PromptRole {
    /// Instructions of the application.
    System,
    /// The user.
    User,
    /// The model.
    Assistant,
}

/// A variable of a prompt.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromptVariable {
    /// The variable's type.
    #[serde(default, rename = "type")]
    pub kind: VariableType,
    /// Used if the request omits the variable. Without it, the variable is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<VariableValue>,
}

/// The type of a variable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum VariableType {
    /// Text.
    #[default]
    String,
    /// A number.
    Number,
    /// A whole number.
    Integer,
    /// `true` or `false`.
    Boolean,
}

/// The value of a variable.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum VariableValue {
    /// `true` or `false`.
    Boolean(bool),
    /// A number.
    Number(Number),
    /// Text.
    Text(String),
}

/// Parameters of requests.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromptParameters {
    /// Maximum response length, in tokens.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_output_tokens: Option<u32>,
    /// The sampling temperature.
    #[schemars(range(min = 0, max = 2))]
    pub temperature: Option<f64>,
    /// The probability mass to sample from.
    #[schemars(range(min = 0, max = 1))]
    pub top_p: Option<f64>,
    /// Texts that end a response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stop: Vec<String>,
}

/// Assigns versions of a prompt to a label.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromptDeployment {
    /// The name of the prompt.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub prompt: String,
    /// The label that requests use, such as `production` or `staging`.
    #[schemars(regex(pattern = PROMPT_LABEL))]
    pub label: String,
    /// The versions, chosen by weight.
    #[schemars(length(min = 1))]
    pub versions: Vec<DeployedVersion>,
}

/// A version in a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeployedVersion {
    /// The version number.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub version: u32,
    /// The version's relative share of conversations.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub weight: u32,
}

impl Prompt {
    /// Its name with the version, as `greeting@3`.
    pub fn full_name(&self) -> String {
        format!("{}@{}", self.name, self.version)
    }
}

impl PromptDeployment {
    /// The name of the prompt with the label, as `greeting@production`.
    pub fn full_name(&self) -> String {
        format!("{}@{}", self.prompt, self.label)
    }
}
