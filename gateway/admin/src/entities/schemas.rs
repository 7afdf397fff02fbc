//! The schemas of each kind, made from the types of the configuration file.

use gateway_config::{entity_kinds, file};
use gateway_proxy::limit_status::LimitStanding;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use super::EntityKind;
use crate::body_schema::{SchemaFn, schema_of};

/// The bodies of the calls for a kind.
#[derive(Clone, Copy)]
pub(crate) struct EntitySchemas {
    /// In a write.
    pub(crate) written: SchemaFn,
    /// In a read.
    pub(crate) shown: SchemaFn,
    /// In the response to a write.
    pub(crate) created: SchemaFn,
    /// In a list.
    pub(crate) page: SchemaFn,
}

macro_rules! schemas {
    ($($(#[$says:meta])* $kind:ident: $type:ty, $resource:ident $path:literal $least_role:ident {
        $($entity:tt)*
    })*) => {
        /// The schemas of `kind`.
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

/// The schema of a write, with the fields that reads add.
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
    if T::schema_name() == file::ModelEntry::schema_name() {
        let says = "True if the price list lacks the model, so that it is not served.";
        schema["properties"]["unpriced"] =
            json!({"type": "boolean", "description": says, "readOnly": true});
    }
    if T::schema_name() == file::Provider::schema_name() {
        let says =
            "True until a request of this node has succeeded, so that `state` is only assumed.";
        schema["properties"]["unreached"] =
            json!({"type": "boolean", "description": says, "readOnly": true});
    }
    let says = "The source of `tyr apply` that it belongs to, if any.";
    schema["properties"]["applied_from"] =
        json!({"type": "string", "description": says, "readOnly": true});
    let says = "For keys, tokens and providers: such as `active`, `revoked` or `failed`. `unused` for a guardrail that checks nothing.";
    schema["properties"]["state"] =
        json!({"type": "string", "description": says, "readOnly": true});
    if suffix == "Created" {
        let says = "How many of the live nodes apply it, such as `2/3`.";
        schema["properties"]["applied_on"] =
            json!({"type": "string", "description": says, "readOnly": true});
        let says = "The warnings of `tyr check`, and of a new budget that cannot count all of its period. Absent if there are none.";
        schema["properties"]["warnings"] = json!({"type": "array", "items": {"type": "string"}, "description": says, "readOnly": true});
        let says = "The secret, if Tyr generated it. Only this response has it.";
        schema["properties"]["value"] = json!({"type": "string", "description": says});
    }
    generator.definitions_mut().insert(name, schema);
    reference
}
