//! Which limits a site may use.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use policy::{KeyHash, ScopeKind, Snapshot};
use proto::site as wire;

use super::SITE_BOOT;
use crate::origin::{NodeKey, Origin};

/// An edge site as the hub knows it: its settings, and the teams and providers that it may serve.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct SiteScope {
    pub terms: wire::Terms,
    pub teams: BTreeSet<String>,
    pub providers: BTreeSet<String>,
}

/// All sites, by the hash of their token.
#[derive(Debug, Default, PartialEq)]
pub struct Sites(pub HashMap<KeyHash, Arc<SiteScope>>);

impl SiteScope {
    /// Returns the site's name as a holder of leases, such as `site/berlin`.
    #[must_use]
    pub fn holder_name(&self) -> String {
        format!("site/{}", self.terms.name)
    }

    /// Returns the origin of the site's usage and leases. Half of the node key is derived from the site's
    /// name, so no site can act as another.
    #[must_use]
    pub fn origin(&self, installation: u64) -> Origin {
        let name = KeyHash::new(self.terms.name.as_bytes()).0;
        let name = name
            .iter()
            .take(8)
            .fold(0, |high, byte| high << 8 | u128::from(*byte));
        Origin {
            node: NodeKey(name << 64 | u128::from(installation)),
            boot: SITE_BOOT,
        }
    }

    #[must_use]
    pub fn has_team(&self, team: Option<&str>) -> bool {
        team.is_some_and(|team| self.teams.contains(team))
    }

    #[must_use]
    pub fn has_key(&self, policy: &Snapshot, name: &str) -> bool {
        policy
            .seen_key(name)
            .is_some_and(|key| self.has_team(key.team.as_deref()))
    }

    /// Returns true if the limits of this entity apply to requests of the site.
    #[must_use]
    pub fn covers(&self, policy: &Snapshot, kind: ScopeKind, entity: &str) -> bool {
        // Allow unknown providers, because they may come from the site's own configuration file.
        let may_use = |provider| {
            self.providers.contains(provider) || policy.provider_named(provider).is_none()
        };
        match kind {
            ScopeKind::Global | ScopeKind::User => true,
            ScopeKind::Customer => self
                .teams
                .iter()
                .filter_map(|name| policy.team(name))
                .any(|team| team.customer.as_deref() == Some(entity)),
            ScopeKind::Team => self.teams.contains(entity),
            ScopeKind::VirtualKey => self.has_key(policy, entity),
            ScopeKind::VirtualKeyProvider => entity
                .rsplit_once('/')
                .is_some_and(|(key, provider)| may_use(provider) && self.has_key(policy, key)),
            ScopeKind::Person => {
                let (person, provider) = entity
                    .split_once('/')
                    .map_or((entity, None), |(person, provider)| {
                        (person, Some(provider))
                    });
                provider.is_none_or(may_use)
                    && policy
                        .keys_of_person(person)
                        .any(|key| self.has_team(key.team.as_deref()))
            }
            ScopeKind::Provider => self.providers.contains(entity),
            ScopeKind::Model => match entity
                .split_once('/')
                .filter(|(provider, model)| policy.model_of(provider, model).is_some())
            {
                Some((provider, _)) => self.providers.contains(provider),
                None => (0..).zip(policy.models()).any(|(id, model)| {
                    let mut scopes = policy.scopes_of_model(policy::ModelId(id)).iter();
                    (*model.name == *entity || scopes.any(|scope| *scope.entity == *entity))
                        && self
                            .providers
                            .contains(&*policy.provider(model.provider).name)
                }),
            },
            ScopeKind::McpServer => false,
        }
    }
}
