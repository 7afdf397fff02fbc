//! Rotation and revocation of virtual keys.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use gateway_config::file::DurationText;
use gateway_entities::{Actor, EntityWriteError, Revoked};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::precondition::Precondition;
use super::{EntityBackend, EntityKind, answer, current};
use crate::AdminContext;
use crate::auth::AdminCaller;
use crate::cluster::{AppliedCount, PropagatedChange};
use crate::input::{PathName, parse_or_default, unknown};
use crate::response::ApiError;
use crate::scope::AccessScope;

/// The options of a rotation.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Rotation")]
pub(crate) struct RotateKeyRequest {
    /// How long the old value stays valid, such as `24h`; default: not at all.
    #[serde(default)]
    grace: Option<DurationText>,
}

/// The result of a revocation.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Revocation")]
pub(crate) struct RevokeKeyResponse {
    /// How many of the live nodes refuse the key, such as `2/3`.
    applied_on: AppliedCount,
    /// True if the store confirmed the revocation within two seconds. Otherwise this node keeps the
    /// revocation, and stores it as soon as possible.
    persisted: bool,
    /// Warnings about edge sites that cannot apply the revocation. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Maximum time until the response. The revocation is in force before.
const PATIENCE: Duration = Duration::from_secs(2);

/// Revocations that may wait behind another change after their callers have a
/// response. This node keeps further ones, too.
pub(crate) const REVOKING: usize = 64;

pub(crate) async fn rotate(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    Extension(scope): Extension<AccessScope>,
    PathName(name): PathName,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let condition = Precondition::from_headers(&headers)?;
    let found = current(&shared, &scope, EntityKind::VirtualKey, &name);
    condition.check(found.as_ref())?;
    found.ok_or_else(unknown)?;
    let rotation: RotateKeyRequest = parse_or_default(&body)?;
    let grace = rotation.grace.map_or(Duration::ZERO, |grace| grace.get());
    let actor = caller.actor_in(&scope);
    let at_sites = site_warnings(&shared, &caller, &name);
    let (written, mut warnings) = shared
        .checked_write(serde_json::Value::Null, false, move |entities| {
            entities.rotate(&name, grace, &actor)
        })
        .await??;
    warnings.extend(at_sites);
    Ok(answer(&shared, written, StatusCode::OK, &warnings).await)
}

fn site_warnings(shared: &AdminContext, caller: &AdminCaller, name: &str) -> Vec<String> {
    shared.site_warnings_of(
        caller,
        &shared.state.live.load(),
        (EntityKind::VirtualKey, name),
    )
}

pub(crate) async fn revoke(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    Extension(scope): Extension<AccessScope>,
    PathName(name): PathName,
) -> Result<Response, ApiError> {
    if !scope.has_key_named(&shared.state.live.load().policy, &name) {
        return Err(unknown());
    }
    let warnings = site_warnings(&shared, &caller, &name);
    revoke_as(&shared, name, caller.actor(), warnings).await
}

pub(crate) async fn revoke_as(
    shared: &AdminContext,
    name: String,
    actor: Actor,
    warnings: Vec<String>,
) -> Result<Response, ApiError> {
    let begun = gateway_net::clock::monotonic();
    // First, because everything below may wait, even for a thread.
    let refused = shared.state.entities.refuse(&name, &actor);
    let revoking = shared.revoke(name.clone(), actor.clone());
    let until = tokio::time::Instant::from_std(begun + PATIENCE);
    let revoked = match tokio::time::timeout_at(until, revoking).await {
        Ok(Some(revoked)) => revoked??,
        // No such key exists, unless the change that runs now creates it.
        Ok(None) | Err(_) if refused.is_empty() => return Err(busy()),
        Ok(None) | Err(_) => {
            let hashes = refused.clone();
            shared
                .without_store(move |entities| entities.keep_refused(&hashes, &name, &actor))
                .await?;
            Revoked {
                persisted: false,
                hashes: refused,
            }
        }
    };
    let spread = PropagatedChange::Revoked(revoked.hashes);
    let in_force = shared.wait_applied_since(begun, spread).await;
    let body = RevokeKeyResponse {
        applied_on: in_force,
        persisted: revoked.persisted,
        warnings,
    };
    Ok((in_force.header(), Json(body)).into_response())
}

fn busy() -> ApiError {
    let message = "another change waits for the store, and no key has this name yet; try again";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", message)
}

impl AdminContext {
    /// Revokes a key permanently, after the changes before it. Completes even if
    /// the caller disconnects. Returns `None` if too many revocations wait
    /// already; then nothing is done.
    async fn revoke(
        &self,
        name: String,
        actor: Actor,
    ) -> Option<Result<Result<Revoked, EntityWriteError>, ApiError>> {
        let place = Arc::clone(&self.revocation_permits)
            .try_acquire_owned()
            .ok()?;
        let shared = self.clone();
        let revoking = tokio::spawn(async move {
            let revoke = move |entities: &dyn EntityBackend| entities.revoke(&name, &actor);
            let revoked = shared.change(revoke).await;
            drop(place);
            revoked
        });
        let revoked = revoking.await;
        Some(revoked.unwrap_or_else(|_| Err(ApiError::internal())))
    }
}
