//! Makes JSON schemas that structured outputs accept.
//!
//! The API refuses a schema with keywords that it does not know, such as `minimum`. These become
//! part of the description, so that the model still sees them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use crate::json_view::{self as view, fields, items};

/// Most properties that may be absent, in all objects together.
const OPTIONAL_MAX: usize = 24;

/// Most properties with several types.
const UNIONS_MAX: usize = 16;

/// The longest schema that is looked at, in bytes. OpenAI takes about as much.
const LENGTH_MAX: usize = 128 * 1024;

/// The deepest nesting.
const DEPTH_MAX: usize = 32;

/// Most definitions that refer to others.
const DEFINITIONS_MAX: usize = 256;

/// One of these says what a value is.
const KINDS: [&str; 6] = ["type", "$ref", "anyOf", "allOf", "enum", "const"];

const FORMATS: [&str; 10] = [
    "date-time",
    "time",
    "date",
    "duration",
    "email",
    "hostname",
    "uri",
    "ipv4",
    "ipv6",
    "uuid",
];

/// Returns a schema that means the same and is accepted; `None` if there is none. The order of
/// properties stays.
pub(crate) fn accepted(schema: &RawValue) -> Option<Box<RawValue>> {
    if schema.get().len() > LENGTH_MAX {
        return None;
    }
    let mut adapter = Adapter::default();
    let adapted = adapter.schema(schema.get().as_bytes(), 0)?;
    let fits = adapter.optional <= OPTIONAL_MAX
        && adapter.unions <= UNIONS_MAX
        && adapter.references.len() <= DEFINITIONS_MAX;
    if !fits || adapter.is_recursive() {
        return None;
    }
    RawValue::from_string(adapted).ok()
}

#[derive(Default)]
struct Adapter {
    optional: usize,
    unions: usize,
    /// The definition that is being read; empty outside.
    definition: String,
    /// The definitions that each one refers to.
    references: BTreeMap<String, BTreeSet<String>>,
}

impl Adapter {
    fn schema(&mut self, schema: &[u8], depth: usize) -> Option<String> {
        if depth > DEPTH_MAX || !schema.starts_with(b"{") {
            return None;
        }
        // Each repetition of a keyword would read the others again.
        let mut keywords = BTreeSet::new();
        if !fields(schema).all(|(name, _)| keywords.insert(name)) {
            return None;
        }
        let mut kept: Vec<(&str, String)> = Vec::new();
        let mut hints: Vec<String> = Vec::new();
        let mut description = None;
        let has_union = keywords
            .iter()
            .any(|name| matches!(*name, b"anyOf" | b"oneOf"));
        let is_object = !has_union && is_object(schema);
        for (name, value) in fields(schema) {
            let name = std::str::from_utf8(name).ok()?;
            match name {
                "$schema" | "$id" | "additionalProperties" if !allows_any(name, value) => {}
                // Objects with any keys would stay empty.
                "additionalProperties" | "patternProperties" | "not" | "if" => return None,
                "description" => description = view::owned_text(value),
                "$ref" => kept.push((name, self.reference(value)?)),
                "$defs" | "definitions" => kept.push((name, self.definitions(value, depth)?)),
                // With a union, they would only repeat what its schemas say.
                "type" if has_union => {}
                // Claude refuses the values of an enum that has several types.
                "type" if value.starts_with(b"[") && view::field(schema, b"enum").is_some() => {}
                "properties" | "items" | "required" | "enum" | "const" if has_union => return None,
                "anyOf" | "oneOf" => kept.push(("anyOf", self.list(value, depth)?)),
                "allOf" if items(value).count() == 1 => {
                    kept.push((name, self.list(value, depth)?));
                }
                "allOf" => return None,
                "properties" => kept.push((name, self.properties(schema, value, depth)?)),
                "items" => kept.push((name, self.schema(value, depth + 1)?)),
                "type" | "title" | "required" | "enum" | "const" => {
                    kept.push((name, text(value)?));
                }
                "minItems" if matches!(value, b"0" | b"1") => kept.push((name, text(value)?)),
                "format"
                    if FORMATS
                        .iter()
                        .any(|it| view::text(value) == Some(it.as_bytes())) =>
                {
                    kept.push((name, text(value)?));
                }
                _ => hints.push(format!("{name}: {}", text(value)?)),
            }
        }
        // An object without listed properties would stay empty, too.
        let has = |known: &str| kept.iter().any(|(name, _)| *name == known);
        if !KINDS.into_iter().any(has) || is_object && !has("properties") {
            return None;
        }
        if is_object {
            kept.push(("additionalProperties", "false".to_owned()));
        }
        if !hints.is_empty() {
            let start = description.map(|text| text + "\n\n").unwrap_or_default();
            description = Some(format!("{start}{{{}}}", hints.join(", ")));
        }
        if let Some(text) = description {
            kept.push(("description", serde_json::to_string(&text).ok()?));
        }
        Some(object(&kept))
    }

    fn properties(&mut self, parent: &[u8], value: &[u8], depth: usize) -> Option<String> {
        let required = view::field(parent, b"required").unwrap_or_default();
        let required: BTreeSet<&[u8]> = items(required).collect();
        let mut kept = Vec::new();
        for (name, schema) in fields(value) {
            let name = std::str::from_utf8(name).ok()?;
            let is_required = required.contains(format!("\"{name}\"").as_bytes());
            self.optional += usize::from(!is_required);
            let is_union = fields(schema).any(|(name, value)| match name {
                b"anyOf" | b"oneOf" => true,
                b"type" => value.starts_with(b"["),
                _ => false,
            });
            self.unions += usize::from(is_union);
            kept.push((name, self.schema(schema, depth + 1)?));
        }
        Some(object(&kept))
    }

    fn list(&mut self, value: &[u8], depth: usize) -> Option<String> {
        let schemas = items(value).map(|schema| self.schema(schema, depth + 1));
        let schemas: Option<Vec<String>> = schemas.collect();
        Some(format!("[{}]", schemas?.join(",")))
    }

    fn definitions(&mut self, value: &[u8], depth: usize) -> Option<String> {
        let mut kept = Vec::new();
        for (name, schema) in fields(value) {
            let name = std::str::from_utf8(name).ok()?;
            self.definition = name.to_owned();
            kept.push((name, self.schema(schema, depth + 1)?));
        }
        self.definition.clear();
        Some(object(&kept))
    }

    fn reference(&mut self, value: &[u8]) -> Option<String> {
        let target = view::owned_text(value)?;
        let (_, name) = target.strip_prefix("#/")?.rsplit_once('/')?;
        let from = self.references.entry(self.definition.clone()).or_default();
        from.insert(name.to_owned());
        text(value)
    }

    /// A definition refers to itself, directly or through others.
    fn is_recursive(&self) -> bool {
        // Definitions whose references are all known to end. What is left at last is in a circle.
        let mut left = self.references.clone();
        loop {
            let before = left.len();
            let names: BTreeSet<String> = left.keys().cloned().collect();
            left.retain(|_, to| to.iter().any(|name| names.contains(name)));
            if left.len() == before {
                return !left.is_empty();
            }
        }
    }
}

fn is_object(schema: &[u8]) -> bool {
    match view::field(schema, b"type") {
        Some(kind) if kind.starts_with(b"[") => items(kind).any(|kind| kind == b"\"object\""),
        kind => kind == Some(b"\"object\""),
    }
}

/// An object may have keys that its schema does not list, and the schema says so.
fn allows_any(name: &str, value: &[u8]) -> bool {
    name == "additionalProperties" && value != b"false"
}

fn text(value: &[u8]) -> Option<String> {
    std::str::from_utf8(value).ok().map(str::to_owned)
}

/// Writes an object. Names are as they were written, with their escapes.
fn object(entries: &[(&str, String)]) -> String {
    let entries = entries
        .iter()
        .map(|(name, value)| format!("\"{name}\":{value}"));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapt(schema: &str) -> Option<String> {
        let schema = RawValue::from_string(schema.to_owned()).unwrap();
        accepted(&schema).map(|schema| schema.get().to_owned())
    }

    #[test]
    fn unknown_keywords_move_to_the_description() {
        for (schema, expected) in [
            (
                r#"{"type":"integer","minimum":0,"description":"Age","$schema":"x"}"#,
                r#"{"type":"integer","description":"Age\n\n{minimum: 0}"}"#,
            ),
            (
                r#"{"type":"object","properties":{"z":{"enum":[1]},"a":{"type":"null"}},"required":["z"]}"#,
                r#"{"type":"object","properties":{"z":{"enum":[1]},"a":{"type":"null"}},"required":["z"],"additionalProperties":false}"#,
            ),
            (
                r#"{"oneOf":[{"type":"string","format":"email"},{"type":"null"}],"default":null}"#,
                r#"{"anyOf":[{"type":"string","format":"email"},{"type":"null"}],"description":"{default: null}"}"#,
            ),
            (
                r#"{"type":["string","null"],"enum":["F",null]}"#,
                r#"{"enum":["F",null]}"#,
            ),
            (
                r##"{"$ref":"#/$defs/A","$defs":{"A":{"type":"array","items":{"$ref":"#/$defs/B"}},"B":{"const":1}}}"##,
                r##"{"$ref":"#/$defs/A","$defs":{"A":{"type":"array","items":{"$ref":"#/$defs/B"}},"B":{"const":1}}}"##,
            ),
        ] {
            assert_eq!(adapt(schema).as_deref(), Some(expected));
        }
    }

    #[test]
    fn some_schemas_have_no_equivalent() {
        let wide: Vec<String> = (0..25)
            .map(|n| format!(r#""p{n}":{{"type":"null"}}"#))
            .collect();
        let wide = format!(r#"{{"type":"object","properties":{{{}}}}}"#, wide.join(","));
        let deep = r#"{"type":"array","items":"#.repeat(5_000) + "{}" + &"}".repeat(5_000);
        let to =
            |name: &str| format!(r##"{{"type":"array","items":{{"$ref":"#/$defs/{name}"}}}}"##);
        let circle = format!(
            r#"{{"type":"null","$defs":{{"A":{},"B":{}}}}}"#,
            to("B"),
            to("A")
        );
        for schema in [
            r#"{"type":"object","additionalProperties":{"type":"string"}}"#,
            r#"{"type":"object"}"#,
            r#"{"type":"object","properties":{"a":{}},"anyOf":[{"required":["a"]}]}"#,
            r#"{"type":"array","items":{}}"#,
            r##"{"$ref":"#"}"##,
            "true",
            &circle,
            &wide,
            &deep,
        ] {
            assert_eq!(adapt(schema), None, "{schema:.100}");
        }
    }
}
