//! The configuration that a hub sends to its edge sites.
//!
//! A site must decide and charge each request as a node of the hub would, and must learn nothing
//! else. So its bundle has its teams and providers with everything that these refer to. The site stores
//! the bundle like entities of the admin API, and resolves it with the same code as any node.
//!
//! At the hub, `catalog` reads the configuration once for all sites, `export` selects the bundle of
//! each, and `legacy` has the format of 0.3.0. At a site, `import` stores and activates a bundle,
//! `validation` finds what it cannot apply, `state` is the result, and `status` reports it. `prices`
//! serves both ends.

mod catalog;
mod export;
mod import;
mod legacy;
mod prices;
mod state;
mod status;
mod validation;

use std::collections::BTreeSet;

pub use export::SiteExporter;
use serde::{Deserialize, Serialize};
pub(crate) use state::BundleState;

use super::{EntityKind, RecordKind};
use crate::file::{Jwt, TokenIssuer};

/// The kinds that only the hub changes. It also sends revocations, to which a site may add its own.
pub(super) const HUB_KINDS: [RecordKind; 17] = [
    RecordKind::Entity(EntityKind::Provider),
    RecordKind::Entity(EntityKind::Model),
    RecordKind::Entity(EntityKind::Guardrail),
    RecordKind::Entity(EntityKind::AccessProfile),
    RecordKind::Entity(EntityKind::Customer),
    RecordKind::Entity(EntityKind::Team),
    RecordKind::Entity(EntityKind::VirtualKey),
    RecordKind::Entity(EntityKind::RoutingRule),
    RecordKind::Entity(EntityKind::LimitOverride),
    RecordKind::LimitReset,
    RecordKind::KeyGenerations,
    RecordKind::CachePurge,
    RecordKind::UserErasure,
    RecordKind::HubPrompt,
    RecordKind::HubPromptDeployment,
    RecordKind::HubGovernance,
    RecordKind::HubSettings,
];

/// The names of the records of the kind `HubSettings`.
const GENERAL_SETTINGS: &str = "general";
const PRICE_SETTINGS: &str = "prices";

/// What a bundle says besides its entities. Those keep the format of 0.3.0, so that a site can roll back.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct HubSettings {
    /// The providers with `site_local`.
    site_local_providers: BTreeSet<String>,
    /// The providers that the site has only because guardrails call them.
    guardrail_providers: BTreeSet<String>,
    /// `hub.local_providers`, which the site's own file should define.
    expected_providers: BTreeSet<String>,
    /// `governance.users.jwt` if the hub reads its keys from a file. `jwks` has the keys themselves.
    jwt: Option<Jwt>,
    /// `governance.issuers`. `jwks` has a URL, or the content of the hub's file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    issuers: Vec<TokenIssuer>,
}

impl EntityKind {
    /// Returns true if edge sites receive entities of this kind from their hub.
    pub fn is_sent_to_sites(self) -> bool {
        HUB_KINDS.contains(&self.kind_in_bundle())
    }

    /// A site can also have prompts of its own admin API, so those of the hub are stored apart.
    pub(crate) fn kind_in_bundle(self) -> RecordKind {
        match self {
            Self::Prompt => RecordKind::HubPrompt,
            Self::PromptDeployment => RecordKind::HubPromptDeployment,
            kind => kind.into(),
        }
    }
}
