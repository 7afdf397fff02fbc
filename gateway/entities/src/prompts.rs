//! Versions of prompts: those that are deployed do not change.

use serde_json::Value;

use super::{EntityKind, EntityWriteError};
use gateway_config::file::{Prompt, PromptDeployment};
use gateway_config::live::LiveConfig;

/// Refuses a change of a version that a deployment uses. Conversations and reports would mix two
/// texts under one name.
pub(super) fn check_change(
    live: &LiveConfig,
    stored: &Value,
    body: &Value,
) -> Result<(), EntityWriteError> {
    let read = |body: &Value| serde_json::from_value::<Prompt>(body.clone()).ok();
    let (Some(stored), Some(changed)) = (read(stored), read(body)) else {
        return Ok(());
    };
    let deployments = live.entries.all_stored(EntityKind::PromptDeployment);
    let by = deployments.filter(|(_, deployment)| {
        let deployment = serde_json::from_str::<PromptDeployment>(&deployment.body);
        deployment.is_ok_and(|it| {
            it.prompt == stored.name && it.versions.iter().any(|it| it.version == stored.version)
        })
    });
    let path = EntityKind::PromptDeployment.path();
    let by: Vec<String> = by.map(|(name, _)| format!("{path}/{name}")).collect();
    // Who may use a version is no part of its text.
    let changed = Prompt {
        teams: stored.teams.clone(),
        ..changed
    };
    if by.is_empty() || changed == stored {
        return Ok(());
    }
    let next = live.prompts.last_version(&stored.name) + 1;
    let next = format!("{}@{next}", stored.name);
    Err(EntityWriteError::Deployed { by, next })
}
