//! Refused writes as error responses.

use super::{EntitySource, EntityWriteError};
use crate::response::ApiError;

impl From<EntityWriteError> for ApiError {
    fn from(refusal: EntityWriteError) -> Self {
        match refusal {
            EntityWriteError::Invalid(problems) => ApiError::invalid_body(problems),
            EntityWriteError::NotFound => crate::input::unknown(),
            EntityWriteError::Exists { source } => {
                let by = match source {
                    EntitySource::File { place } => format!("defined at {place}"),
                    EntitySource::Api => "made by the API; change or delete that one".to_owned(),
                };
                ApiError::conflict("exists", format!("the name is taken by an entity {by}"))
            }
            EntityWriteError::FileOwned { place } => {
                let message = format!("the entity is defined at {place}; change it there");
                ApiError::conflict("file_owned", message)
            }
            EntityWriteError::Stale { found } => {
                let found = found.map_or("deleted".to_owned(), |revision| revision.to_string());
                let message = format!("another change came first; current revision: {found}");
                ApiError::conflict("stale", message)
            }
            EntityWriteError::InUse { by } => {
                let message = format!("it is used by {}; change these first", by.join(", "));
                ApiError::conflict("in_use", message)
            }
            EntityWriteError::Deployed { .. } => ApiError::conflict("in_use", refusal.to_string()),
            EntityWriteError::Restricted(_) => ApiError::forbidden(refusal.to_string()),
            EntityWriteError::NoEncryptionKey => {
                let message = "a secret can be stored only with a key: set encryption.keys";
                ApiError::conflict("no_encryption_key", message)
            }
            EntityWriteError::Store(reason) => {
                tracing::warn!(reason, "the admin API cannot write to the store");
                ApiError::unavailable(format!(
                    "the store did not confirm the change: read the entity before you repeat it: {reason}"
                ))
            }
        }
    }
}
