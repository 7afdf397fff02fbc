//! Tracks which parts of the hub's bundle are in effect at an edge site.
//!
//! The state belongs to the `EntityIndex`. So a reload of the file or a new list of local models is
//! resolved with the same part of the bundle as the running configuration, and cannot fail because of
//! an entity that the site has rejected. On other nodes the state is empty.
//!
//! For example, revision 8 of a bundle has a model that the site finds invalid. `received_revision`
//! becomes 8, and `applied_revision` stays 7. The model is listed in `deferred` if its last good
//! version stays in effect, or else in `excluded`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use policy::ProviderId;
use serde::{Deserialize, Serialize};

use super::{EntityIndex, EntityKind, HubPrices, RecordKind, StoredEntity};
use crate::file::{self, ConfigFile, Jwt, TokenIssuer};
use crate::live::LiveConfig;
use crate::prices::PriceList;

/// The record kinds that only the hub may change at a site. Revocations are not listed, because a site
/// may add its own to the hub's.
pub const HUB_KINDS: [RecordKind; 18] = [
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
    RecordKind::Login,
    RecordKind::CachePurge,
    RecordKind::UserErasure,
    RecordKind::HubPrompt,
    RecordKind::HubPromptDeployment,
    RecordKind::HubGovernance,
    RecordKind::HubSettings,
];

/// The settings, other than entities, in the bundle of configuration that a hub sends to an edge site. They
/// are stored as a separate record, so that the entities keep a format that an older site can read after a
/// rollback.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HubSettings {
    /// The providers with `site_local`.
    pub site_local_providers: BTreeSet<String>,
    /// The providers that the site has only because guardrails call them.
    pub guardrail_providers: BTreeSet<String>,
    /// `hub.local_providers`, which the site's own file should define.
    pub expected_providers: BTreeSet<String>,
    /// `governance.users.jwt`, if the hub reads the JWKS from a file. `jwks` then holds that file's
    /// content.
    pub jwt: Option<Jwt>,
    /// The hub's `governance.issuers`. Each `jwks` is a URL, or the content of the hub's JWKS file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<TokenIssuer>,
    /// The pauses of the site's providers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<file::ProviderPause>,
    /// The names of the tags of all teams, which no client can set.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub team_tag_names: BTreeSet<String>,
}

impl EntityKind {
    /// Returns true if edge sites receive entities of this kind from their hub.
    pub fn is_sent_to_sites(self) -> bool {
        HUB_KINDS.contains(&self.kind_in_bundle())
    }

    /// Returns the record kind under which a site stores the hub's entities of this kind. The hub's
    /// prompts have their own kinds, because a site can also create prompts through its own admin API.
    pub fn kind_in_bundle(self) -> RecordKind {
        match self {
            Self::Prompt => RecordKind::HubPrompt,
            Self::PromptDeployment => RecordKind::HubPromptDeployment,
            kind => kind.into(),
        }
    }
}

/// The kind and name of a record.
pub type RecordId = (RecordKind, Arc<str>);

#[derive(Clone, Debug, Default)]
pub struct BundleState {
    /// The last revision that the hub has sent, whether it was accepted or not.
    pub received_revision: u64,
    /// The last revision that was accepted.
    pub applied_revision: u64,
    /// The revision of the running configuration at the last validation.
    pub validated_at: u64,
    pub settings: HubSettings,
    pub prices: HubPrices,
    /// Invalid entities that are left out, with the reasons.
    pub excluded: BTreeMap<RecordId, String>,
    /// Invalid entities whose last good version stays in effect.
    pub deferred: BTreeMap<RecordId, DeferredEntity>,
    /// The kinds and names of entities that only a later version knows.
    pub unknown: BTreeSet<(String, String)>,
    /// If set, the site refuses all requests for this reason: it cannot apply a restriction of the hub
    /// that may concern any key.
    pub refusal: Option<String>,
    /// The records whose last change could not be saved. The value is true if the store has an earlier
    /// version.
    pub unsaved: BTreeMap<RecordId, bool>,
    pub store_error: Option<String>,
}

#[derive(Clone, Debug)]
pub struct DeferredEntity {
    pub received: Arc<StoredEntity>,
    pub reason: String,
}

impl BundleState {
    pub fn excludes(&self, kind: RecordKind, name: &Arc<str>) -> bool {
        self.excluded.contains_key(&(kind, Arc::clone(name)))
    }

    /// Returns the hub's price list if the site has received this provider from the hub.
    pub(crate) fn price_list(&self, provider: &str) -> Option<&Arc<PriceList>> {
        self.prices
            .providers
            .contains(provider)
            .then_some(&self.prices.list)
    }

    pub(crate) fn issuers(&self) -> &[file::TokenIssuer] {
        &self.settings.issuers
    }

    pub(crate) fn jwt(&self) -> Option<&file::Jwt> {
        self.settings.jwt.as_ref()
    }

    pub fn has_invalid_entities(&self) -> bool {
        !self.excluded.is_empty()
            || !self.deferred.is_empty()
            || !self.unknown.is_empty()
            || self.refusal.is_some()
    }

    pub fn is_rejected(&self) -> bool {
        self.has_invalid_entities() || self.store_error.is_some()
    }
}

impl EntityIndex {
    /// Returns true if no key may use this provider at the site.
    pub(crate) fn is_closed_at_site(&self, provider: &file::Provider) -> bool {
        let bundle = self.bundle();
        let is_for_guardrails = bundle.settings.guardrail_providers.contains(&provider.name)
            && self
                .file_entity(EntityKind::Provider, &provider.name)
                .is_none();
        // A pattern in the provider's `models` could match a model whose own entry the site has left out as
        // invalid. That model would be served without the price and the limits of its entry.
        let exposes_excluded_model = bundle
            .excluded
            .keys()
            .filter(|(kind, _)| *kind == EntityKind::Model.into())
            .filter_map(|(_, name)| name.strip_prefix(&provider.name)?.strip_prefix('/'))
            .any(|model| {
                provider
                    .models
                    .iter()
                    .any(|pattern| policy::name_matches(pattern, model))
            });
        is_for_guardrails || exposes_excluded_model
    }

    /// Returns true if the site's own definition of the same name replaces this entity of the hub.
    pub fn is_replaced_at_site(&self, own: &ConfigFile, kind: EntityKind, name: &str) -> bool {
        if self.file_entity(kind, name).is_some() {
            return true;
        }
        match kind {
            // Clients request a model by its bare or its full name, so both can collide.
            EntityKind::Model => {
                let bare_name = name.split_once('/').map(|(_, model)| model);
                let mut models = own.models.iter().filter(|model| model.provider.is_some());
                models.any(|model| model.name == name || bare_name == Some(&model.full_name()))
            }
            // Versions of two unrelated prompts must not mix.
            EntityKind::Prompt | EntityKind::PromptDeployment => {
                let prefix = name.split_inclusive('@').next().unwrap_or(name);
                let next = self.names_after(EntityKind::Prompt, Some(prefix), 1);
                self.stored(kind, name).is_some() || next.iter().any(|own| own.starts_with(prefix))
            }
            _ => false,
        }
    }
}

impl LiveConfig {
    /// Returns true if the provider is defined in this site's own file, or has `site_local`.
    pub fn is_local_provider(&self, provider: ProviderId) -> bool {
        let name = &self.policy.provider(provider).name;
        self.entries
            .file_entity(EntityKind::Provider, name)
            .is_some()
            || self
                .entries
                .bundle()
                .settings
                .site_local_providers
                .contains(&**name)
    }

    /// Returns true if the provider's address is meant for edge sites, and this node is not one.
    pub fn is_only_at_sites(&self, provider: ProviderId) -> bool {
        !self.entries.names().is_site && self.policy.is_closed(&self.policy.provider(provider).name)
    }

    /// Returns true if this site cannot apply a restriction of its hub that may concern any key.
    pub fn lacks_global_restriction(&self) -> bool {
        self.entries.bundle().refusal.is_some()
    }
}
