//! `providers[].auth`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{AddressText, SecretText};

/// How Tyr signs in to a provider. Fields have the names that the SDKs of the clouds use. What
/// is left out is looked up where these SDKs look: variables, files and metadata services.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderAuth {
    /// What requests are authorized with.
    #[serde(rename = "type")]
    pub kind: AuthType,
    /// AWS: the region of endpoints whose address does not name it, and of STS.
    pub region: Option<AddressText>,
    /// AWS: the name of the service in signatures; default: `bedrock-mantle` for such an
    /// address, else `bedrock`.
    pub service: Option<String>,
    /// AWS: the access key.
    pub access_key_id: Option<SecretText>,
    /// AWS: the secret of the access key.
    pub secret_access_key: Option<SecretText>,
    /// AWS: the session token of a temporary access key.
    pub session_token: Option<SecretText>,
    /// AWS: the only profile of the shared files to use. It may have keys, SSO, `source_profile`,
    /// `credential_source`, `web_identity_token_file` or `credential_process`. Such a process runs
    /// without a shell, for at most 10 s. Default: `AWS_PROFILE`, else `default`.
    pub profile: Option<AddressText>,
    /// AWS: a role to assume with these credentials.
    pub role_arn: Option<AddressText>,
    /// AWS: the external id that the role asks for.
    pub external_id: Option<AddressText>,
    /// AWS: the name of the role's session in CloudTrail; default: `tyr`.
    pub role_session_name: Option<String>,
    /// Azure: a key of the resource.
    pub api_key: Option<SecretText>,
    /// Azure: the directory of the application in Entra ID; default: `AZURE_TENANT_ID`.
    pub tenant_id: Option<AddressText>,
    /// Azure: the application in Entra ID. Without other fields, it selects a managed identity;
    /// Azure Arc is not supported. Default: `AZURE_CLIENT_ID`.
    pub client_id: Option<AddressText>,
    /// Azure: the application's password; default: `AZURE_CLIENT_SECRET`.
    pub client_secret: Option<SecretText>,
    /// Azure: a file with a token that the application trusts, for workload identity. Default:
    /// `AZURE_FEDERATED_TOKEN_FILE`.
    pub federated_token_file: Option<AddressText>,
    /// Azure: the address of Entra ID; default: `AZURE_AUTHORITY_HOST`, else
    /// `https://login.microsoftonline.com`.
    pub authority_host: Option<AddressText>,
    /// Azure: what the token is for; default: `https://ai.azure.com/.default` for
    /// `services.ai.azure.com`, else `https://cognitiveservices.azure.com/.default`.
    pub scope: Option<String>,
    /// Google: a credentials file, best as `file.PATH`: the key of a service account or the
    /// configuration of a workload identity.
    pub credentials: Option<SecretText>,
}

/// What requests are authorized with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum AuthType {
    /// A key of `keys`.
    #[default]
    ApiKey,
    /// Signatures with credentials of AWS.
    Aws,
    /// A key of Azure, or a token of Entra ID.
    Azure,
    /// A token of Google Cloud.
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
