//! Changes JSON schemas to what the models accept, and keeps the order of their properties.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::json_view as view;

/// Keywords that structured outputs refuse.
const REFUSED: [&str; 9] = [
    "exclusiveMaximum",
    "exclusiveMinimum",
    "maxItems",
    "maxLength",
    "maximum",
    "minItems",
    "minLength",
    "minimum",
    "multipleOf",
];

/// Keywords that Nova accepts at the top of a tool's schema.
const NOVA: [&str; 3] = ["type", "properties", "required"];

/// The deepest chain of references that is followed.
const REFERENCES_MAX: usize = 32;

/// The most bytes that references may add to the schemas of a request.
pub(super) const INLINED_MAX: usize = 1024 * 1024;

/// A JSON value whose objects keep their order.
#[derive(Clone, Debug)]
enum Node {
    Object(Vec<(String, Node)>),
    Array(Vec<Node>),
    Other(Value),
}

/// The schema of a tool's arguments for Nova, which takes no definitions: they replace the
/// references to them, as long as `bytes_left` has room for them.
pub(super) fn for_nova<'a>(schema: Cow<'a, RawValue>, bytes_left: &mut usize) -> Cow<'a, RawValue> {
    let mut names = view::fields(schema.get().as_bytes()).map(|(name, _)| name);
    if names.all(|name| NOVA.iter().any(|known| known.as_bytes() == name)) {
        return schema;
    }
    let Ok(Node::Object(mut fields)) = serde_json::from_str(schema.get()) else {
        return schema;
    };
    let mut definitions = Vec::new();
    fields.retain_mut(|(name, value)| {
        if let ("$defs" | "definitions", Node::Object(found)) = (name.as_str(), value) {
            definitions.append(found);
        }
        NOVA.contains(&name.as_str())
    });
    let mut flat = Node::Object(fields);
    // Of two with one name, the first counts.
    let sized = definitions.iter().rev().map(|(name, node)| {
        let bytes = serde_json::to_string(node).map_or(usize::MAX, |text| text.len());
        (name.as_str(), (node, bytes))
    });
    let mut inliner = Inliner {
        definitions: sized.collect(),
        open: Vec::new(),
        bytes_left,
    };
    inliner.inline(&mut flat);
    let raw = serde_json::value::to_raw_value(&flat);
    raw.map_or(schema, Cow::Owned)
}

/// The text of a schema for structured outputs. They need `additionalProperties: false` in each
/// object and refuse limits, which become a part of the description.
pub(super) fn for_output(schema: &RawValue) -> String {
    let strict = serde_json::from_str(schema.get()).and_then(|mut node: Node| {
        node.close();
        serde_json::to_string(&node)
    });
    strict.unwrap_or_else(|_| schema.get().to_owned())
}

impl Node {
    fn text(&self) -> Option<&str> {
        match self {
            Node::Other(value) => value.as_str(),
            _ => None,
        }
    }

    fn is_object_type(&self) -> bool {
        match self {
            Node::Array(types) => types.iter().any(Node::is_object_type),
            _ => self.text() == Some("object"),
        }
    }

    /// Changes a schema and those within it.
    fn close(&mut self) {
        let fields = match self {
            Node::Object(fields) => fields,
            Node::Array(schemas) => return schemas.iter_mut().for_each(Node::close),
            Node::Other(_) => return,
        };
        let mut limits = Vec::new();
        let is_enum = fields.iter().any(|(name, _)| name == "enum");
        fields.retain(|(name, value)| match value {
            // Claude refuses the values of an enum that has several types.
            Node::Array(_) if name == "type" && is_enum => false,
            // Lists may have to have one item, but not more.
            Node::Other(limit) if name == "minItems" && limit.as_u64() <= Some(1) => true,
            Node::Other(limit) if REFUSED.contains(&name.as_str()) => {
                limits.push(format!("{name}: {limit}"));
                false
            }
            _ => true,
        });
        for (name, value) in fields.iter_mut() {
            match (name.as_str(), value) {
                // Data, not schemas.
                ("const" | "default" | "enum" | "examples", _) => {}
                ("properties" | "$defs" | "definitions", Node::Object(schemas)) => {
                    schemas.iter_mut().for_each(|(_, schema)| schema.close());
                }
                (_, value) => value.close(),
            }
        }
        let has = |known: &str| fields.iter().any(|(name, _)| name == known);
        let is_object = fields
            .iter()
            .any(|(name, value)| name == "type" && value.is_object_type());
        if is_object && !has("additionalProperties") {
            fields.push(("additionalProperties".to_owned(), Node::Other(false.into())));
        }
        if !limits.is_empty() {
            describe(fields, &limits.join(", "));
        }
    }
}

/// Appends a remark to the description.
fn describe(fields: &mut Vec<(String, Node)>, remark: &str) {
    let known = fields.iter_mut().find(|(name, _)| name == "description");
    match known {
        Some((_, description)) => {
            let text = description.text().unwrap_or_default();
            *description = Node::Other(format!("{text} ({remark})").into());
        }
        None => fields.push(("description".to_owned(), Node::Other(remark.into()))),
    }
}

/// Replaces references by what they refer to.
struct Inliner<'a> {
    /// Each with its length.
    definitions: HashMap<&'a str, (&'a Node, usize)>,
    /// The definitions that the current value is in.
    open: Vec<&'a str>,
    bytes_left: &'a mut usize,
}

impl<'a> Inliner<'a> {
    fn inline(&mut self, node: &mut Node) {
        let fields = match node {
            Node::Object(fields) => fields,
            Node::Array(nodes) => return nodes.iter_mut().for_each(|node| self.inline(node)),
            Node::Other(_) => return,
        };
        let at = fields.iter().position(|(name, _)| name == "$ref");
        let reference = at.and_then(|at| fields.remove(at).1.text().map(str::to_owned));
        let definition = reference.and_then(|reference| self.definition(&reference));
        if let Some((name, definition)) = definition {
            // What stands beside the reference, such as a description, wins.
            if let Node::Object(found) = definition {
                let own: HashSet<&String> = fields.iter().map(|(name, _)| name).collect();
                let found = found.iter().filter(|(name, _)| !own.contains(name));
                let found: Vec<(String, Node)> = found.cloned().collect();
                fields.extend(found);
            }
            self.open.push(name);
            fields.iter_mut().for_each(|(_, value)| self.inline(value));
            self.open.pop();
        } else {
            fields.iter_mut().for_each(|(_, value)| self.inline(value));
        }
    }

    /// Counts a definition as inlined. `None` for a reference within itself, and beyond the limits:
    /// any value is allowed there.
    fn definition(&mut self, reference: &str) -> Option<(&'a str, &'a Node)> {
        let name = reference.rsplit('/').next()?;
        let (&name, &(node, bytes)) = self.definitions.get_key_value(name)?;
        if self.open.len() >= REFERENCES_MAX || self.open.contains(&name) {
            return None;
        }
        *self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        Some((name, node))
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Node::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, value)))
            }
            Node::Array(nodes) => serializer.collect_seq(nodes),
            Node::Other(value) => value.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        Ok(Node::Object(fields))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Node, A::Error> {
        let mut nodes = Vec::new();
        while let Some(node) = seq.next_element()? {
            nodes.push(node);
        }
        Ok(Node::Array(nodes))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Other(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Other(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Other(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Other(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Other(value.into()))
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Other(Value::Null))
    }
}

#[cfg(test)]
mod tests;
