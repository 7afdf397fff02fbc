//! Finds the limits of entities of every kind.

use std::sync::Arc;

use super::Snapshot;
use crate::counter::CounterId;
use crate::limit::Limit;
use crate::scope::{Scope, ScopeKind};
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

impl Snapshot {
    /// Returns the limits of one entity, if it has any. The lookup neither caches a key nor tracks an end
    /// user.
    #[must_use]
    pub fn scope(&self, kind: ScopeKind, entity: &str, now: Timestamp) -> Option<Arc<Scope>> {
        match kind {
            ScopeKind::VirtualKey => self.seen_key(entity)?.scope.clone(),
            ScopeKind::VirtualKeyProvider => {
                let (key, provider) = entity.rsplit_once('/')?;
                let grants = &self.seen_key(key)?.grants;
                let grant = grants.iter().find(|grant| &*grant.provider == provider)?;
                grant.scope.clone()
            }
            ScopeKind::Person => {
                let is_sought =
                    |scope: &&Arc<Scope>| scope.kind == kind && *scope.entity == *entity;
                self.keys_of_person(entity.split('/').next()?)
                    .find_map(|key| key.scopes().find(is_sought).cloned())
            }
            ScopeKind::Team => self.team(entity)?.scope.clone(),
            ScopeKind::Customer => self.customer(entity)?.scope.clone(),
            ScopeKind::Provider => self.provider(self.provider_named(entity)?).scope.clone(),
            ScopeKind::Model => {
                let names = entity.split_once('/');
                match names.and_then(|(provider, model)| self.model_of(provider, model)) {
                    Some(model) => self.model(model).scope.clone(),
                    None => self.bare_model_scope(entity).cloned(),
                }
            }
            ScopeKind::Global => self.global().cloned(),
            ScopeKind::McpServer => self.tool_server(entity)?.scope.clone(),
            ScopeKind::User => self.users()?.peek(entity, now),
        }
    }

    /// Returns the keys that belong to `person` and get their access from that person's groups, sorted by
    /// name.
    pub fn keys_of_person<'a>(
        &'a self,
        person: &'a str,
    ) -> impl Iterator<Item = Arc<VirtualKey>> + 'a {
        let prefix = format!("{person} ");
        let following = self.keys.after(Some(&prefix));
        following
            .take_while(move |key| key.name.starts_with(&prefix))
            .filter(move |key| key.person() == Some(person))
    }

    /// Returns the team that owns a limit, either directly or through a key or person.
    #[must_use]
    pub fn team_of_limit(&self, id: &CounterId) -> Option<Arc<str>> {
        match (id.virtual_key(), id.person()) {
            (Some(key), _) => self.seen_key(key)?.team.clone(),
            (_, Some(person)) => self.keys_of_person(person).next()?.team.clone(),
            _ => (id.scope == ScopeKind::Team).then(|| Arc::clone(&id.entity)),
        }
    }

    /// Returns the configured limit that uses the counter `id`.
    #[must_use]
    pub fn limit(&self, id: &CounterId, now: Timestamp) -> Option<Limit> {
        let scope = self.scope(id.scope, &id.entity, now)?;
        scope.limits.iter().find(|limit| limit.id == *id).cloned()
    }

    /// The limits of all entities except virtual keys and end users.
    pub fn base_scopes(&self) -> impl Iterator<Item = &Arc<Scope>> {
        let customers = self.customers().map(|customer| &customer.scope);
        let teams = self.teams().map(|team| &team.scope);
        let providers = self.providers().iter().map(|provider| &provider.scope);
        let models = self.models().iter().map(|model| &model.scope);
        let servers = self.tool_servers().map(|server| &server.scope);
        let entities = customers.chain(teams).chain(providers).chain(models);
        let entities = entities.chain(servers).flatten();
        let all = self.global().into_iter().chain(entities);
        all.chain(self.model_scopes())
    }
}
