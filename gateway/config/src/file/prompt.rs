//! `prompts` and `prompt_deployments`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use super::one;
use super::text::{IDENTIFIER, PROMPT_LABEL};

/// A version of a prompt: messages and parameters that requests use by its name.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Prompt {
    /// Its name, which all its versions share.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub name: String,
    /// The number of this version. Give each change a new one.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub version: u32,
    /// A note for people, such as what changed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The teams whose keys may use this version; default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub teams: Option<Vec<String>>,
    /// The messages before those of the request. At most 512 KiB.
    #[schemars(length(min = 1))]
    pub messages: Vec<PromptMessage>,
    /// The variables of the messages, by name. At most 100.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, PromptVariable>,
    /// The model or alias of requests that name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// Parameters of requests that do not set them.
    #[serde(default, skip_serializing_if = "PromptParameters::is_empty")]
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
    /// The type of its values.
    #[serde(default, rename = "type")]
    pub kind: VariableType,
    /// The value for requests without one; by default, they must have one.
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
    /// The longest response, in tokens.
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

/// The versions of a prompt that requests with a label get.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PromptDeployment {
    /// The name of the prompt.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub prompt: String,
    /// What requests call it, such as `production` or `staging`.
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
    /// Its number.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub version: u32,
    /// Its share of the conversations.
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

impl PromptParameters {
    fn is_empty(&self) -> bool {
        *self == PromptParameters::default()
    }
}
