//! The resolved configuration that decisions need: immutable and read without
//! locks.
//!
//! A snapshot has two parts. The base (providers, models, teams, customers,
//! rules) is replaced as a whole. Virtual keys change one at a time and are
//! kept in persistent maps, so a snapshot with one changed key shares
//! everything else with the previous one. Cloning only increments reference
//! counts.
//!
//! A key refers to its team, customer and providers by name. A name that the
//! base does not have gives neither limits nor access.

mod base;
mod keys;
mod scopes;

use crate::{AllowList, ModelRestriction};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub use base::BaseConfig;
pub use keys::KeyRefusal;
pub use withheld::{Pause, ReservedModels};

use crate::identity::IdentityIndex;
use crate::model::{Model, ModelId, Provider, ProviderId};
use crate::route::Nearness;
use crate::rule::RuleSet;
use crate::scope::{Customer, Scope, Team};
use crate::time::Timestamp;
use crate::tools::{ToolPattern, ToolServer};
use crate::user_limits::UserLimits;
use crate::virtual_key::{Grant, KeyHash, VirtualKey};
use base::IndexedBase;
use keys::KeyIndex;

/// The virtual keys, models, routing rules and limits in effect.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    revision: u64,
    base: Arc<IndexedBase>,
    keys: KeyIndex,
}

// === impl Snapshot: making one from another ===

impl Snapshot {
    /// Builds the indexes. An ID in `parts` that is out of range causes a panic,
    /// here or when it is used. Names and hashes of `keys` should be unique; a
    /// later key replaces an earlier one, as in `with_key`.
    #[must_use]
    pub fn new(
        revision: u64,
        parts: BaseConfig,
        keys: impl IntoIterator<Item = VirtualKey>,
    ) -> Self {
        let mut made = KeyIndex::default();
        for key in keys {
            made.put(key);
        }
        Self {
            revision,
            base: Arc::new(IndexedBase::new(parts)),
            keys: made,
        }
    }

    /// Returns a snapshot with the virtual keys of this snapshot, and all other configuration from `parts`.
    #[must_use]
    pub fn with_base(&self, revision: u64, parts: BaseConfig) -> Self {
        Self {
            revision,
            base: Arc::new(IndexedBase::new(parts)),
            keys: self.keys.clone(),
        }
    }

    /// A snapshot in which `key` replaces the key with its name and that key's
    /// hashes.
    ///
    /// A hash belongs to the key that was inserted last. If another key had it,
    /// that key loses it, so a value never identifies two keys.
    #[must_use]
    pub fn with_key(&self, revision: u64, key: VirtualKey) -> Self {
        self.with_keys(revision, |keys| keys.put(key))
    }

    /// Like `with_key`, but changes this snapshot in place, which is faster for many keys.
    pub fn put_key(&mut self, revision: u64, key: VirtualKey) {
        self.revision = revision;
        self.keys.put(key);
    }

    /// Inserts a key with the permissions of the template `like`, and its own copy of the template's limits.
    /// It takes little memory until its first request. `like` must have neither retiring values nor adjusted
    /// limits.
    pub fn put_similar_key(
        &mut self,
        revision: u64,
        name: Arc<str>,
        hash: KeyHash,
        like: &Arc<VirtualKey>,
    ) {
        self.revision = revision;
        self.keys.put_similar(name, hash, Arc::clone(like));
    }

    /// Returns a snapshot without the key of this name.
    #[must_use]
    pub fn without_key(&self, revision: u64, name: &str) -> Self {
        self.with_keys(revision, |keys| keys.remove(name))
    }

    /// A snapshot that refuses this hash, for any key that has it now or later.
    #[must_use]
    pub fn with_revoked(&self, revision: u64, hash: KeyHash) -> Self {
        self.with_keys(revision, |keys| keys.revoke(hash))
    }

    /// Returns a snapshot in which this hash is not revoked.
    #[must_use]
    pub fn without_revoked(&self, revision: u64, hash: &KeyHash) -> Self {
        self.with_keys(revision, |keys| keys.unrevoke(hash))
    }

    fn with_keys(&self, revision: u64, change: impl FnOnce(&mut KeyIndex)) -> Self {
        let mut next = self.clone();
        next.revision = revision;
        change(&mut next.keys);
        next
    }
}

// === impl Snapshot: the base ===

impl Snapshot {
    /// Returns the revision, which grows with every change of the configuration.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// All providers, by `ProviderId`.
    #[must_use]
    pub fn providers(&self) -> &[Provider] {
        &self.base.providers
    }

    /// All models, by `ModelId`.
    #[must_use]
    pub fn models(&self) -> &[Model] {
        &self.base.models
    }

    #[must_use]
    pub fn provider(&self, id: ProviderId) -> &Provider {
        &self.base.providers[usize::from(id.0)]
    }

    #[must_use]
    pub fn model(&self, id: ModelId) -> &Model {
        &self.base.models[id.0 as usize]
    }

    #[must_use]
    pub fn provider_named(&self, name: &str) -> Option<ProviderId> {
        self.base.provider_names.get(name).copied()
    }

    /// The model that clients request as `provider/model`.
    #[must_use]
    pub fn model_of(&self, provider: &str, model: &str) -> Option<ModelId> {
        let provider = self.provider_named(provider)?;
        let bare = self.base.names.get(model).into_iter().flatten().copied();
        bare.into_iter()
            .find(|id| self.model(*id).provider == provider)
            // The bare name of an implicit model may belong to another model, so try the full name.
            .or_else(|| {
                let provider = &self.provider(provider).name;
                let full = format!("{provider}/{model}");
                self.base.qualified.get(full.as_str()).copied()
            })
    }

    /// The limits of a bare model name across providers.
    #[must_use]
    pub fn bare_model_scope(&self, name: &str) -> Option<&Arc<Scope>> {
        self.base.model_scopes.get(name)
    }

    /// The limits across providers that apply to a model, by its name or its identity.
    #[must_use]
    pub fn scopes_of_model(&self, id: ModelId) -> &[Arc<Scope>] {
        let scopes = self.base.scopes_by_model.get(id.0 as usize);
        scopes.map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn team(&self, name: &str) -> Option<&Team> {
        self.base.teams.get(name)
    }

    #[must_use]
    pub fn customer(&self, name: &str) -> Option<&Customer> {
        self.base.customers.get(name)
    }

    /// The teams, in no order.
    pub fn teams(&self) -> impl Iterator<Item = &Team> {
        self.base.teams.values()
    }

    /// The customers, in no order.
    pub fn customers(&self) -> impl Iterator<Item = &Customer> {
        self.base.customers.values()
    }

    /// The limits of bare model names, in no order.
    pub fn model_scopes(&self) -> impl Iterator<Item = &Arc<Scope>> {
        self.base.model_scopes.values()
    }

    /// The name of the customer a key belongs to: its own, else its team's.
    #[must_use]
    pub fn customer_of<'a>(&'a self, key: &'a VirtualKey) -> Option<&'a Arc<str>> {
        key.customer
            .as_ref()
            .or_else(|| self.team(key.team.as_deref()?)?.customer.as_ref())
    }

    /// The limits of the whole gateway.
    #[must_use]
    pub fn global(&self) -> Option<&Arc<Scope>> {
        self.base.global.as_ref()
    }

    /// The limits of each end user.
    #[must_use]
    pub fn users(&self) -> Option<&UserLimits> {
        self.base.users.as_ref()
    }

    #[must_use]
    pub fn rules(&self) -> &RuleSet {
        &self.base.rules
    }

    /// The tools of a group.
    pub(crate) fn tool_group(&self, name: &str) -> Option<&Vec<ToolPattern>> {
        self.base.tool_groups.get(name)
    }

    #[must_use]
    pub fn tool_server(&self, name: &str) -> Option<&ToolServer> {
        self.base.tool_servers.get(name)
    }

    /// The MCP servers, sorted by name.
    pub fn tool_servers(&self) -> impl Iterator<Item = &ToolServer> {
        self.base.tool_servers.values()
    }

    /// The node's region; `None` = not configured.
    #[must_use]
    pub fn region(&self) -> Option<&Arc<str>> {
        self.base.region.as_ref()
    }

    /// Returns true if regions influence the order of providers.
    #[must_use]
    pub fn is_regional(&self) -> bool {
        !self.base.nearness.is_empty()
    }

    /// Returns whether the model's provider is in the node's region, in another one, or in an unknown one.
    #[must_use]
    pub fn nearness(&self, id: ModelId) -> Nearness {
        let provider = usize::from(self.model(id).provider.0);
        let nearness = self.base.nearness.get(provider);
        nearness.copied().unwrap_or_default()
    }

    /// Returns the key's first grant that allows the model. Returns `None` if there is none, or if the node,
    /// team or customer forbids the model, or if it is reserved for other teams.
    #[must_use]
    pub fn grant_of<'a>(&self, key: &'a VirtualKey, model: &Model) -> Option<&'a Grant> {
        let provider = &self.provider(model.provider).name;
        key.grants
            .iter()
            .find(|grant| grant.provider == *provider && grant.models.allows(&model.name))
            .filter(|_| {
                self.owners_allow(key, provider, |models| models.allows(&model.name))
                    && !self.is_model_reserved(key, model)
            })
    }

    /// Returns true if no key may use this provider on this node.
    #[must_use]
    pub fn is_closed(&self, provider: &str) -> bool {
        self.base
            .closed_providers
            .iter()
            .any(|closed| **closed == *provider)
    }

    /// Returns true if this node, the key's team and its customer all allow the provider, and their lists of
    /// models pass `test`.
    pub fn owners_allow(
        &self,
        key: &VirtualKey,
        provider: &str,
        test: impl Fn(&AllowList) -> bool,
    ) -> bool {
        !self.is_closed(provider)
            && self
                .restrictions(key.team.as_deref(), key.customer.as_deref())
                .all(|it| it.allows(provider, &test))
    }

    /// Returns true if the key, its team and its customer all name the provider, with any models.
    #[must_use]
    pub fn may_use_provider(&self, key: &VirtualKey, provider: &str) -> bool {
        key.grants.iter().any(|grant| *grant.provider == *provider)
            && self.owners_allow(key, provider, |_| true)
    }

    /// Returns the model restrictions of this team and of the customer, which defaults to the team's
    /// customer.
    pub fn restrictions<'a>(
        &'a self,
        team: Option<&str>,
        customer: Option<&str>,
    ) -> impl Iterator<Item = &'a ModelRestriction> + use<'a> {
        let team = team.and_then(|name| self.team(name));
        let customer = customer
            .or_else(|| team?.customer.as_deref())
            .and_then(|name| self.customer(name));
        team.map(|it| &it.models)
            .into_iter()
            .chain(customer.map(|it| &it.models))
    }

    /// Bare model names; a name may have several providers.
    pub(crate) fn names(&self) -> &BTreeMap<Arc<str>, Vec<ModelId>> {
        &self.base.names
    }

    /// Models by `provider/name`.
    pub(crate) fn qualified(&self) -> &HashMap<Box<str>, ModelId> {
        &self.base.qualified
    }

    /// Aliases with their choices in order.
    pub fn aliases(&self) -> &BTreeMap<Arc<str>, Vec<ModelId>> {
        &self.base.aliases
    }
}

// === impl Snapshot: keys ===

impl Snapshot {
    /// The key with this hash, if it is valid at `now`.
    ///
    /// # Errors
    /// The key does not exist or is not valid.
    pub fn authenticate(
        &self,
        hash: &KeyHash,
        now: Timestamp,
    ) -> Result<&Arc<VirtualKey>, KeyRefusal> {
        self.keys.authenticate(hash, now)
    }

    /// Returns the key with this current or retiring hash, even if it is inactive, expired or revoked.
    #[must_use]
    pub fn key(&self, hash: &KeyHash) -> Option<&Arc<VirtualKey>> {
        self.keys.by_hash(hash)
    }

    /// Returns the key with this name, even if it is not valid. A key with a template is built and then
    /// cached.
    #[must_use]
    pub fn key_named(&self, name: &str) -> Option<&Arc<VirtualKey>> {
        self.keys.named(name)
    }

    /// Returns the key with this name for reading. Unlike `key_named`, it does not cache a key that has had
    /// no request.
    #[must_use]
    pub fn seen_key(&self, name: &str) -> Option<Arc<VirtualKey>> {
        self.keys.seen(name)
    }

    /// All keys, sorted by name.
    pub fn keys(&self) -> impl Iterator<Item = Arc<VirtualKey>> {
        self.keys.after(None)
    }

    /// The keys whose names sort after `name`, sorted by name; all keys if
    /// `name` is `None`.
    pub fn keys_after(&self, name: Option<&str>) -> impl Iterator<Item = Arc<VirtualKey>> {
        self.keys.after(name)
    }

    /// Returns the workload identities whose tokens authenticate as keys. Snapshots share the `Arc` until a
    /// key with identities changes.
    #[must_use]
    pub fn identities(&self) -> &Arc<IdentityIndex> {
        &self.keys.identities
    }

    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    #[must_use]
    pub fn is_revoked(&self, hash: &KeyHash) -> bool {
        self.keys.is_revoked(hash)
    }
}

#[cfg(test)]
mod tests;
mod withheld;
