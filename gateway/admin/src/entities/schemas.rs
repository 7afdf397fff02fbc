//! The schemas of each kind, made from the types of the configuration file.

use gateway_config::{entity_kinds, file};
use gateway_proxy::limit_status::LimitStanding;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use super::EntityKind;
use crate::body_schema::{SchemaFn, schema_of};

/// The JSON Schemas of the request and response bodies for one kind of entity.
#[derive(Clone, Copy)]
pub(crate) struct EntitySchemas {
    /// The body of POST and PUT.
    pub(crate) written: SchemaFn,
    /// The response to GET of one entity.
    pub(crate) shown: SchemaFn,
    /// The response to POST and PUT.
    pub(crate) created: SchemaFn,
    /// The response to GET of a list.
    pub(crate) page: SchemaFn,
}

macro_rules! schemas {
    ($($(#[$says:meta])* $kind:ident: $type:ty, $resource:ident $path:literal $least_role:ident {
        $($entity:tt)*
    })*) => {
        pub(crate) fn shapes(kind: EntityKind) -> EntitySchemas {
            match kind {
                $(EntityKind::$kind => of_type::<$type>(),)*
            }
        }
    };
}

entity_kinds!(schemas);

fn of_type<T: JsonSchema>() -> EntitySchemas {
    EntitySchemas {
        written: schema_of::<T>,
        shown: |generator| read::<T>(generator, "Shown"),
        created: |generator| read::<T>(generator, "Created"),
        page: |generator| {
            let shown = read::<T>(generator, "Shown");
            let mut page = json_schema!({
                "type": "object",
                "properties": {
                    "data": {"type": "array", "items": shown},
                    "next": {
                        "type": ["string", "null"],
                        "description": "The `after` of the next page; null on the last one.",
                    },
                },
                "required": ["data", "next"],
                "additionalProperties": false,
            });
            if T::schema_name() == file::VirtualKey::schema_name()
                && let Some(properties) = page.get_mut("properties")
            {
                properties["usage"] = json!({
                    "type": "object",
                    "description": "With `usage=true`, by the name of the key. Absent while the store is unavailable.",
                    "additionalProperties": generator.subschema_for::<super::key_list::KeyUsage>(),
                });
            }
            page
        },
    }
}

/// Defines the schema of a response: the writable fields of `T`, plus the read-only fields.
fn read<T: JsonSchema>(generator: &mut SchemaGenerator, suffix: &str) -> Schema {
    let name = format!("{}{suffix}", T::schema_name());
    let reference = Schema::new_ref(format!("#/components/schemas/{name}"));
    if generator.definitions().contains_key(&name) {
        return reference;
    }
    let standing = generator.subschema_for::<LimitStanding>();
    let mut schema = T::json_schema(generator).to_value();
    let added = [
        (
            "source",
            json!({"type": "string", "enum": ["file", "api"], "readOnly": true}),
        ),
        (
            "defined_at",
            json!({
                "type": "string",
                "description": "File and line, if the source is a file.",
                "readOnly": true,
            }),
        ),
        (
            "revision",
            json!({"type": "integer", "minimum": 0, "readOnly": true}),
        ),
        (
            "standing",
            json!({"type": "array", "items": standing, "readOnly": true}),
        ),
    ];
    for (field, added) in added {
        schema["properties"][field] = added;
        if field != "defined_at"
            && let Some(required) = schema["required"].as_array_mut()
        {
            required.push(Value::from(field));
        }
    }
    let properties = &mut schema["properties"];
    let read_only = |kind, text| json!({"type": kind, "description": text, "readOnly": true});
    if T::schema_name() == file::ModelEntry::schema_name() {
        let text = "True if the model is not served, because the price list lacks it.";
        properties["unpriced"] = read_only("boolean", text);
    }
    if T::schema_name() == file::Provider::schema_name() {
        let text = "True while `state` is only assumed, because no request of this node has succeeded yet.";
        properties["unreached"] = read_only("boolean", text);
    }
    let text = "The source of `tyr apply` that owns the entity, if any.";
    properties["applied_from"] = read_only("string", text);
    let text = "For keys, tokens and providers: such as `active`, `revoked` or `failed`. `unused` for a guardrail that checks nothing.";
    properties["state"] = read_only("string", text);
    if suffix == "Created" {
        let text = "How many of the live nodes have applied the write, such as `2/3`.";
        properties["applied_on"] = read_only("string", text);
        let text = "Warnings of `tyr check`, and about new budgets that lack earlier spend. Absent if there are none.";
        properties["warnings"] = json!({"type": "array", "items": {"type": "string"}, "description": text, "readOnly": true});
        let text = "The secret, if Tyr generated it. Only this response has it.";
        properties["value"] = json!({"type": "string", "description": text});
    }
    generator.definitions_mut().insert(name, schema);
    reference
}
