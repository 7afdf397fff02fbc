//! Changes the JSON schemas of tools to what providers accept. Properties keep their order.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{Request, ToolKind};
use crate::{JsonObject, json_text, json_view as view};

/// The schema of a function without arguments.
const NOTHING: &str = r#"{"type":"object","properties":{}}"#;

/// The schema of a function that stands for a tool that takes any text.
const ANY_TEXT: &str =
    r#"{"type":"object","properties":{"input":{"type":"string"}},"required":["input"]}"#;

/// Keywords that combine schemas.
const COMBINATORS: [&str; 3] = ["allOf", "anyOf", "oneOf"];

/// The deepest nesting that is looked at.
const DEPTH_MAX: usize = 32;

/// Keywords whose value has a schema for each name.
const NAMED: [&str; 4] = ["properties", "patternProperties", "$defs", "definitions"];

/// Keywords whose value is a schema, or a list of them.
const NESTED: [&str; 12] = [
    "items",
    "prefixItems",
    "contains",
    "additionalProperties",
    "propertyNames",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
];

/// Returns the schema of a tool's arguments with `type` and `properties`. Providers require them,
/// and many tools without arguments lack them.
pub(crate) fn object(schema: Option<&RawValue>) -> Cow<'_, RawValue> {
    let fields = schema.and_then(|schema| schema.get().strip_prefix('{'));
    let (Some(schema), Some(fields)) = (schema, fields) else {
        return raw(NOTHING.to_owned());
    };
    let has = |name: &[u8]| view::field(schema.get().as_bytes(), name).is_some();
    let mut missing = String::new();
    if !has(b"type") {
        missing.push_str(r#""type":"object","#);
    }
    if !has(b"properties") {
        missing.push_str(r#""properties":{},"#);
    }
    if missing.is_empty() {
        return Cow::Borrowed(schema);
    }
    if fields.trim_start().starts_with('}') {
        missing.pop();
    }
    raw(format!("{{{missing}{fields}"))
}

/// The same without `allOf`, `anyOf` and `oneOf` at the top, which Claude refuses. Their properties
/// join the others, and the description states them.
pub(crate) fn flat_object(schema: Option<&RawValue>) -> Cow<'_, RawValue> {
    let schema = object(schema);
    flattened(schema.get()).map_or(schema, raw)
}

/// The same with `items` in each array, which OpenAI requires.
pub fn portable(schema: &RawValue) -> Box<RawValue> {
    let flat = flat_object(Some(schema));
    let edited = JsonObject::edited(flat.get(), |root| edit_all(root, add_items));
    edited.map_or(flat, raw).into_owned()
}

/// Gives the schema of an array `items` that allow anything, unless it has some.
pub(crate) fn add_items(schema: &mut JsonObject<'_>) {
    let kind = schema.value("type");
    if kind.is_some_and(|it| it.contains("\"array\"")) {
        schema.set_default("items", Some("{}"));
    }
}

/// Repairs what tools of MCP servers often have and providers refuse: the tuples of draft 7, which
/// Zod writes, and the `null` that Go writes for an empty list or map.
pub fn repair_tools(request: &mut Request) {
    for text in [r#""items":["#, r#""items": ["#] {
        edit_tools(request, text, |schema| {
            if let Some(items) = schema.value("items").filter(|it| it.starts_with('[')) {
                schema.set("prefixItems", items.to_owned());
                let rest = schema.take("additionalItems");
                let rest = rest.filter(|it| it.starts_with('{'));
                schema.set("items", rest.unwrap_or("{}".into()));
            }
        });
    }
    for text in [
        r#""required":null"#,
        r#""required": null"#,
        r#""properties":null"#,
        r#""properties": null"#,
    ] {
        edit_tools(request, text, |schema| {
            for (keyword, opening) in [("required", '['), ("properties", '{')] {
                if !schema
                    .value(keyword)
                    .is_some_and(|it| it.starts_with(opening))
                {
                    schema.retain(|name| name != keyword);
                }
            }
        });
    }
}

/// Calls [`edit`] for the schema of each function. Returns true if any has changed.
pub(crate) fn edit_tools(
    request: &mut Request,
    text: &str,
    change: fn(&mut JsonObject<'_>),
) -> bool {
    let mut is_changed = false;
    for tool in &mut request.tools {
        if let ToolKind::Function {
            parameters: Some(schema),
            ..
        } = &mut tool.kind
        {
            is_changed |= edit(schema, text, change);
        }
    }
    is_changed
}

/// Calls [`edit_all`] if a schema contains `text`, so that most need not be parsed. Returns true if it
/// has changed.
pub(crate) fn edit(
    schema: &mut Box<RawValue>,
    text: &str,
    change: fn(&mut JsonObject<'_>),
) -> bool {
    if !schema.get().contains(text) {
        return false;
    }
    let changed = JsonObject::edited(schema.get(), |root| edit_all(root, change));
    let Some(Ok(changed)) = changed.map(RawValue::from_string) else {
        return false;
    };
    *schema = changed;
    true
}

/// Applies `change` to a schema and to all schemas within it.
pub(crate) fn edit_all(schema: &mut JsonObject<'_>, change: fn(&mut JsonObject<'_>)) {
    edit_within(schema, change, 0);
}

fn edit_within(schema: &mut JsonObject<'_>, change: fn(&mut JsonObject<'_>), depth: usize) {
    if depth > DEPTH_MAX {
        return;
    }
    let edit = |nested: &mut JsonObject<'_>| edit_within(nested, change, depth + 1);
    for keyword in NESTED {
        schema.edit_object(keyword, edit);
        schema.edit_items(keyword, |all| all.iter_mut().for_each(edit));
    }
    for keyword in NAMED {
        schema.edit_object(keyword, |named| {
            named.edit_values(|nested| JsonObject::edited(nested, edit));
        });
    }
    change(schema);
}

/// Returns `None` if there is nothing to change.
fn flattened(schema: &str) -> Option<String> {
    let has = |name: &&str| view::field(schema.as_bytes(), name.as_bytes()).is_some();
    COMBINATORS.into_iter().find(has)?;
    let mut object = JsonObject::parse(schema).ok()?;
    let mut description = object.text("description").unwrap_or_default();
    let mut lists = vec![object.take("properties")?.into_owned()];
    for name in COMBINATORS {
        let Some(branches) = object.take(name) else {
            continue;
        };
        description += &format!("\nThe arguments must match {name}: {branches}");
        let found = view::items(branches.as_bytes());
        let found = found.filter_map(|branch| view::field(branch, b"properties"));
        lists.extend(found.map(|list| String::from_utf8_lossy(list).into_owned()));
    }
    object.set("properties", merged(&lists)?);
    object.set("description", json_text(description.trim_start()));
    Some(object.to_string())
}

/// Joins lists of properties. A property that they define differently may be any of these.
fn merged(lists: &[String]) -> Option<String> {
    let lists = lists.iter().map(|list| JsonObject::parse(list).ok());
    let lists: Vec<JsonObject<'_>> = lists.collect::<Option<_>>()?;
    let (mut order, mut schemas) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    for (name, schema) in lists.iter().flat_map(JsonObject::iter) {
        let known = schemas.entry(name).or_default();
        if known.is_empty() {
            order.push(name);
        }
        if known.last() != Some(&schema) {
            known.push(schema);
        }
    }
    let properties = order.into_iter().map(|name| match &schemas[name][..] {
        [only] => format!("{}:{only}", json_text(name)),
        all => format!(r#"{}:{{"anyOf":[{}]}}"#, json_text(name), all.join(",")),
    });
    Some(format!("{{{}}}", properties.collect::<Vec<_>>().join(",")))
}

/// Returns the schema of a function that stands for a tool that takes any text.
pub(crate) fn any_text() -> Cow<'static, RawValue> {
    raw(ANY_TEXT.to_owned())
}

/// Returns JSON that was put together from valid parts.
fn raw<'a>(text: String) -> Cow<'a, RawValue> {
    RawValue::from_string(text).map_or(Cow::Borrowed(RawValue::NULL), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_get_their_type_and_properties() {
        for (given, expected) in [
            ("{}", NOTHING),
            ("true", NOTHING),
            ("{ }", r#"{"type":"object","properties":{} }"#),
            (
                r#"{"type":"object"}"#,
                r#"{"properties":{},"type":"object"}"#,
            ),
            (
                r#"{"properties":{"b":{},"a":{}}}"#,
                r#"{"type":"object","properties":{"b":{},"a":{}}}"#,
            ),
        ] {
            assert_eq!(object(Some(&raw(given.to_owned()))).get(), expected);
        }
    }

    #[test]
    fn alternatives_become_properties_and_a_description() {
        let branches =
            r#"[{"properties":{"k":{"const":1},"b":{}}},{"properties":{"k":{"const":2}}}]"#;
        let given = raw(format!(
            r#"{{"properties":{{"z":{{}}}},"oneOf":{branches}}}"#
        ));
        let description = json_text(&format!("The arguments must match oneOf: {branches}"));
        let properties = r#"{"z":{},"k":{"anyOf":[{"const":1},{"const":2}]},"b":{}}"#;
        assert_eq!(
            flat_object(Some(&given)).get(),
            format!(r#"{{"type":"object","properties":{properties},"description":{description}}}"#)
        );
    }
}
