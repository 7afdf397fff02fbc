//! What a call may see and change: everything, or what belongs to some teams, customers and keys.
//!
//! A route is closed to team roles unless the route table marks it as scoped. Its handler then gets an
//! [`AccessScope`]. An entity outside that scope appears not to exist.

use std::collections::BTreeSet;

use cluster_store::UsageGroup;
use gateway_config::live::LiveConfig;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_entities::{Actor, EntityKind, EntityView};
use policy::{CounterId, ScopeKind, Snapshot, VirtualKey};
use serde_json::Value;

use crate::auth::AdminCaller;
use crate::response::ApiError;

/// The resources that people may read about their own keys, without any role.
const OWN: [AdminResource; 3] = [
    AdminResource::VirtualKeys,
    AdminResource::Usage,
    AdminResource::Limits,
];

/// The teams, customers and keys for which a caller has a permission. The default scope is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccessScope {
    pub(crate) is_all: bool,
    /// Includes the teams of `customers`.
    teams: BTreeSet<String>,
    customers: BTreeSet<String>,
    keys: BTreeSet<String>,
}

impl AdminCaller {
    /// Returns the caller as the author of a change. With a limited scope, the author counts as a team
    /// lead.
    pub(crate) fn actor_in(&self, scope: &AccessScope) -> Actor {
        Actor {
            is_lead: !scope.is_all,
            ..self.actor()
        }
    }

    /// Returns the scope in which the caller has a permission, or 403 if that scope is empty.
    pub(crate) fn scope(
        &self,
        policy: &Snapshot,
        resource: AdminResource,
        operation: AdminOperation,
    ) -> Result<AccessScope, ApiError> {
        let mut scope = AccessScope::default();
        let Err(refusal) = self.needs(resource, operation) else {
            return Ok(AccessScope {
                is_all: true,
                ..scope
            });
        };
        for role in self
            .scoped
            .iter()
            .filter(|it| it.rights.contains(resource, operation))
        {
            scope.teams.extend(role.teams.iter().cloned());
            scope.customers.extend(role.customers.iter().cloned());
        }
        if operation == AdminOperation::Read && OWN.contains(&resource) {
            scope.keys.extend(self.own_keys.iter().flatten().cloned());
        }
        if scope.teams.is_empty() && scope.customers.is_empty() && scope.keys.is_empty() {
            return Err(refusal);
        }
        let of_customers = policy.teams().filter(|team| {
            team.customer
                .as_deref()
                .is_some_and(|it| scope.customers.contains(it))
        });
        scope
            .teams
            .extend(of_customers.map(|team| team.name.to_string()));
        Ok(scope)
    }
}

impl AccessScope {
    pub(crate) fn has_owner(&self, team: Option<&str>, customer: Option<&str>) -> bool {
        self.is_all
            || team.is_some_and(|it| self.teams.contains(it))
            || customer.is_some_and(|it| self.customers.contains(it))
    }

    pub(crate) fn has_key(&self, key: &VirtualKey) -> bool {
        self.has_owner(key.team.as_deref(), key.customer.as_deref())
            || self.keys.contains(&*key.name)
    }

    pub(crate) fn has_key_named(&self, policy: &Snapshot, name: &str) -> bool {
        self.is_all || policy.seen_key(name).is_some_and(|key| self.has_key(&key))
    }

    pub(crate) fn has_limit(&self, policy: &Snapshot, id: &CounterId) -> bool {
        self.has_subject(policy, id.scope, &id.entity)
    }

    /// Returns true if the subject of a limit or routing rule lies within the scope.
    pub(crate) fn has_subject(&self, policy: &Snapshot, kind: ScopeKind, name: &str) -> bool {
        match kind {
            ScopeKind::VirtualKey => self.has_key_named(policy, name),
            ScopeKind::VirtualKeyProvider => name
                .rsplit_once('/')
                .is_some_and(|(key, _)| self.has_key_named(policy, key)),
            ScopeKind::Person => {
                let person = name.split('/').next().unwrap_or(name);
                self.is_all || policy.keys_of_person(person).any(|key| self.has_key(&key))
            }
            ScopeKind::Team => self.has_owner(Some(name), None),
            ScopeKind::Customer => self.has_owner(None, Some(name)),
            _ => self.is_all,
        }
    }

    pub(crate) fn has_record(&self, record: &Value) -> bool {
        self.has_owner(record["team"].as_str(), record["customer"].as_str())
            || record["key"]
                .as_str()
                .is_some_and(|it| self.keys.contains(it))
    }

    /// Returns the scope as a filter on usage records; `None` if the scope is unrestricted.
    pub(crate) fn usage_filter(&self) -> Option<Vec<(UsageGroup, String)>> {
        let groups = [
            (UsageGroup::Team, &self.teams),
            (UsageGroup::Customer, &self.customers),
            (UsageGroup::Key, &self.keys),
        ];
        let all = groups
            .iter()
            .flat_map(|(group, names)| names.iter().map(|it| (group.clone(), it.clone())));
        (!self.is_all).then(|| all.collect())
    }

    /// Returns true if the entity is visible in this scope. A team sees the prompts that it may use.
    pub(crate) fn sees(&self, live: &LiveConfig, entity: &EntityView) -> bool {
        let may_use = |teams: Option<&[String]>| {
            teams.is_none_or(|all| all.iter().any(|it| self.teams.contains(it)))
        };
        self.is_all
            || match entity.kind {
                EntityKind::VirtualKey => self.has_key_named(&live.policy, &entity.name),
                EntityKind::Team => self.teams.contains(&entity.name),
                EntityKind::Customer => self.customers.contains(&entity.name),
                EntityKind::Prompt => may_use(teams_of(&entity.body).as_deref()),
                EntityKind::PromptDeployment => versions(live, &entity.body["prompt"])
                    .into_iter()
                    .any(may_use),
                _ => false,
            }
    }

    /// Returns an error unless an entity with this body lies entirely within the scope.
    pub(crate) fn check_write(
        &self,
        live: &LiveConfig,
        kind: EntityKind,
        body: &Value,
    ) -> Result<(), ApiError> {
        let owns = |teams: &Option<&[String]>| {
            teams.is_some_and(|all| all.iter().all(|it| self.teams.contains(it)))
        };
        let is_new_personal_key = |name: &str| {
            policy::person_of_key(name).is_some() && live.policy.seen_key(name).is_none()
        };
        let problem = match kind {
            _ if self.is_all => return Ok(()),
            // A chosen value could match another team's key, and the error would reveal that key's name.
            EntityKind::VirtualKey if sets_value(body) => {
                "Tyr generates the values of a team's keys"
            }
            // Revoking a key with a personal name ends that person's sessions, even if they are in another
            // team.
            EntityKind::VirtualKey if body["name"].as_str().is_some_and(is_new_personal_key) => {
                "only `tyr login` creates keys with such a name"
            }
            EntityKind::VirtualKey => match (body["team"].as_str(), body["customer"].as_str()) {
                (team, customer)
                    if team.xor(customer).is_some() && self.has_owner(team, customer) =>
                {
                    return Ok(());
                }
                _ => "the key must belong to one of your teams or customers",
            },
            EntityKind::Prompt
                if owns(&teams_of(body).as_deref())
                    && versions(live, &body["name"]).iter().all(owns) =>
            {
                return Ok(());
            }
            EntityKind::PromptDeployment if matches!(&versions(live, &body["prompt"])[..], all @ [_, ..] if all.iter().all(owns)) =>
            {
                return Ok(());
            }
            _ => "`teams` of every version of the prompt must name only your teams",
        };
        Err(ApiError::forbidden(problem))
    }
}

fn teams_of(prompt: &Value) -> Option<Vec<String>> {
    serde_json::from_value(prompt["teams"].clone()).ok()
}

fn versions<'a>(live: &'a LiveConfig, prompt: &Value) -> Vec<Option<&'a [String]>> {
    live.prompts.teams_of(prompt.as_str().unwrap_or_default())
}

fn sets_value(key: &Value) -> bool {
    let former = key["retiring"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| &it["sha256"]);
    former
        .chain([&key["value"], &key["sha256"]])
        .any(|it| !it.is_null() && it != "***")
}
