//! The schemas that OpenAI enforces: objects, and without optional properties if they are strict.

use serde_json::Value;
use serde_json::value::RawValue;

use crate::protocol::conversation::{
    Content, Message, Notes, OutputFormat, Request, Role, ToolKind,
};
use crate::protocol::json_view as view;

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
        parts: vec![Content::Text(text).into()],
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

/// Makes only those schemas strict that OpenAI accepts as such.
pub(crate) fn relax_schemas(request: &mut Request, notes: &mut Notes) {
    if let OutputFormat::JsonSchema { schema, strict, .. } = &mut request.format {
        relax(schema, strict, "response_format.strict", notes);
        // The default of the Responses API is strict.
        strict.get_or_insert(false);
    }
    for tool in &mut request.tools {
        if let ToolKind::Function {
            parameters: Some(schema),
            strict,
        } = &mut tool.kind
        {
            relax(schema, strict, "tools[].strict", notes);
        }
    }
}

fn relax(schema: &RawValue, strict: &mut Option<bool>, field: &str, notes: &mut Notes) {
    let parsed = || serde_json::from_str(schema.get());
    if *strict == Some(true) && parsed().is_ok_and(|schema| has_optional(&schema)) {
        *strict = Some(false);
        notes.ignore(field);
    }
}

/// Returns true if an object at any depth requires fewer properties than it has.
fn has_optional(schema: &Value) -> bool {
    let fields = match schema {
        Value::Array(schemas) => return schemas.iter().any(has_optional),
        Value::Object(fields) => fields,
        _ => return false,
    };
    let required = schema["required"].as_array().map_or(0, Vec::len);
    fields
        .iter()
        .any(|(name, value)| match (name.as_str(), value) {
            ("properties", Value::Object(properties)) => {
                required < properties.len() || properties.values().any(has_optional)
            }
            _ => has_optional(value),
        })
}
