//! `admin`: tokens, roles and their permissions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::text::{AddressText, IDENTIFIER, NAME, SHA256, SecretText, TimestampText};
use crate::permissions::AdminResource;

/// Access to the admin API.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Admin {
    /// Bearer tokens. Without any, and without `oidc`, only health and metrics are served.
    pub tokens: Vec<AdminTokenEntry>,
    /// Roles in addition to the built-in `admin`, `operator` and `viewer`. Also accepted at the top
    /// level of the file.
    pub roles: Vec<RoleEntry>,
    /// OpenID Connect issuers with whose accounts people sign in.
    pub oidc: Vec<OidcIssuer>,
    /// URL of the admin port for browsers, behind a load balancer. It may have a path. Default: the
    /// address of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_url: Option<AddressText>,
    /// URL of the data port in the examples for new keys; default: the host of the request with the
    /// port of `server.listen`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway_url: Option<String>,
}

/// An OpenID Connect issuer, and what the groups of its people may do.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcIssuer {
    /// Its name on the sign-in page and in the audit log.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub name: String,
    /// Its URL, without `/.well-known/openid-configuration`.
    pub issuer: AddressText,
    /// Tyr's client id there. The redirect URI is `/session/callback` of the admin port.
    pub client_id: String,
    /// The secret of the client; default: a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<SecretText>,
    /// Scopes besides `openid`, `profile` and `email`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim with a person's groups; `a.b` is `b` in the object `a`.
    #[serde(default = "groups")]
    pub groups_claim: String,
    /// The role on the admin API, by group. A person has the permissions of all their groups.
    #[serde(default)]
    pub roles: BTreeMap<String, String>,
    /// The team of personal virtual keys, by group. If several groups match, the first in alphabetical
    /// order applies. A team's `members` does the same, and can also limit each person.
    #[serde(default)]
    pub teams: BTreeMap<String, String>,
    /// The customer of personal virtual keys of people without a team, by group.
    #[serde(default)]
    pub customers: BTreeMap<String, String>,
    /// The providers that personal virtual keys may use; default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    /// Its name in logs and in the audit log.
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
    /// The token's maximum permissions, such as `virtual-keys:read`, even if its role allows more.
    /// A token of the admin API never exceeds its creator, and keeps its ceiling if a write omits it.
    /// Default: those of its role.
    pub ceiling: Option<Vec<String>>,
    /// The person whose lock-out ends the token, such as `corp/ann@example.com`; at most 320 bytes.
    /// Default: its creator, and in the file none.
    pub owner: Option<String>,
    /// When the token and its sessions end. It cannot create a token that expires later. Default:
    /// that of the token that creates it, or never.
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
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleEntry {
    /// Its name. The names of the built-in roles are reserved.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// Limits the role to the keys, usage and prompts of these teams; default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub teams: Option<Vec<String>>,
    /// Limits the role to these customers and all their teams; default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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

/// A resource of the admin API; `None` stands for all.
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
    /// All of them.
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
