//! `GET /api/form-choices`: the names that forms offer in their lists.
//!
//! A caller who may read a kind of entity everywhere gets all its names. Anybody else gets only
//! what their keys reveal anyway. For the lead of a team, these are the team, the models that it
//! may use, and the access profiles and guardrails that its keys name.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::permissions::{AdminOperation, AdminResource};
use policy::Snapshot;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AdminContext;
use crate::auth::AdminCaller;
use crate::choices::KeyOwners;
use crate::entities::{EntityBackend, EntityKind};
use crate::response::ApiError;
use crate::scope::AccessScope;

/// The names that the caller may see.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FormChoices {
    /// Entity names by the path of their kind, such as `access-profiles`.
    names: BTreeMap<String, BTreeSet<String>>,
    /// The served models, by provider.
    pub(crate) models: BTreeMap<String, BTreeSet<String>>,
}

impl FormChoices {
    pub(crate) fn names(&self, kind: EntityKind) -> Vec<String> {
        self.names
            .get(kind.path())
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    fn add(&mut self, kind: EntityKind, names: impl IntoIterator<Item = String>) {
        self.names
            .entry(kind.path().to_owned())
            .or_default()
            .extend(names);
    }

    fn add_named_by_keys(
        &mut self,
        entities: &dyn EntityBackend,
        policy: &Snapshot,
        scope: &AccessScope,
    ) {
        let mut seen = BTreeSet::new();
        for key in policy.keys_after(None).filter(|key| scope.has_key(key)) {
            // The options include the guardrails of the profile. Only the body has the key's own.
            if let Some(options) = &key.options
                && seen.insert((
                    options.access_profile.clone(),
                    options.content.guardrails.clone(),
                ))
                && let Some(shown) = entities.show(EntityKind::VirtualKey, &key.name)
            {
                let guardrails = Vec::<String>::deserialize(&shown.body["guardrails"]);
                self.add(EntityKind::Guardrail, guardrails.unwrap_or_default());
                self.add(
                    EntityKind::AccessProfile,
                    options.access_profile.as_deref().map(str::to_owned),
                );
            }
        }
    }
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Result<Json<FormChoices>, ApiError> {
    let live = shared.state.live.load_full();
    shared
        .without_store(move |entities| Json(visible_choices(entities, &live.policy, &caller)))
        .await
}

fn visible_choices(
    entities: &dyn EntityBackend,
    policy: &Snapshot,
    caller: &AdminCaller,
) -> FormChoices {
    use EntityKind::{AccessProfile, Customer, Guardrail, Model, Provider, Role, Team};
    let reads_all = |kind: EntityKind| {
        caller
            .rights
            .contains(kind.resource(), AdminOperation::Read)
    };
    let scope = caller
        .scope(policy, AdminResource::VirtualKeys, AdminOperation::Read)
        .unwrap_or_default();
    let owners = KeyOwners::new(policy, &scope);
    let mut choices = FormChoices::default();
    choices.add(Team, owners.teams());
    choices.add(Customer, owners.customers());
    choices.add(Provider, owners.providers());
    choices.add(Role, ["admin", "operator", "viewer"].map(str::to_owned));
    for kind in [Team, Customer, Provider, AccessProfile, Guardrail, Role] {
        let is_complete = scope.is_all && matches!(kind, Team | Customer | Provider);
        if reads_all(kind) && !is_complete {
            choices.add(
                kind,
                entities
                    .list(kind, None, usize::MAX)
                    .into_iter()
                    .map(|entity| entity.name),
            );
        }
    }
    if !reads_all(AccessProfile) || !reads_all(Guardrail) {
        choices.add_named_by_keys(entities, policy, &scope);
    }
    for model in policy
        .models()
        .iter()
        .filter(|model| model.price.is_known())
    {
        let provider = &policy.provider(model.provider).name;
        if reads_all(Model) || owners.may_use(provider, Some(&model.name)) {
            choices
                .models
                .entry(provider.to_string())
                .or_default()
                .insert(model.name.to_string());
        }
    }
    choices
}
