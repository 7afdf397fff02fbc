//! The schemas that OpenAI enforces: objects, and only a subset of JSON Schema if they are strict.

use serde_json::Value;
use serde_json::value::RawValue;

use crate::conversation::{Content, Message, Notes, OutputFormat, Request, Role, ToolKind, schema};
use crate::{JsonObject, json_view as view};

/// The values of `format` that a strict schema may have.
const FORMATS: [&str; 9] = [
    "date-time",
    "time",
    "date",
    "duration",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "uuid",
];

/// The keywords of a strict schema that have no schema in them, and any value.
const PLAIN_KEYWORDS: [&str; 21] = [
    "type",
    "enum",
    "const",
    "required",
    "pattern",
    "format",
    "multipleOf",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "title",
    "description",
    "default",
    "examples",
    "$schema",
    "$id",
];

/// Asks in a system message for output whose schema is not that of an object, such as a list.
pub(crate) fn prompt_for_other_schemas(request: &mut Request, notes: &mut Notes) {
    let OutputFormat::JsonSchema { schema, .. } = &request.format else {
        return;
    };
    if is_of_object(schema) {
        return;
    }
    let text = request.format.instruction().unwrap_or_default();
    let instruction = Message {
        role: Role::System,
        parts: vec![Content::Text(text.into()).into()],
    };
    let leading = request
        .messages
        .iter()
        .take_while(|it| it.role == Role::System);
    request.messages.insert(leading.count(), instruction);
    request.format = OutputFormat::Text;
    notes.ignore("response_format");
}

/// Returns true if a schema describes an object.
pub(super) fn is_of_object(schema: &RawValue) -> bool {
    view::field(schema.get().as_bytes(), b"type") == Some(b"\"object\"")
}

/// Adapts strict schemas to OpenAI's subset. Those that do not fit are no longer strict.
pub(crate) fn relax_schemas(request: &mut Request, notes: &mut Notes) {
    if let OutputFormat::JsonSchema { schema, strict, .. } = &mut request.format {
        relax(schema, strict, "response_format", notes);
        // The default of the Responses API is strict.
        strict.get_or_insert(false);
    }
    for tool in &mut request.tools {
        if let ToolKind::Function {
            parameters: Some(schema),
            strict,
        } = &mut tool.kind
        {
            relax(schema, strict, "tools[]", notes);
        }
    }
}

fn relax(schema: &mut Box<RawValue>, strict: &mut Option<bool>, field: &str, notes: &mut Notes) {
    if *strict != Some(true) {
        return;
    }
    let mut adapted = schema.clone();
    let loses_format = schema::edit(&mut adapted, "\"format\"", remove_unknown_format);
    schema::edit(&mut adapted, "\"allOf\"", rename_single_all_of);
    schema::edit(&mut adapted, "\"$ref\"", isolate_reference);
    if !serde_json::from_str(adapted.get()).is_ok_and(|it| is_enforceable(&it)) {
        *strict = Some(false);
        return notes.ignore(&format!("{field}.strict"));
    }
    *schema = adapted;
    if loses_format {
        notes.ignore(&format!("{field}.format"));
    }
}

fn remove_unknown_format(schema: &mut JsonObject<'_>) {
    let format = schema.text("format");
    if format.is_some_and(|it| !FORMATS.contains(&it.as_str())) {
        schema.take("format");
    }
}

/// With one branch, `anyOf` means the same.
fn rename_single_all_of(schema: &mut JsonObject<'_>) {
    let branches = schema.items("allOf");
    if branches.len() == 1 && schema.value("anyOf").is_none() {
        schema.take("allOf");
        schema.set_items("anyOf", &branches);
    }
}

/// `$ref` must stand alone, but Pydantic writes the description of a field beside it.
fn isolate_reference(schema: &mut JsonObject<'_>) {
    if schema.iter().count() > 1
        && schema.value("anyOf").is_none()
        && let Some(reference) = schema.take("$ref")
    {
        schema.set("anyOf", format!(r#"[{{"$ref":{reference}}}]"#));
    }
}

/// Returns true if a schema is in the subset that OpenAI documents for structured outputs.
fn is_enforceable(schema: &Value) -> bool {
    let Value::Object(keywords) = schema else {
        return false;
    };
    if keywords.contains_key("$ref") {
        return keywords.len() == 1;
    }
    let kind = &schema["type"];
    let is_object = kind == "object"
        || kind
            .as_array()
            .is_some_and(|it| it.contains(&"object".into()));
    let required = schema["required"].as_array().map_or(0, Vec::len);
    let is_supported = |(name, value): (&String, &Value)| match (name.as_str(), value) {
        ("properties", Value::Object(all)) if required < all.len() => false,
        ("properties" | "$defs" | "definitions", Value::Object(all)) => {
            all.values().all(is_enforceable)
        }
        ("anyOf", Value::Array(all)) => all.iter().all(is_enforceable),
        ("items", items) => is_enforceable(items),
        ("additionalProperties", allowed) => allowed == false,
        (name, _) => PLAIN_KEYWORDS.contains(&name),
    };
    (!kind.is_null() || keywords.contains_key("anyOf"))
        && (!is_object || keywords.contains_key("additionalProperties"))
        && keywords.iter().all(is_supported)
}
