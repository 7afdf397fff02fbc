//! Names the JSON Schema of a body, for the description of the API.

use schemars::{JsonSchema, Schema, SchemaGenerator};

/// Makes the schema of a body.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The schema of a type.
pub(crate) fn schema_of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}
