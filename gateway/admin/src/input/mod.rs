//! Reads what a call sends: its JSON body, the name in its path and the query of a list.

mod duplicate_fields;

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use gateway_entities::PointerProblem;
use serde::Deserialize;

use crate::response::ApiError;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EntityListQuery {
    pub(crate) limit: Option<usize>,
    pub(crate) after: Option<String>,
    pub(crate) search: Option<String>,
    pub(crate) team: Option<String>,
}

impl EntityListQuery {
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.search
            .as_ref()
            .is_none_or(|text| name.to_lowercase().contains(&text.to_lowercase()))
    }

    pub(crate) fn has_key(&self, key: &policy::VirtualKey) -> bool {
        self.has_team(key.team.as_deref()) && self.has_name(&key.name)
    }

    pub(crate) fn has_team(&self, team: Option<&str>) -> bool {
        self.team.is_none() || self.team.as_deref() == team
    }
}

/// Parses a JSON body. A field that occurs twice is an error, too.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let twice = duplicate_fields::find(body);
    if !twice.is_empty() {
        return Err(ApiError::invalid_body(twice));
    }
    serde_json::from_slice(body).map_err(|error| problem("", &format!("invalid body: {error}")))
}

/// Returns the error for a body with one problem, at a JSON pointer.
pub(crate) fn problem(pointer: &str, message: &str) -> ApiError {
    ApiError::invalid_body(vec![PointerProblem {
        pointer: pointer.to_owned(),
        message: message.to_owned(),
    }])
}

/// Returns the name in the path.
pub(crate) fn named(name: Result<Path<String>, PathRejection>) -> Result<String, ApiError> {
    name.map(|Path(name)| name)
        .map_err(|rejection| ApiError::invalid(rejection.body_text()))
}

pub(crate) fn unknown() -> ApiError {
    ApiError::not_found("no entity of this kind has this name")
}
