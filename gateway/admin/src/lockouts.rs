//! Locks people out: ends their sessions, admin tokens and virtual keys with one call.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use gateway_config::file::AdminTokenEntry;
use gateway_config::live::LiveConfig;
use gateway_config::permissions::{AdminOperation, AdminResource, Permissions};
use gateway_config::sso::Issuer;
use gateway_entities::{EntityWriteError, Holdings, Lockout};
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::cluster::AppliedCount;
use crate::input::{ApiQuery, PathName, parse, problem};
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::site_confirmation::AwaitedSites;
use crate::{AdminContext, run_blocking};

/// Whom to lock out.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LockoutRequest {
    /// A person as the audit log names them, such as `corp/ann@example.com`, or `ISSUER/SUB`, or the
    /// `owner` of admin tokens.
    owner: String,
    /// If true, lists the credentials and changes nothing.
    #[serde(default)]
    dry_run: bool,
}

/// The credentials that a lock-out has ended.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct LockoutResponse {
    #[serde(flatten)]
    holdings: Holdings,
    /// How many of the live nodes apply the lock-out, such as `2/3`; null after a dry run.
    applied_on: Option<AppliedCount>,
    /// The edge sites that have not confirmed the revocation of a key. They may serve the key until they
    /// reconnect.
    unconfirmed_sites: Vec<String>,
}

/// A page of lock-outs.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct LockoutPage {
    data: Vec<Lockout>,
    /// The `after` of the next page.
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LockoutQuery {
    limit: Option<usize>,
    #[serde(default)]
    after: String,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    ApiQuery(query): ApiQuery<LockoutQuery>,
) -> Result<Json<LockoutPage>, ApiError> {
    let limit = page_size(query.limit)?;
    let live = shared.state.live.load();
    let all = live.lockouts(&query.after);
    let (data, next) = take_page(all, limit, |last| last.owner.clone());
    Ok(Json(LockoutPage { data, next }))
}

pub(crate) async fn create(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Response, ApiError> {
    caller.needs(AdminResource::VirtualKeys, AdminOperation::Update)?;
    let LockoutRequest { owner, dry_run } = parse(&body)?;
    let owner = Arc::<str>::from(owner.trim());
    let holdings = {
        let (live, caller, owner) = (shared.state.live.load_full(), caller.clone(), owner.clone());
        run_blocking(move || check(&live, &caller, &owner)).await??
    };
    if dry_run {
        return Ok(Json(LockoutResponse {
            holdings,
            applied_on: None,
            unconfirmed_sites: Vec::new(),
        })
        .into_response());
    }
    // A separate task completes the lock-out even if the caller disconnects.
    let locking = tokio::spawn(lock_out(shared, caller, owner, holdings));
    locking.await.map_err(|_| ApiError::internal())?
}

async fn lock_out(
    shared: AdminContext,
    caller: AdminCaller,
    owner: Arc<str>,
    holdings: Holdings,
) -> Result<Response, ApiError> {
    let sites = AwaitedSites::of(&shared, &holdings.virtual_keys);
    // Revoke the credentials first, because every later step may wait for the store.
    let (account, actor) = (owner.clone(), caller.actor());
    shared
        .without_store(move |entities| entities.revoke_holdings(&account, &actor))
        .await?;

    let (account, actor) = (owner.clone(), caller.actor());
    let locked = shared.change(move |entities| entities.lock_out(&account, &actor));
    let revision = locked.await?.map_err(incomplete)?;
    let in_force = shared.wait_applied(revision).await;

    let finished = shared.change(move |entities| entities.finish_lockout(&owner, &caller.actor()));
    let body = LockoutResponse {
        holdings: finished.await?.map_err(incomplete)?,
        applied_on: Some(in_force),
        unconfirmed_sites: sites.unconfirmed(&shared).await,
    };
    Ok((in_force.header(), Json(body)).into_response())
}

pub(crate) async fn delete(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    PathName(owner): PathName,
) -> Result<Response, ApiError> {
    check_permissions(
        &shared.state.live.load(),
        &caller,
        &owner,
        &Holdings::default(),
    )?;
    let lifted = shared.change(move |entities| entities.lift_lockout(&owner, &caller.actor()));
    let in_force = shared.wait_applied(lifted.await??).await;
    Ok((StatusCode::NO_CONTENT, in_force.header()).into_response())
}

/// Checks that the caller may lock the account out, and returns the account's credentials.
fn check(live: &LiveConfig, caller: &AdminCaller, owner: &str) -> Result<Holdings, ApiError> {
    AdminTokenEntry::check_owner(owner).map_err(|error| problem("/owner", &error.to_string()))?;
    let holdings = live.holdings(owner);
    // A mistyped name must not look like a success.
    let is_known = issuer_of(live, owner).is_some() || live.is_locked_out(&[owner]);
    if !is_known && holdings == Holdings::default() {
        return Err(ApiError::not_found(
            "no admin token or virtual key has this owner; name a person with their issuer, \
             such as corp/ann@example.com",
        ));
    }
    let is_caller = caller
        .accounts
        .iter()
        .any(|it| it.eq_ignore_ascii_case(owner));
    if is_caller || holdings.admin_tokens.iter().any(|it| **it == *caller.name) {
        let message = "this would end the caller's own access; use another account or token";
        return Err(ApiError::conflict("in_use", message));
    }
    check_permissions(live, caller, owner, &holdings)?;
    Ok(holdings)
}

/// Returns 403 if the owner may have permissions that the caller lacks. Only the issuer knows a person's
/// groups, so every role of that issuer counts.
fn check_permissions(
    live: &LiveConfig,
    caller: &AdminCaller,
    owner: &str,
    holdings: &Holdings,
) -> Result<(), ApiError> {
    let roles = issuer_of(live, owner)
        .into_iter()
        .flat_map(|it| it.roles.values().copied());
    let tokens = holdings
        .admin_tokens
        .iter()
        .filter_map(|it| live.admin.token(it));
    let all = roles.chain(tokens.map(|token| token.rights));
    let beyond = all
        .fold(Permissions::NONE, Permissions::union)
        .difference(caller.rights);
    if beyond == Permissions::NONE {
        return Ok(());
    }
    let beyond = beyond.to_short_strings().join(", ");
    let message = format!("this owner may have permissions that the caller lacks: {beyond}");
    Err(ApiError::forbidden(message))
}

fn issuer_of<'a>(live: &'a LiveConfig, owner: &str) -> Option<&'a Arc<Issuer>> {
    let (name, _) = owner
        .split_once('/')
        .filter(|(_, person)| !person.is_empty())?;
    live.admin
        .issuers
        .iter()
        .find(|it| it.name.eq_ignore_ascii_case(name))
}

fn incomplete(error: EntityWriteError) -> ApiError {
    ApiError::unavailable(format!(
        "the admin tokens and virtual keys are revoked, but the lock-out is incomplete; \
         repeat this call: {error}"
    ))
}
