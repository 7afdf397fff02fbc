//! Checks of privileges for admin tokens and roles: a caller cannot give, take or
//! change more permissions than it has.
//!
//! Enforced twice: a write beyond the caller's permissions is refused, and a token
//! stores at most the permissions of its creator as a ceiling. The ceiling limits the permissions
//! of its role at each use, so a role that grows later cannot raise the token
//! above its creator.

use gateway_config::file::TimestampText;
use gateway_config::permissions::{Permissions, RightError};
use policy::Timestamp;
use serde_json::{Value, json};

use super::{EntityBackend, EntityKind, EntityView};
use crate::AdminContext;
use crate::auth::AdminCaller;
use crate::input::problem;
use crate::response::ApiError;

/// The field of a token that holds its maximum permissions.
const CEILING: &str = "ceiling";

/// Checks a write of `body` over `found`, and stores the ceiling in a token.
/// `found` is `None` for a new entity, `body` for a deletion.
pub(crate) fn check_privilege_escalation(
    shared: &AdminContext,
    kind: EntityKind,
    caller: &AdminCaller,
    found: Option<&EntityView>,
    body: Option<&mut Value>,
) -> Result<(), ApiError> {
    if kind == EntityKind::Site && body.is_some() {
        check_site_change(caller)?;
    }
    if !matches!(kind, EntityKind::AdminToken | EntityKind::Role) {
        return Ok(());
    }
    let entities = shared.state.entities.as_ref();
    let mut rights = Vec::with_capacity(2);
    // The existing token counts with its ceiling. The new one counts with all
    // permissions of its role: the ceiling does not allow the caller to assign any
    // role.
    if let Some(found) = found {
        rights.push(match kind {
            EntityKind::Role => of_role(&found.body)?,
            _ => of_token(entities, &found.body)?.intersection(ceiling(&found.body)?),
        });
    }
    if let Some(body) = body {
        rights.push(match kind {
            EntityKind::Role => of_role(body)?,
            _ => of_token(entities, body)?,
        });
        if kind == EntityKind::AdminToken {
            limit_ceiling(caller, found, body)?;
            limit_expiry(caller, found, body)?;
        }
    }
    let beyond = rights
        .into_iter()
        .fold(Permissions::NONE, Permissions::union)
        .difference(caller.rights);
    if beyond == Permissions::NONE {
        return Ok(());
    }
    let beyond = beyond.to_short_strings().join(", ");
    let message =
        format!("this token or role has permissions that the caller's token lacks: {beyond}");
    Err(ApiError::forbidden(message))
}

pub(super) fn check_site_change(caller: &AdminCaller) -> Result<(), ApiError> {
    if caller.rights == Permissions::ALL {
        return Ok(());
    }
    Err(ApiError::forbidden(
        "a site receives the credentials of its providers, so only an admin can create or change one",
    ))
}

/// Intersects the requested ceiling with the caller's permissions. A write without one keeps the
/// stored ceiling, so that a forgotten field does not lift it.
fn limit_ceiling(
    caller: &AdminCaller,
    found: Option<&EntityView>,
    body: &mut Value,
) -> Result<(), ApiError> {
    let requested = match found {
        Some(found) if body.get(CEILING).is_none() => ceiling(&found.body)?,
        _ => ceiling(body)?,
    };
    body[CEILING] = json!(requested.intersection(caller.rights).to_short_strings());
    Ok(())
}

/// A token that expires cannot prolong its access, by itself or by another token.
fn limit_expiry(
    caller: &AdminCaller,
    found: Option<&EntityView>,
    body: &mut Value,
) -> Result<(), ApiError> {
    let Some(latest) = caller.expires_at else {
        return Ok(());
    };
    let text = TimestampText::from_timestamp(latest).0;
    if found.is_none() && body["expires_at"].is_null() {
        body["expires_at"] = json!(text);
    }
    match body["expires_at"]
        .as_str()
        .and_then(Timestamp::from_rfc3339)
    {
        Some(wanted) if wanted <= latest => Ok(()),
        _ => Err(ApiError::forbidden(format!(
            "`expires_at` must be {text} or earlier, when the caller's token expires"
        ))),
    }
}

/// The permissions that a role's body names.
fn of_role(body: &Value) -> Result<Permissions, ApiError> {
    let permissions = body.get("permissions").and_then(Value::as_array);
    let mut rights = Permissions::NONE;
    for (index, permission) in permissions.into_iter().flatten().enumerate() {
        let wrong =
            |error: RightError| problem(&format!("/permissions/{index}"), &error.to_string());
        let resource = permission["resource"].as_str().unwrap_or_default();
        let operations = permission["operations"].as_array();
        for operation in operations.into_iter().flatten() {
            let text = format!("{resource}:{}", operation.as_str().unwrap_or_default());
            rights = rights.union(Permissions::parse(&text).map_err(wrong)?);
        }
    }
    Ok(rights)
}

/// The permissions of a token's role. A role that does not exist has none; the write
/// itself is refused later.
fn of_token(entities: &dyn EntityBackend, body: &Value) -> Result<Permissions, ApiError> {
    let role = body["role"].as_str().unwrap_or_default();
    if let Some(rights) = Permissions::built_in(role) {
        return Ok(rights);
    }
    match entities.show(EntityKind::Role, role) {
        Some(shown) => of_role(&shown.body),
        None => Ok(Permissions::NONE),
    }
}

/// The ceiling of a token; all permissions if it has none.
fn ceiling(body: &Value) -> Result<Permissions, ApiError> {
    let Some(texts) = body.get(CEILING) else {
        return Ok(Permissions::ALL);
    };
    let texts = texts
        .as_array()
        .ok_or_else(|| problem("/ceiling", "expected a list of permissions"))?;
    let texts = texts.iter().map(|text| text.as_str().unwrap_or_default());
    Permissions::parse_all(texts).map_err(|error| problem("/ceiling", &error.to_string()))
}
