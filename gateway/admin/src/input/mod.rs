//! Reads what a call sends: its JSON body, the name in its path and the query of a list.

mod duplicate_fields;

use axum::extract::{FromRequestParts, Path, Query};
use gateway_entities::PointerProblem;
use http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::response::ApiError;

/// Like [`Query`], but an invalid query is an [`ApiError`].
pub(crate) struct ApiQuery<T>(pub(crate) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for ApiQuery<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match Query::<T>::try_from_uri(&parts.uri) {
            Ok(Query(query)) => Ok(Self(query)),
            Err(rejection) => Err(ApiError::invalid(rejection.body_text())),
        }
    }
}

/// The name or id in the path. An invalid one is an [`ApiError`].
pub(crate) struct PathName(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for PathName {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(name)) => Ok(Self(name)),
            Err(rejection) => Err(ApiError::invalid(rejection.body_text())),
        }
    }
}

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
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let twice = duplicate_fields::find(body);
    if !twice.is_empty() {
        return Err(ApiError::invalid_body(twice));
    }
    serde_json::from_slice(body).map_err(|error| problem("", &format!("invalid body: {error}")))
}

/// Like [`parse`], for a call whose body is optional.
pub(crate) fn parse_or_default<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ApiError> {
    if body.is_empty() {
        Ok(T::default())
    } else {
        parse(body)
    }
}

/// Returns the error for a body with one problem, at a JSON pointer.
pub(crate) fn problem(pointer: &str, message: &str) -> ApiError {
    ApiError::invalid_body(vec![PointerProblem::new(pointer, message)])
}

pub(crate) fn unknown() -> ApiError {
    ApiError::not_found("no entity of this kind has this name")
}
