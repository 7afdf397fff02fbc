//! Removes Tyr's credentials from the errors and logs of an MCP server, which may quote them.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::config::{McpConnection, StdioCommand};
use super::error::McpError;
use super::oauth::OauthCredential;
use super::stdio::INHERITED;
use crate::upstream::Secret;

/// Shorter values are settings such as `1`.
const SECRET_MIN: usize = 6;

/// What one server receives as credentials.
#[derive(Debug, Default)]
pub(super) struct ServerSecrets {
    configured: Vec<Secret>,
    issued: Option<Arc<OauthCredential>>,
}

impl ServerSecrets {
    pub(super) fn new(connection: &McpConnection, issued: Option<&Arc<OauthCredential>>) -> Self {
        let (headers, query) = match connection {
            McpConnection::Http { headers, query, .. } => (headers, query),
            McpConnection::Stdio(command) => return Self::of_program(command),
        };
        let headers = headers
            .iter()
            .map(|(_, value)| without_scheme(value.expose()));
        let parameters = query.iter().flat_map(|query| query.expose().split('&'));
        let values = parameters.map(|it| it.split_once('=').map_or(it, |(_, value)| value));
        let configured = headers.chain(values).map(|it| Secret::new(it.to_owned()));
        ServerSecrets {
            configured: configured.collect(),
            issued: issued.cloned(),
        }
    }

    pub(super) fn of_program(command: &StdioCommand) -> Self {
        let variables = command.env.iter();
        let own = variables.filter(|(name, _)| !INHERITED.contains(&name.as_str()));
        ServerSecrets {
            configured: own.map(|(_, value)| value.clone()).collect(),
            issued: None,
        }
    }

    /// The text with `***` in place of each secret.
    pub(super) fn mask(&self, text: &str) -> String {
        let header = self.issued.as_ref().and_then(|issued| issued.current());
        let token = header.as_ref().and_then(|header| header.to_str().ok());
        let configured = self.configured.iter().map(Secret::expose);
        let secrets = configured.chain(token.map(without_scheme));
        secrets
            .filter(|secret| secret.len() >= SECRET_MIN)
            .fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    /// The same for all texts of a message.
    pub(super) fn mask_message<T>(&self, message: &T) -> Result<T, McpError>
    where
        T: Serialize + DeserializeOwned,
    {
        let masked = serde_json::to_value(message).and_then(|mut value| {
            self.mask_value(&mut value);
            serde_json::from_value(value)
        });
        masked.map_err(|_| McpError::Invalid("its error cannot be shown without secrets".into()))
    }

    /// The same for what a server has written in an error.
    pub(super) fn mask_error(&self, error: McpError) -> McpError {
        match error {
            McpError::Unavailable(text) => McpError::Unavailable(self.mask(&text).into()),
            McpError::Unauthorized { challenge } => McpError::Unauthorized {
                challenge: challenge.map(|text| self.mask(&text).into()),
            },
            McpError::Refused(data) => match self.mask_message(&data) {
                Ok(data) => McpError::Refused(data),
                Err(invalid) => invalid,
            },
            other => other,
        }
    }

    fn mask_value(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.mask(text),
            Value::Array(items) => items.iter_mut().for_each(|it| self.mask_value(it)),
            Value::Object(fields) => fields.values_mut().for_each(|it| self.mask_value(it)),
            _ => {}
        }
    }
}

/// The value of a header without a word such as `Bearer`, which a server may leave out.
fn without_scheme(value: &str) -> &str {
    value.split_once(' ').map_or(value, |(_, rest)| rest)
}
