//! Entity tags, and the preconditions of writes.
//!
//! The tag of an entity of the store is its revision. An entity of the file has
//! no revision that outlives the process; its tag is a hash of its content.

use http::{HeaderMap, HeaderValue, StatusCode, header};

use super::{EntitySource, EntityView, EntityWriteError};
use crate::response::{ApiError, entity_tag};

/// The precondition of a write, from `If-Match` and `If-None-Match`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Precondition {
    /// The entity must have one of these tags.
    any_of: Option<Vec<String>>,
    /// The entity must not exist.
    absent: bool,
}

/// The tag of an entity, quotes included.
pub(super) fn tag(shown: &EntityView) -> HeaderValue {
    match shown.source {
        EntitySource::Api => HeaderValue::from_str(&format!("\"{}\"", shown.revision))
            .expect("digits between quotes are a header value"),
        EntitySource::File { .. } => entity_tag(&shown.body),
    }
}

impl Precondition {
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Self, ApiError> {
        let any_of = if headers.contains_key(header::IF_MATCH) {
            Some(tags(headers)?)
        } else {
            None
        };
        let absent = match headers.get(header::IF_NONE_MATCH) {
            None => false,
            Some(value) if value.as_bytes().trim_ascii() == b"*" => true,
            Some(_) => {
                let message = "If-None-Match of a write must be *";
                return Err(ApiError::invalid(message));
            }
        };
        Ok(Precondition { any_of, absent })
    }

    /// Returns an error if the precondition needs an existing entity.
    pub(super) fn for_new(&self) -> Result<(), ApiError> {
        match self.any_of {
            Some(_) => Err(failed("If-Match needs an existing entity; use PUT")),
            None => Ok(()),
        }
    }

    /// Checks the precondition against the current entity.
    pub(super) fn check(&self, found: Option<&EntityView>) -> Result<(), ApiError> {
        match (found, &self.any_of) {
            (Some(_), _) if self.absent => {
                Err(failed("If-None-Match is *, but the entity exists already"))
            }
            (None, Some(_)) => Err(failed("If-Match is set, but the entity does not exist")),
            (Some(found), Some(tags)) => {
                let tag = tag(found);
                let is_one = |one: &String| one == "*" || one.as_bytes() == tag.as_bytes();
                if tags.iter().any(is_one) {
                    Ok(())
                } else {
                    Err(stale(Some(found.revision)))
                }
            }
            _ => Ok(()),
        }
    }

    /// The revision that the write must still find; `None` if it may find any.
    pub(super) fn revision(&self, found: Option<&EntityView>) -> Option<u64> {
        let tags = self.any_of.as_ref()?;
        let any = tags.iter().any(|tag| tag == "*");
        found.filter(|_| !any).map(|found| found.revision)
    }

    /// Reports a refused write as the precondition that failed.
    pub(super) fn explain(&self, refusal: EntityWriteError) -> ApiError {
        match refusal {
            EntityWriteError::Exists { .. } if self.absent => {
                failed("If-None-Match is *, but the entity exists already")
            }
            EntityWriteError::Stale { found } => stale(found),
            other => other.into(),
        }
    }
}

fn tags(headers: &HeaderMap) -> Result<Vec<String>, ApiError> {
    let mut tags = Vec::new();
    for value in headers.get_all(header::IF_MATCH) {
        let text = value
            .to_str()
            .map_err(|_| ApiError::invalid("If-Match is not an entity tag"))?;
        tags.extend(text.split(',').map(|tag| tag.trim().to_owned()));
    }
    Ok(tags)
}

fn stale(found: Option<u64>) -> ApiError {
    failed(match found {
        Some(revision) => {
            format!("the entity has changed: its revision is now {revision}; read it again")
        }
        None => "the entity no longer exists".to_owned(),
    })
}

fn failed(message: impl Into<String>) -> ApiError {
    let status = StatusCode::PRECONDITION_FAILED;
    ApiError::new(status, "precondition_failed", message)
}
