//! Finds the changed fields whose effect a replay cannot predict.
//!
//! `fields.txt` has a class for each field of each type in the schema. A change is followed from the root
//! of the schema down to its values, and the first field on that way that is not predicted is reported.
//! A field that the table lacks counts as not predicted, so an omission never yields an all-clear.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gateway_config::difference::ConfigChange;
use serde_json::Value;

use super::gaps::{Gaps, LACKS_REFUSALS};

static SCHEMA: LazyLock<Value> = LazyLock::new(gateway_config::schema);

/// The class of each field, by the name of its type and its own.
pub static FIELD_CLASSES: LazyLock<BTreeMap<(&str, &str), FieldClass>> = LazyLock::new(|| {
    let mut classes = BTreeMap::new();
    let mut class = UNCLASSIFIED;
    for line in include_str!("fields.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        match line.split_once(':') {
            Some(("modelled", _)) => class = FieldClass::Modelled,
            Some(("irrelevant", _)) => class = FieldClass::Irrelevant,
            Some((_, reason)) => class = FieldClass::NotPredicted(reason.trim()),
            None => {
                let mut words = line.split_whitespace();
                let type_name = words.next().unwrap_or_default();
                classes.extend(words.map(|field| ((type_name, field), class)));
            }
        }
    }
    classes
});

const UNCLASSIFIED: FieldClass = FieldClass::NotPredicted("the replay does not know this field");

/// What a replay knows about the effect of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldClass {
    Modelled,
    /// It changes neither the admission, the model nor the cost of a request.
    Irrelevant,
    /// With the reason.
    NotPredicted(&'static str),
}

/// A place in the schema, with the class of the field that leads there.
#[derive(Clone, Copy)]
struct SchemaPlace {
    schema: &'static Value,
    class: FieldClass,
}

/// Reports the fields that are not predicted. Returns true if any change is relevant to requests.
pub(super) fn review(changes: &[ConfigChange], gaps: &mut Gaps) -> bool {
    let root = SchemaPlace {
        schema: &SCHEMA,
        class: FieldClass::Modelled,
    };
    let mut is_relevant = false;
    for change in changes {
        let place = change
            .fields
            .iter()
            .fold(root, |place, name| place.field(name));
        is_relevant |= place.class != FieldClass::Irrelevant;
        place.review_value(&change.path, &change.after, gaps);
        // No request reaches a removed entity, so its settings do not matter.
        if change.fields.len() > 1 || !change.path.ends_with(']') {
            place.review_value(&change.path, &change.before, gaps);
        }
        // The refusals of an inactive key name no model, so they cannot be routed again.
        if change.fields == ["virtual_keys", "active"] && change.before == false {
            gaps.add(&change.path, LACKS_REFUSALS);
        }
    }
    is_relevant
}

impl SchemaPlace {
    /// Steps into a field of this object, or of the items of this list.
    fn field(self, name: &str) -> Self {
        if matches!(self.class, FieldClass::NotPredicted(_)) {
            return self;
        }
        let schema = self.schema.get("items").unwrap_or(self.schema);
        let variants = schema["anyOf"].as_array().into_iter().flatten();
        let type_name = variants
            .chain([schema])
            .find_map(|variant| variant["$ref"].as_str()?.strip_prefix("#/$defs/"));
        let schema = type_name.map_or(schema, |type_name| &SCHEMA["$defs"][type_name]);
        let Some(fields) = schema.get("properties") else {
            // The user chooses the names in a map, so its entries have the class of the map.
            return Self {
                schema: &schema["additionalProperties"],
                ..self
            };
        };
        let class = FIELD_CLASSES.get(&(type_name.unwrap_or("ConfigFile"), name));
        Self {
            schema: &fields[name],
            class: class.copied().unwrap_or(UNCLASSIFIED),
        }
    }

    fn review_value(self, path: &str, value: &Value, gaps: &mut Gaps) {
        match (self.class, value) {
            (FieldClass::NotPredicted(reason), _) => gaps.add(path, reason),
            (_, Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    let name = item["name"]
                        .as_str()
                        .map_or_else(|| index.to_string(), str::to_owned);
                    self.review_value(&format!("{path}[{name}]"), item, gaps);
                }
            }
            (_, Value::Object(fields)) => {
                for (name, value) in fields {
                    let place = self.field(name);
                    if !value.is_null() && *value != place.schema["default"] {
                        place.review_value(&format!("{path}.{name}"), value, gaps);
                    }
                }
            }
            _ => {}
        }
    }
}
