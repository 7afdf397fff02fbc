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
    /// AWS: its secret.
    pub secret_access_key: Option<SecretText>,
    /// AWS: its session token, if it is temporary.
    pub session_token: Option<SecretText>,
    /// AWS: the only profile of the shared files to use.
    pub profile: Option<AddressText>,
    /// AWS: a role to assume with these credentials.
    pub role_arn: Option<AddressText>,
    /// AWS: the external id that the role asks for.
    pub external_id: Option<AddressText>,
    /// AWS: the name of the role's session in CloudTrail; default: `tyr`.
    pub role_session_name: Option<String>,
    /// Azure: a key of the resource.
    pub api_key: Option<SecretText>,
    /// Azure: the directory in Entra ID.
    pub tenant_id: Option<AddressText>,
    /// Azure: the application in Entra ID.
    pub client_id: Option<AddressText>,
    /// Azure: the application's password.
    pub client_secret: Option<SecretText>,
    /// Azure: a file with a token that the application trusts, for workload identity.
    pub federated_token_file: Option<AddressText>,
    /// Azure: the address of Entra ID; default: `https://login.microsoftonline.com`.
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
