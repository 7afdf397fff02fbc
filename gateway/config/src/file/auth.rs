//! `providers[].auth`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{AddressText, SecretText};

/// How Tyr authenticates to a cloud provider. Fields are named as in the cloud's SDK. Omitted values
/// come from the SDK's usual sources: environment variables, files and metadata services.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderAuth {
    /// The authentication method.
    #[serde(rename = "type")]
    pub kind: AuthType,
    /// AWS: the region for STS, and for endpoints whose address has none.
    pub region: Option<AddressText>,
    /// AWS: the service name in signatures; default: `bedrock-mantle` for a Mantle address, else
    /// `bedrock`.
    pub service: Option<String>,
    /// AWS: the access key.
    pub access_key_id: Option<SecretText>,
    /// AWS: the secret access key.
    pub secret_access_key: Option<SecretText>,
    /// AWS: the session token of a temporary access key.
    pub session_token: Option<SecretText>,
    /// AWS: the profile to read from the shared configuration files. It may have keys, SSO,
    /// `source_profile`, `credential_source`, `web_identity_token_file` or `credential_process`. That
    /// process runs without a shell, for at most 10 s. Default: `AWS_PROFILE`, else `default`.
    pub profile: Option<AddressText>,
    /// AWS: a role to assume with these credentials.
    pub role_arn: Option<AddressText>,
    /// AWS: the external id that the role requires.
    pub external_id: Option<AddressText>,
    /// AWS: the role session name in CloudTrail; default: `tyr`.
    pub role_session_name: Option<String>,
    /// Azure: the resource's API key.
    pub api_key: Option<SecretText>,
    /// Azure: the Entra ID tenant; default: `AZURE_TENANT_ID`.
    pub tenant_id: Option<AddressText>,
    /// Azure: the application's client id. Without other fields, it selects a managed identity; Azure
    /// Arc is not supported. Default: `AZURE_CLIENT_ID`.
    pub client_id: Option<AddressText>,
    /// Azure: the application's client secret; default: `AZURE_CLIENT_SECRET`.
    pub client_secret: Option<SecretText>,
    /// Azure: the token file for workload identity. Default: `AZURE_FEDERATED_TOKEN_FILE`.
    pub federated_token_file: Option<AddressText>,
    /// Azure: the address of Entra ID; default: `AZURE_AUTHORITY_HOST`, else
    /// `https://login.microsoftonline.com`.
    pub authority_host: Option<AddressText>,
    /// Azure: the token's OAuth scope; default: `https://ai.azure.com/.default` for
    /// `services.ai.azure.com`, else `https://cognitiveservices.azure.com/.default`.
    pub scope: Option<String>,
    /// Google: a service account key or workload identity configuration, usually as `file.PATH`.
    pub credentials: Option<SecretText>,
}

/// What requests are authorized with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum AuthType {
    /// An API key from `keys`.
    #[default]
    ApiKey,
    /// AWS Signature Version 4.
    Aws,
    /// An Azure API key or Entra ID token.
    Azure,
    /// A Google Cloud token.
    Google,
}

impl AuthType {
    /// The word in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            AuthType::ApiKey => "api_key",
            AuthType::Aws => "aws",
            AuthType::Azure => "azure",
            AuthType::Google => "google",
        }
    }
}
