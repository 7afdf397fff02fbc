//! Validates a provider pause when it is written.
//!
//! A stored pause is never validated again, so that it cannot block the removal of its provider.

use gateway_config::file::ProviderPause;
use gateway_config::live::LiveConfig;
use policy::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use crate::EntityWriteError;
use crate::body::invalid;

/// Validates a pause of requests to a provider or model. Refuses one that has already ended or names an
/// unknown provider or model, because its author would rely on a pause that has no effect.
pub(super) fn check(
    live: &LiveConfig,
    body: &Value,
    now: Timestamp,
) -> Result<(), EntityWriteError> {
    let pause = ProviderPause::deserialize(body)
        .ok()
        .and_then(|it| it.resolve());
    let Some(policy::Pause {
        provider, model, ..
    }) = pause.filter(|it| it.until > now)
    else {
        return Err(invalid("/until", "must be a time in the future"));
    };
    let message = match model {
        _ if live.policy.provider_named(&provider).is_none() => {
            format!("there is no provider '{provider}'")
        }
        Some(model) if live.policy.model_of(&provider, &model).is_none() => {
            format!("provider '{provider}' has no model '{model}'")
        }
        _ => return Ok(()),
    };
    Err(invalid("/name", &message))
}
