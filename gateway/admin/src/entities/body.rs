//! Bodies of writes, and names in paths.

use gateway_config::entity_kinds::READ_ONLY_FIELDS;
use serde_json::Value;

use super::EntityKind;
use crate::input::{parse, problem};
use crate::response::ApiError;

/// Parses the entity in a body, without the fields that only reads have.
pub(super) fn entity(body: &[u8]) -> Result<Value, ApiError> {
    let mut entity: Value = parse(body)?;
    let Some(fields) = entity.as_object_mut() else {
        return Err(problem("", "expected a JSON object"));
    };
    for field in READ_ONLY_FIELDS {
        fields.remove(field);
    }
    Ok(entity)
}

/// Adds the name in the path to a body without one. A different name is an error.
pub(super) fn name(kind: EntityKind, body: &mut Value, name: &str) -> Result<(), ApiError> {
    // If two of its fields name it, the configuration checks them.
    let Some(field) = kind.name_field() else {
        for (field, value) in kind.parts_of(name).into_iter().flatten() {
            if body.get(field).is_none() {
                body[field] = value;
            }
        }
        return Ok(());
    };
    match body.get(field) {
        None => {
            body[field] = Value::from(name);
            Ok(())
        }
        Some(written) if written == name => Ok(()),
        Some(_) => {
            let message = format!("must be '{name}' as in the path: an entity cannot be renamed");
            Err(problem(&format!("/{field}"), &message))
        }
    }
}
