//! The JSON Schema of the configuration, made from the types in `file`.
//!
//! `tyr schema`, `conf/tyr.schema.json` and the validation at load use the same
//! schema.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use jsonschema::Validator;
use schemars::Schema;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::transform::{Transform, transform_subschemas};
use serde_json::Value;

use crate::file::ConfigFile;
use crate::index::EntityKind;
use crate::problem::{FieldPath, PathSegment};
use crate::reference::TAKES_REFERENCES;

/// The schema as a JSON value.
pub fn schema() -> Value {
    generator().into_root_schema_for::<ConfigFile>().to_value()
}

/// The schema as `tyr schema` prints it, with a newline at the end.
pub fn schema_text() -> String {
    format!("{:#}\n", schema())
}

/// The compiled schema; the same for every document of this process.
pub(crate) fn validator() -> &'static Compiled {
    static COMPILED: OnceLock<Compiled> = OnceLock::new();
    COMPILED.get_or_init(|| compile(schema()))
}

/// Returns true if `env.` and `file.` references are resolved in the field at `path`.
pub fn takes_references(path: &FieldPath) -> bool {
    is_marked(&validator().schema, path.segments())
}

fn is_marked(schema: &Value, path: &[PathSegment]) -> bool {
    let target = schema["$ref"]
        .as_str()
        .and_then(|it| validator().schema.pointer(&it[1..]));
    let variants = ["anyOf", "oneOf", "allOf"].map(|keyword| schema[keyword].as_array());
    let mut parts = variants.into_iter().flatten().flatten().chain(target);
    if schema["$comment"] == TAKES_REFERENCES || parts.any(|part| is_marked(part, path)) {
        return true;
    }
    match path {
        [] => false,
        [PathSegment::Index(_), rest @ ..] => is_marked(&schema["items"], rest),
        [PathSegment::Key(name), rest @ ..] => {
            let field = schema["properties"].get(name);
            is_marked(field.unwrap_or(&schema["additionalProperties"]), rest)
        }
    }
}

/// The compiled schema of one entity, as the API takes it.
pub(crate) fn entity_validator(kind: EntityKind) -> &'static Compiled {
    // One kind at a time, because a node's first write may be an urgent revocation.
    static COMPILED: OnceLock<BTreeMap<EntityKind, OnceLock<Compiled>>> = OnceLock::new();
    let all = COMPILED.get_or_init(|| EntityKind::ALL.map(|it| (it, OnceLock::new())).into());
    all[&kind].get_or_init(|| compile(entity_schema(kind)))
}

fn generator() -> SchemaGenerator {
    let settings = SchemaSettings::draft2020_12();
    settings.with_transform(NullIsNoValue).into_generator()
}

fn compile(schema: Value) -> Compiled {
    let validator = jsonschema::validator_for(&schema)
        .expect("the schema is generated from constant types, and a test compiles it");
    Compiled { schema, validator }
}

/// The schema of one entity, as the API takes it.
pub fn entity_schema(kind: EntityKind) -> Value {
    let mut schema = kind.schema(generator()).to_value();
    if let Some(fields) = schema.as_object_mut() {
        fields.remove("$schema");
    }
    schema
}

/// The schema in both forms.
pub(crate) struct Compiled {
    pub(crate) schema: Value,
    pub(crate) validator: Validator,
}

/// Removes `null` from the schema. An optional field may be absent but not
/// null, because a name without a value is usually a mistake.
#[derive(Clone, Debug)]
struct NullIsNoValue;

impl Transform for NullIsNoValue {
    fn transform(&mut self, schema: &mut Schema) {
        transform_subschemas(self, schema);
        let Some(object) = schema.as_object_mut() else {
            return;
        };
        if let Some(Value::Array(types)) = object.get_mut("type") {
            types.retain(|name| name != "null");
            if let [only] = types.as_slice() {
                let only = only.clone();
                object.insert("type".to_owned(), only);
            }
        }
        if let Some(Value::Array(words)) = object.get_mut("enum") {
            words.retain(|word| !word.is_null());
        }
        if object.get("default") == Some(&Value::Null) {
            object.remove("default");
        }
        let Some(Value::Array(branches)) = object.get_mut("anyOf") else {
            return;
        };
        branches.retain(|branch| branch.get("type") != Some(&Value::from("null")));
        if let [Value::Object(only)] = branches.as_slice() {
            let only = only.clone();
            object.remove("anyOf");
            for (keyword, value) in only {
                object.entry(keyword).or_insert(value);
            }
        }
    }
}
