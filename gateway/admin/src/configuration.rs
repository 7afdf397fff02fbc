//! `GET /api/config` and `POST /api/reload`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use gateway_config::RedactedFile;
use gateway_telemetry::readiness::Degraded;
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::auth::AdminCaller;
use crate::budget_count::ChangedPart;
use crate::response::{ApiError, ApiErrorDetail, entity_tag, is_unchanged};
use crate::{AdminContext, opening_balance, run_blocking};

/// An error or a warning about one field of the configuration. A warning about earlier spend has
/// only a `message`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ReloadProblem {
    /// The file, as given on the command line.
    pub file: String,
    /// The line number, from 1.
    pub line: u32,
    /// The field, like `virtual_keys[0].team`.
    pub path: String,
    /// What is wrong and how to fix it; contains no secret.
    pub message: String,
}

/// The configuration in use.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ConfigurationShown")]
pub(crate) struct ConfigurationResponse<'a> {
    /// The revision of the configuration in this process.
    revision: u64,
    /// The configuration as written, secrets masked.
    #[schemars(with = "Value")]
    config: &'a RedactedFile,
}

/// A successful reload.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ReloadDone")]
pub struct ReloadResponse {
    /// The revision that is in use now.
    pub revision: u64,
    /// Changes that need a restart, and settings that are probably not intended.
    pub warnings: Vec<ReloadProblem>,
}

/// A refused reload; the previous configuration stays in use.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ReloadRefused")]
pub(crate) struct ReloadErrorResponse {
    error: ApiErrorDetail,
    /// All problems of the configuration.
    errors: Vec<ReloadProblem>,
}

/// Returns the configuration in use, with its secrets masked.
pub(crate) async fn show(State(shared): State<AdminContext>, headers: HeaderMap) -> Response {
    let live = shared.state.live.load();
    let tag = entity_tag(&*live.redacted);
    if is_unchanged(&headers, &tag) {
        return (StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response();
    }
    let body = ConfigurationResponse {
        revision: live.policy.revision(),
        config: &live.redacted,
    };
    ([(header::ETAG, tag)], Json(body)).into_response()
}

/// Reloads the configuration; an invalid one changes nothing. The reload
/// completes even if the caller disconnects.
pub(crate) async fn reload(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Result<Response, ApiError> {
    let turn = Arc::clone(&shared.reload_lock).lock_owned().await;
    let reload = Arc::clone(&shared.state.reload);
    let before = shared.state.live.load_full();
    let outcome = run_blocking(move || {
        let outcome = reload();
        drop(turn);
        outcome
    })
    .await?;
    let readiness = &shared.state.readiness;
    readiness.set_degraded(Degraded::Configuration, outcome.is_err());
    match outcome {
        Ok(mut reloaded) => {
            shared.note("reload", &caller).await;
            if let Some(message) =
                opening_balance::count_new_budgets(&shared, before, ChangedPart::All).await
            {
                reloaded.warnings.push(ReloadProblem {
                    message,
                    ..ReloadProblem::default()
                });
            }
            Ok(Json(reloaded).into_response())
        }
        Err(errors) => {
            let message = "the configuration is invalid; the previous one stays in use";
            let error = ApiErrorDetail::new("invalid_configuration", message);
            let body = ReloadErrorResponse { error, errors };
            Ok((StatusCode::BAD_REQUEST, Json(body)).into_response())
        }
    }
}
