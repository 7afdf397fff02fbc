//! Removes Tyr's credentials from the errors and logs of an MCP server, which may quote them.

use std::sync::Arc;

use gateway_net::upstream::{SECRET_MIN, Secret, mask_secrets};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::{McpConnection, StdioCommand};
use crate::error::McpError;
use crate::oauth::OauthCredential;
use crate::stdio::INHERITED;

/// What one server receives as credentials.
#[derive(Debug, Default)]
pub(crate) struct ServerSecrets {
    configured: Vec<Secret>,
    issued: Option<Arc<OauthCredential>>,
}

impl ServerSecrets {
    pub(crate) fn new(connection: &McpConnection, issued: Option<&Arc<OauthCredential>>) -> Self {
        let (headers, query) = match connection {
            McpConnection::Http { headers, query, .. } => (headers, query),
            McpConnection::Stdio(command) => return Self::of_program(command),
        };
        let headers = headers
            .iter()
            .flat_map(|(_, value)| value.expose().split(';'));
        let headers = headers.map(|value| without_scheme(value.trim()).to_owned());
        let query = query.as_ref().map_or("", Secret::expose);
        let written = query
            .split('&')
            .map(|it| it.split_once('=').map_or(it, |(_, value)| value));
        let decoded = form_urlencoded::parse(query.as_bytes()).map(|(_, value)| value.into_owned());
        let configured = headers.chain(written.map(str::to_owned)).chain(decoded);
        ServerSecrets {
            configured: configured.map(Secret::new).collect(),
            issued: issued.cloned(),
        }
    }

    pub(crate) fn of_program(command: &StdioCommand) -> Self {
        let variables = command.env.iter();
        let own = variables.filter(|(name, _)| !INHERITED.contains(&name.as_str()));
        ServerSecrets {
            configured: own.map(|(_, value)| value.clone()).collect(),
            issued: None,
        }
    }

    /// The text with `***` in place of each secret.
    pub(crate) fn mask(&self, text: &str) -> String {
        let header = self.issued.as_ref().and_then(|issued| issued.current());
        let token = header.as_ref().and_then(|header| header.to_str().ok());
        let configured = self.configured.iter().map(Secret::expose);
        let mut secrets: Vec<&str> = configured.chain(token.map(without_scheme)).collect();
        secrets.retain(|secret| secret.len() >= SECRET_MIN);
        mask_secrets(text, &secrets)
    }

    /// The same for all texts of a message.
    pub(crate) fn mask_message<T>(&self, message: &T) -> Result<T, McpError>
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
    pub(crate) fn mask_error(&self, error: McpError) -> McpError {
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
            Value::Object(fields) => {
                // The kind of a content is a word of the protocol.
                let texts = fields.iter_mut().filter(|(name, _)| *name != "type");
                texts.for_each(|(_, value)| self.mask_value(value));
            }
            _ => {}
        }
    }
}

/// The value of a header without a word such as `Bearer`, which a server may leave out.
fn without_scheme(value: &str) -> &str {
    value.split_once(' ').map_or(value, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, Uri};
    use serde_json::json;

    use super::super::config::McpSignIn;
    use super::*;

    #[test]
    fn secrets_are_masked_in_the_forms_that_servers_quote() {
        let values = [
            "acme01",
            "acme01-the-key",
            "Bearer a-token",
            "sid=1234; a=b",
            "resource",
        ];
        let header = |value: &str| (HeaderName::from_static("x"), Secret::new(value.to_owned()));
        let connection = McpConnection::Http {
            url: Uri::default(),
            query: Some(Secret::new("v=1&key=in%2Bquery".to_owned())),
            is_sse: false,
            headers: values.map(header).into(),
            sign_in: McpSignIn::None,
            egress: gateway_net::upstream::EgressRule::PublicOnly,
            tls: Default::default(),
        };
        let text = "acme01-the-key a-token sid=1234 in+query in%2Bquery a=b";
        let message = json!([{"type": "resource", "text": text}]);
        let masked = ServerSecrets::new(&connection, None).mask_message(&message);
        let expected = json!([{"type": "resource", "text": "*** *** *** *** *** a=b"}]);
        assert_eq!(masked.unwrap(), expected);
    }
}
