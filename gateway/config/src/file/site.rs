//! `sites` and `hub` in a cluster, and `site` at an edge site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{IDENTIFIER, PROVIDER_NAME, SHA256};
use super::{AddressText, DurationText, Money, Retiring, SecretText};

/// An edge site: one node outside the cluster that serves some teams, even while it is offline.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Site {
    /// Site name in the console, and in the tag `site` of its usage records.
    #[schemars(regex(pattern = IDENTIFIER))]
    pub name: String,
    /// The site's token: 16 or more printable characters. Set either this or `sha256`.
    pub value: Option<SecretText>,
    /// SHA-256 of its token, hexadecimal.
    #[schemars(regex(pattern = SHA256))]
    pub sha256: Option<String>,
    /// Former tokens that stay valid until a given time. `tyr sites rotate` adds them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retiring: Vec<Retiring>,
    /// The teams whose keys work at the site. If a team is removed while the site is offline, the
    /// hub books its usage on the key `site/NAME`.
    #[schemars(length(min = 1))]
    pub teams: Vec<String>,
    /// The providers that the site receives, with their credentials.
    #[serde(default)]
    pub providers: Vec<String>,
    /// How long the site works after its last contact with the hub; at most `90d`.
    #[serde(default = "one_day")]
    pub offline_for: DurationText,
    /// US dollars that the site may spend between two contacts with the hub; default: none.
    pub offline_allowance_usd: Option<Money>,
    /// What the site serves once `offline_for` has passed.
    #[serde(default)]
    pub on_expiry: OnExpiry,
}

fn one_day() -> DurationText {
    DurationText::parse("1d").expect("a valid duration")
}

/// What a site serves once `offline_for` has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum OnExpiry {
    /// Only free models of providers with `site_local` or in the site's own file.
    #[default]
    LocalModels,
    /// Nothing.
    Refuse,
}

/// The port on which the nodes of a cluster serve edge sites.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Hub {
    /// `IP:port`, such as `0.0.0.0:10103`. Read at startup only.
    pub listen: AddressText,
    /// The hub's certificate. Omit it only if a load balancer terminates TLS. Read at startup only.
    pub tls: Option<HubTls>,
    /// Providers that sites define in their own files, so that keys, teams, aliases and rules can refer
    /// to them. To define one at the hub instead, use `site_local: true`.
    #[serde(default)]
    #[schemars(inner(regex(pattern = PROVIDER_NAME)))]
    pub local_providers: Vec<String>,
}

/// A certificate and its key, PEM.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HubTls {
    /// The certificate chain: `file.PATH` or a path.
    pub cert: AddressText,
    /// The certificate's private key: `file.PATH` or a path.
    pub key: AddressText,
}

/// How an edge site reaches its cluster. Only the tokens can change without a restart.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteLink {
    /// The URL of `hub.listen` of any node, or of a load balancer: `https://hub.example:10103`.
    pub hub: AddressText,
    /// The token that `tyr sites create` or `tyr sites rotate` has printed.
    pub token: SecretText,
    /// Earlier tokens, to decrypt what the site stored with them. Remove them after one start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous_tokens: Vec<SecretText>,
    /// The CAs of the hub's certificate, PEM: `file.PATH`, `env.NAME` or the text itself; default:
    /// public CAs.
    pub ca: Option<AddressText>,
}
