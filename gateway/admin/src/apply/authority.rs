//! Gives each entity of an apply the permission checks of a single write.

use gateway_config::live::LiveConfig;
use gateway_config::permissions::AdminOperation::{Create, Delete, Read, Run, Update};
use gateway_config::permissions::{AdminResource, Permissions};
use gateway_entities::Actor;
use gateway_entities::apply::ApplyAuthority;
use serde_json::Value;

use crate::AdminContext;
use crate::auth::AdminCaller;
use crate::entities::{EntityKind, EntityView, check_privilege_escalation};
use crate::response::ApiError;

pub(crate) struct CallerAuthority {
    shared: AdminContext,
    caller: AdminCaller,
    /// The caller may plan changes that it cannot make, as the pipeline of a pull request does.
    is_reviewer: bool,
}

impl CallerAuthority {
    pub(super) fn for_write(shared: &AdminContext, caller: &AdminCaller) -> Self {
        Self {
            shared: shared.clone(),
            caller: caller.clone(),
            is_reviewer: false,
        }
    }

    pub(crate) fn for_plan(shared: &AdminContext, caller: &AdminCaller) -> Self {
        Self {
            is_reviewer: caller.rights.contains(AdminResource::Config, Run),
            ..Self::for_write(shared, caller)
        }
    }

    fn check(
        &self,
        live: &LiveConfig,
        kind: EntityKind,
        found: Option<&EntityView>,
        body: Option<&mut Value>,
    ) -> Result<Actor, ApiError> {
        let operation = match (found, &body) {
            (None, _) => Create,
            (_, None) => Delete,
            _ => Update,
        };
        let scope = self
            .caller
            .scope(&live.policy, kind.resource(), operation)?;
        if let Some(found) = found {
            if !scope.sees(live, found) {
                return Err(ApiError::forbidden("the name is taken outside your teams"));
            }
            // Unlike the response to a single write, a plan shows the earlier state.
            if !self.may_read(live, found) {
                self.caller.needs(kind.resource(), Read)?;
            }
        }
        // A deployment is valid only if the apply also creates its prompt, which has a check of its own.
        let deploys_new_prompt = |body: &Value| {
            kind == EntityKind::PromptDeployment
                && found.is_none()
                && body["prompt"]
                    .as_str()
                    .is_some_and(|prompt| live.prompts.teams_of(prompt).is_empty())
        };
        if let Some(checked) = body.as_deref().or(found.map(|found| &found.body))
            && !deploys_new_prompt(checked)
        {
            scope.check_write(live, kind, checked)?;
        }
        check_privilege_escalation(&self.shared, kind, &self.caller, found, body)?;
        Ok(self.caller.actor_in(&scope))
    }
}

impl ApplyAuthority for CallerAuthority {
    fn actor(&self) -> Actor {
        self.caller.actor()
    }

    fn may_read(&self, live: &LiveConfig, entity: &EntityView) -> bool {
        self.caller
            .scope(&live.policy, entity.kind.resource(), Read)
            .is_ok_and(|scope| scope.sees(live, entity))
    }

    fn may_replace_files(&self) -> bool {
        self.caller.rights == Permissions::ALL
    }

    fn authorise(
        &self,
        live: &LiveConfig,
        kind: EntityKind,
        found: Option<&EntityView>,
        body: Option<&mut Value>,
    ) -> Result<Actor, String> {
        match self.check(live, kind, found, body) {
            Err(_) if self.is_reviewer && self.caller.rights.contains(kind.resource(), Read) => {
                Ok(self.actor())
            }
            result => result.map_err(ApiError::into_message),
        }
    }
}
