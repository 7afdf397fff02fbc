//! Prompts: versions of messages and parameters that requests use by name.
//!
//! A deployment maps a label, such as `production`, to versions with weights. The choice depends only
//! on a number that the caller derives from the conversation, so all nodes make the same one.

mod library;
mod template;
mod variables;

use std::collections::BTreeMap;
use std::sync::Arc;

use gateway_protocol::{
    ApiOperation, FieldTypeError, JsonObject, PromptMessage, PromptParameters, PromptRole,
    add_prompt,
};
pub(crate) use library::PromptLibrary;
pub use library::PromptReference;
pub(crate) use template::Template;
pub(crate) use variables::{Variable, VariableType};

/// The label of requests that name none.
pub(crate) const DEFAULT_LABEL: &str = "production";

/// One version of a prompt.
#[derive(Clone, Debug, PartialEq)]
pub struct Prompt {
    /// With its version, as `greeting@3`.
    pub name: Arc<str>,
    /// The teams that may use it; `None` for all keys.
    pub(crate) teams: Option<Vec<String>>,
    /// In order.
    pub(crate) messages: Vec<(PromptRole, Template)>,
    /// By name.
    pub(crate) variables: BTreeMap<Box<str>, Variable>,
    /// What it sets unless the request does.
    pub(crate) parameters: PromptParameters,
}

/// Why a request cannot use a prompt. The text is for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromptError {
    /// The name is malformed.
    #[error(
        "'{0}' is not the name of a prompt: expected one such as greeting, greeting@staging or greeting@3"
    )]
    Reference(Box<str>),
    /// There is no such prompt.
    #[error("there is no prompt '{0}'")]
    Unknown(Box<str>),
    /// The prompt lacks the version.
    #[error("the prompt '{prompt}' has no version {version}")]
    Version {
        /// Its name.
        prompt: Box<str>,
        /// The one that was requested.
        version: u32,
    },
    /// The prompt lacks the deployment.
    #[error("the prompt '{prompt}' has no deployment '{label}'")]
    Deployment {
        /// Its name.
        prompt: Box<str>,
        /// The one that was requested.
        label: Box<str>,
    },
    /// Variables are missing, unknown or of another type.
    #[error("the variables do not fit the prompt '{prompt}': {problems}")]
    Variables {
        /// With its version.
        prompt: Arc<str>,
        /// All of them.
        problems: Box<str>,
    },
    /// The prompt and its variables are larger than a request may be.
    #[error("the prompt with its variables is too large")]
    TooLarge,
    /// The request has a field that the prompt cannot be added to.
    #[error(transparent)]
    Field(#[from] FieldTypeError),
}

impl Prompt {
    /// Adds the prompt to the body of a request, with the values of its variables. The prompt may
    /// add `bytes_max` bytes.
    pub fn add_to(
        &self,
        endpoint: ApiOperation,
        body: &mut JsonObject<'_>,
        values: &JsonObject<'_>,
        mut bytes_max: usize,
    ) -> Result<(), PromptError> {
        let values = variables::values(&self.variables, values);
        let values = values.map_err(|problems| PromptError::Variables {
            prompt: Arc::clone(&self.name),
            problems,
        })?;
        let messages = self.messages.iter().map(|(role, template)| {
            let escaped = template.render(&values, &mut bytes_max)?;
            Ok(PromptMessage {
                role: *role,
                escaped,
            })
        });
        let messages: Vec<PromptMessage> = messages.collect::<Result<_, PromptError>>()?;
        Ok(add_prompt(endpoint, body, &messages, &self.parameters)?)
    }
}
