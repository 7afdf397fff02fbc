//! At a site: which parts of its bundle are in effect.
//!
//! The state belongs to the `EntityIndex`. So a reload of the file or a new list of local models is
//! resolved with the same part of the bundle as the running configuration, and cannot fail because of
//! an entity that the site has rejected. On other nodes the state is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use policy::ProviderId;

use super::HubSettings;
use super::prices::HubPrices;
use crate::entities::{EntityIndex, EntityKind, RecordKind, StoredEntity};
use crate::file::{self, ConfigFile};
use crate::live::LiveConfig;
use crate::prices::PriceList;

/// The kind and name of a record.
pub(super) type RecordId = (RecordKind, Arc<str>);

#[derive(Clone, Debug, Default)]
pub(crate) struct BundleState {
    /// The last revision that the hub has sent, whether it was accepted or not.
    pub(super) received_revision: u64,
    /// The last revision that was accepted.
    pub(super) applied_revision: u64,
    /// The revision of the running configuration at the last validation.
    pub(super) validated_at: u64,
    pub(super) settings: HubSettings,
    pub(super) prices: HubPrices,
    /// Invalid entities that are left out, with the reasons.
    pub(super) excluded: BTreeMap<RecordId, String>,
    /// Invalid entities whose last good version stays in effect.
    pub(super) deferred: BTreeMap<RecordId, DeferredEntity>,
    /// The kinds and names of entities that only a later version knows.
    pub(super) unknown: BTreeSet<(String, String)>,
    /// Why no request may be served: a restriction that may apply to any key is not in effect.
    pub(super) refusal: Option<String>,
    /// The records whose last change is not stored. True if the store has an earlier version.
    pub(super) unsaved: BTreeMap<RecordId, bool>,
    pub(super) store_error: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct DeferredEntity {
    pub(super) received: Arc<StoredEntity>,
    pub(super) reason: String,
}

impl BundleState {
    pub(crate) fn excludes(&self, kind: RecordKind, name: &Arc<str>) -> bool {
        self.excluded.contains_key(&(kind, Arc::clone(name)))
    }

    /// Returns the hub's price list if this is a provider of the hub.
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

    pub(super) fn has_invalid_entities(&self) -> bool {
        !self.excluded.is_empty()
            || !self.deferred.is_empty()
            || !self.unknown.is_empty()
            || self.refusal.is_some()
    }

    pub(crate) fn is_rejected(&self) -> bool {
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
        // A pattern would serve an excluded model without the price and the limits of its entry.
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

    /// Returns true if a definition of the site has the name of this entity of the hub, and replaces it.
    pub(crate) fn is_replaced_at_site(
        &self,
        own: &ConfigFile,
        kind: EntityKind,
        name: &str,
    ) -> bool {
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
    /// At a site: returns true for a provider of its own file, and for one with `site_local`.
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

    /// At a site: returns true if it cannot apply a restriction of its hub that may concern any key.
    pub fn lacks_global_restriction(&self) -> bool {
        self.entries.bundle().refusal.is_some()
    }
}
