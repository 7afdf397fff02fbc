//! Rotation of the tokens of edge sites.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use cluster_store::site_overview::TokenState;
use gateway_config::file::DurationText;
use gateway_entities::SiteRotation;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;

use super::precondition::Precondition;
use super::{EntityKind, access, answer};
use crate::AdminContext;
use crate::auth::AdminCaller;
use crate::input::{PathName, parse_or_default};
use crate::response::ApiError;

/// The options of a rotation.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SiteRotation")]
pub(crate) struct RotateSiteRequest {
    /// How long the old token stays valid; default: the site's `offline_for`, and at least `7d`.
    #[serde(default)]
    grace: Option<DurationText>,
}

pub(crate) async fn rotate_site(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    name: Result<PathName, ApiError>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: RotateSiteRequest = parse_or_default(&body)?;
    let grace = request.grace.map(|grace| grace.get());
    run_step(
        &shared,
        &caller,
        name?.0,
        &headers,
        SiteRotation::Begin { grace },
    )
    .await
}

pub(crate) async fn finish_site_rotation(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    PathName(name): PathName,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    run_step(&shared, &caller, name, &headers, SiteRotation::Finish).await
}

async fn run_step(
    shared: &AdminContext,
    caller: &AdminCaller,
    name: String,
    headers: &HeaderMap,
    step: SiteRotation,
) -> Result<Response, ApiError> {
    access::check_site_change(caller)?;
    Precondition::from_headers(headers)?
        .check(shared.state.entities.show(EntityKind::Site, &name).as_ref())?;
    let mut warnings = warnings(shared, &name, step);
    let actor = caller.actor();
    let (written, check_warnings) = shared
        .checked_write(serde_json::Value::Null, false, move |entities| {
            entities.rotate_site(&name, step, &actor)
        })
        .await??;
    warnings.extend(check_warnings);
    Ok(answer(shared, written, StatusCode::OK, &warnings).await)
}

/// Warns of each installation whose token becomes invalid when the rotation is finished.
fn warnings(shared: &AdminContext, name: &str, step: SiteRotation) -> Vec<String> {
    let site = shared
        .site_overviews()
        .into_iter()
        .find(|site| site.terms.name == name);
    let installations = site.iter().flat_map(|site| &site.installations);
    let warnings = installations.filter_map(|installation| {
        let is_former = matches!((step, installation.token), (SiteRotation::Finish, TokenState::ValidUntil(_)));
        is_former.then(|| format!(
            "installation {} last used a former token: unless it has the new one, it stops serving at its next contact",
            installation.id_text()
        ))
    });
    warnings.collect()
}
