//! `admin`: tokens, roles and their permissions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::text::{AddressText, IDENTIFIER, NAME, SHA256, SecretText, TimestampText};
use crate::permissions::AdminResource;

/// Access to the admin API.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Admin {
    /// Bearer tokens. Without any, and without `oidc`, only health and metrics are served.
    pub tokens: Vec<AdminTokenEntry>,
    /// Roles in addition to the built-in `admin`, `operator` and `viewer`. Also accepted at the top
    /// level of the file.
    pub roles: Vec<RoleEntry>,
    /// OpenID Connect issuers for single sign-on.
    pub oidc: Vec<OidcIssuer>,
    /// The admin port's external URL, if it is behind a load balancer. It may have a path. Default: the
    /// address of the request.
    pub public_url: Option<AddressText>,
    /// The data port's URL, as shown in the examples for new keys; default: the request's host with the
    /// port of `server.listen`.
    pub gateway_url: Option<String>,
}

/// An OpenID Connect issuer, and the access that its groups get.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcIssuer {
    /// Issuer name on the sign-in page and in the audit log.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub name: String,
    /// The issuer's URL, without `/.well-known/openid-configuration`.
    pub issuer: AddressText,
    /// Tyr's OAuth client id. Register the admin port's `/session/callback` as the redirect URI.
    pub client_id: String,
    /// Tyr's OAuth client secret; default: a public client.
    pub client_secret: Option<SecretText>,
    /// Scopes besides `openid`, `profile` and `email`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim with a person's groups. Dots select nested claims: `realm_access.roles`.
    #[serde(default = "groups")]
    pub groups_claim: String,
    /// Maps groups to admin API roles. A person has the permissions of all their groups.
    #[serde(default)]
    pub roles: BTreeMap<String, String>,
    /// Maps groups to the team of personal virtual keys. The alphabetically first matching group
    /// applies. For limits per person, use a team's `members` instead.
    #[serde(default)]
    pub teams: BTreeMap<String, String>,
    /// Maps groups to the customer of personal virtual keys, for people without a team.
    #[serde(default)]
    pub customers: BTreeMap<String, String>,
    /// The providers that personal virtual keys may use; default: all.
    pub providers: Option<Vec<String>>,
    /// If true, the issuer may have a loopback or private address, and use `http`.
    #[serde(default)]
    pub allow_private_addresses: bool,
}

fn groups() -> String {
    "groups".to_owned()
}

/// One bearer token of the admin API.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdminTokenEntry {
    /// Token name in logs and the audit log.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The token's role: `admin`, `operator`, `viewer` or one of `roles`.
    #[schemars(regex(pattern = NAME))]
    pub role: String,
    /// The token: 16 or more printable characters. Set either this or `sha256`.
    pub value: Option<SecretText>,
    /// SHA-256 of the token, hexadecimal. Set either this or `value`.
    #[schemars(regex(pattern = SHA256))]
    pub sha256: Option<String>,
    /// Caps the token's permissions, such as `virtual-keys:read`, whatever its role allows. Tokens
    /// created through the admin API never exceed their creator's permissions. An update without
    /// `ceiling` keeps the stored one. Default: the role's permissions.
    pub ceiling: Option<Vec<String>>,
    /// The person responsible, such as `corp/ann@example.com`; at most 320 bytes. Locking them out
    /// revokes the token. Default: its creator, or none in a file.
    pub owner: Option<String>,
    /// When the token and its sessions expire. Tokens that it creates cannot expire later. Default: the
    /// creating token's expiry, or never.
    pub expires_at: Option<TimestampText>,
}

/// Maximum length of an owner in bytes: the name of an issuer, and an e-mail address or a subject.
const OWNER_MAX: usize = 320;

/// A text that cannot be an owner.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("must have 1 to {OWNER_MAX} bytes, no control character, and no space at either end")]
pub struct InvalidOwner;

impl AdminTokenEntry {
    pub fn check_owner(owner: &str) -> Result<(), InvalidOwner> {
        let is_plain = owner.trim() == owner && !owner.contains(char::is_control);
        let is_valid = is_plain && (1..=OWNER_MAX).contains(&owner.len());
        is_valid.then_some(()).ok_or(InvalidOwner)
    }
}

/// A named set of permissions.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleEntry {
    /// The role's name. Names of built-in roles are reserved.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// Limits the role to the keys, usage and prompts of these teams; default: no limit.
    #[schemars(length(min = 1))]
    pub teams: Option<Vec<String>>,
    /// Limits the role to these customers and all their teams; default: no limit.
    #[schemars(length(min = 1))]
    pub customers: Option<Vec<String>>,
    /// What the role allows; nothing if absent or `[]`.
    #[serde(default)]
    pub permissions: Vec<Permission>,
}

/// The operations that are allowed on a resource.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Permission {
    /// The resource: the path segment after `/api/`, or `*` for all.
    pub resource: PermissionResource,
    /// The allowed operations: `["*"]` is all, `[]` none.
    pub operations: Vec<PermissionOperation>,
}

/// The resource of a permission. `None` stands for `*`, which is every resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PermissionResource(Option<AdminResource>);

impl PermissionResource {
    /// The name in paths and in the configuration.
    pub fn as_str(self) -> &'static str {
        self.0.map_or("*", AdminResource::as_str)
    }

    fn all() -> impl Iterator<Item = Self> {
        let each = AdminResource::ALL.into_iter().map(Some);
        std::iter::once(None).chain(each).map(Self)
    }
}

impl Serialize for PermissionResource {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for PermissionResource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = Cow::<str>::deserialize(deserializer)?;
        let found = Self::all().find(|resource| resource.as_str() == word);
        found.ok_or_else(|| D::Error::custom(format!("'{word}' is not a resource")))
    }
}

impl JsonSchema for PermissionResource {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "PermissionResource".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let words: Vec<&str> = Self::all().map(Self::as_str).collect();
        json_schema!({"type": "string", "enum": words})
    }
}

/// An operation of the admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub enum PermissionOperation {
    /// Every operation.
    #[serde(rename = "*")]
    All,
    /// Read an entity or a state.
    Read,
    /// Create an entity.
    Create,
    /// Change an entity.
    Update,
    /// Delete an entity.
    Delete,
    /// Run an action, such as a drain or a reload.
    Run,
}

impl PermissionOperation {
    /// The name in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            PermissionOperation::All => "*",
            PermissionOperation::Read => "read",
            PermissionOperation::Create => "create",
            PermissionOperation::Update => "update",
            PermissionOperation::Delete => "delete",
            PermissionOperation::Run => "run",
        }
    }
}
