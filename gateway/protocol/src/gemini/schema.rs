//! Converts Google's schemas, a subset of OpenAPI 3.0, to JSON Schema.
//!
//! Types are written in upper case, `nullable` is a field, and some numbers are text. All else is
//! the same, and the order of properties stays.

use std::collections::HashMap;

use serde_json::value::RawValue;

use crate::json_view as view;

/// The deepest schema that is converted. What is below stays as it is.
const DEPTH_MAX: usize = 64;

/// Returns the same schema as JSON Schema.
pub(super) fn json_schema(schema: &RawValue) -> Box<RawValue> {
    let mut out = Vec::with_capacity(schema.get().len());
    write_schema(schema.get().as_bytes(), 0, &mut out);
    let text = String::from_utf8(out).ok();
    let converted = text.and_then(|text| RawValue::from_string(text).ok());
    converted.unwrap_or_else(|| schema.to_owned())
}

/// What the fields of a schema say about each other.
#[derive(Default)]
struct Context<'a> {
    /// Null is allowed.
    is_nullable: bool,
    /// Values are numbers, although the schema writes them as text.
    is_numeric: bool,
    /// The places of properties in `propertyOrdering`.
    ordering: HashMap<&'a [u8], usize>,
}

impl<'a> Context<'a> {
    fn read(schema: &'a [u8]) -> Self {
        let mut context = Context::default();
        for (name, value) in view::fields(schema) {
            match name {
                b"nullable" => context.is_nullable = value == b"true",
                b"type" => {
                    let kind = value.to_ascii_lowercase();
                    context.is_numeric = matches!(&*kind, b"\"integer\"" | b"\"number\"");
                }
                b"propertyOrdering" | b"property_ordering" => {
                    let names = view::items(value).filter_map(view::text);
                    context.ordering = names.zip(0..).collect();
                }
                _ => {}
            }
        }
        context
    }

    /// Writes one field, converted.
    fn write_field(&self, name: &[u8], value: &[u8], depth: usize, out: &mut Vec<u8>) {
        let next = depth + 1;
        match name {
            b"nullable" | b"propertyOrdering" | b"property_ordering" => {}
            // Only says that there is an `enum`.
            b"format" if value == b"\"enum\"" => {}
            b"type" if value.ends_with(b"UNSPECIFIED\"") => {}
            b"type" => {
                write_name(b"type", out);
                let kind = value.to_ascii_lowercase();
                if self.is_nullable && kind.starts_with(b"\"") {
                    write_list(&[&*kind, b"\"null\""], out)
                } else {
                    out.extend_from_slice(&kind)
                }
            }
            b"properties" | b"defs" | b"$defs" => {
                write_name(if name == b"defs" { b"$defs" } else { name }, out);
                self.write_properties(value, next, out);
            }
            b"items" | b"additionalProperties" | b"additional_properties" => {
                write_name(&camel_case(name), out);
                write_schema(value, next, out);
            }
            b"anyOf" | b"any_of" => {
                write_name(b"anyOf", out);
                let mut choices: Vec<Vec<u8>> = Vec::new();
                for choice in view::items(value) {
                    let mut schema = Vec::new();
                    write_schema(choice, next, &mut schema);
                    choices.push(schema);
                }
                if self.is_nullable {
                    choices.push(b"{\"type\":\"null\"}".to_vec());
                }
                write_list(&choices, out);
            }
            b"enum" => {
                write_name(b"enum", out);
                let number = |value| {
                    if self.is_numeric {
                        unquoted(value)
                    } else {
                        value
                    }
                };
                let mut values: Vec<&[u8]> = view::items(value).map(number).collect();
                if self.is_nullable {
                    values.push(b"null");
                }
                write_list(&values, out);
            }
            b"ref" => {
                write_name(b"$ref", out);
                match value.strip_prefix(b"\"#/defs/") {
                    Some(rest) => out.extend([b"\"#/$defs/", rest].concat()),
                    None => out.extend_from_slice(value),
                }
            }
            _ => {
                let name = camel_case(name);
                let is_count = name.starts_with(b"min") || name.starts_with(b"max");
                write_name(&name, out);
                out.extend_from_slice(if is_count { unquoted(value) } else { value });
            }
        }
    }

    /// Writes named schemas, in the order that `propertyOrdering` asks for.
    fn write_properties(&self, properties: &[u8], depth: usize, out: &mut Vec<u8>) {
        let mut all: Vec<(&[u8], &[u8])> = view::fields(properties).collect();
        all.sort_by_key(|(name, _)| self.ordering.get(name).copied().unwrap_or(usize::MAX));
        out.push(b'{');
        for (name, schema) in all {
            write_name(name, out);
            write_schema(schema, depth, out);
        }
        out.push(b'}');
    }
}

fn write_schema(schema: &[u8], depth: usize, out: &mut Vec<u8>) {
    if !schema.starts_with(b"{") || depth > DEPTH_MAX {
        out.extend_from_slice(schema);
        return;
    }
    let context = Context::read(schema);
    out.push(b'{');
    for (name, value) in view::fields(schema) {
        context.write_field(name, value, depth, out);
    }
    out.push(b'}');
}

/// Begins a field of the object that `out` ends with.
fn write_name(name: &[u8], out: &mut Vec<u8>) {
    if !out.ends_with(b"{") {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name);
    out.extend_from_slice(b"\":");
}

fn write_list(items: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    out.push(b'[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(item.as_ref());
    }
    out.push(b']');
}

/// A number that is written as text.
fn unquoted(value: &[u8]) -> &[u8] {
    let number = view::text(value).filter(|text| serde_json::from_slice::<f64>(text).is_ok());
    number.unwrap_or(value)
}

/// `minItems` for `min_items`.
fn camel_case(name: &[u8]) -> Vec<u8> {
    let mut camel = Vec::with_capacity(name.len());
    let mut is_start = false;
    for byte in name {
        match byte {
            b'_' => is_start = true,
            _ if std::mem::take(&mut is_start) => camel.push(byte.to_ascii_uppercase()),
            _ => camel.push(*byte),
        }
    }
    camel
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_are_converted_in_order() {
        for (google, expected) in [
            (
                r#"{"type": "OBJECT", "properties": {"z": {"type": "STRING", "nullable": true},
                    "a": {"type": "ARRAY", "items": {"type": "NUMBER"}, "minItems": "1", "max_items": 3}},
                    "required": ["z"], "description": "A type: OBJECT"}"#,
                r#"{"type":"object","properties":{"z":{"type":["string","null"]},"a":{"type":"array","items":{"type":"number"},"minItems":1,"maxItems":3}},"required":["z"],"description":"A type: OBJECT"}"#,
            ),
            (
                r#"{"properties":{"a":{"type":"STRING"},"b":{},"c":{}},"propertyOrdering":["c","a"],"type":"OBJECT"}"#,
                r#"{"properties":{"c":{},"a":{"type":"string"},"b":{}},"type":"object"}"#,
            ),
            (
                r#"{"type":"INTEGER","format":"enum","enum":["101","201"]}"#,
                r#"{"type":"integer","enum":[101,201]}"#,
            ),
            (
                r##"{"any_of":[{"type":"STRING","format":"enum","enum":["1"]},{"ref":"#/defs/P"}],"nullable":true}"##,
                r##"{"anyOf":[{"type":"string","enum":["1"]},{"$ref":"#/$defs/P"},{"type":"null"}]}"##,
            ),
            (
                r#"{"type":"object","additionalProperties":false,"defs":{"P":{"type":"BOOLEAN"}}}"#,
                r#"{"type":"object","additionalProperties":false,"$defs":{"P":{"type":"boolean"}}}"#,
            ),
            (r#"{"type":"TYPE_UNSPECIFIED"}"#, "{}"),
            ("true", "true"),
        ] {
            let google: Box<RawValue> = serde_json::from_str(google).unwrap();
            assert_eq!(json_schema(&google).get(), expected);
        }
        let deep = format!("{}{}", r#"{"items":"#.repeat(5_000), "1") + &"}".repeat(5_000);
        let deep = RawValue::from_string(deep).unwrap();
        assert_eq!(json_schema(&deep).get(), deep.get());
    }
}
