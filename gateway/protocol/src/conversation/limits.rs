//! Limits of requests that are translated.
//!
//! They are far beyond what models take. Schemas are parsed again at each level, and lists of tools are
//! compared with each other, so the time of a translation grows faster than these sizes.

use serde_json::value::RawValue;

use super::{Content, OutputFormat, Request, Tool, ToolChoice, ToolKind, TranslationError};
use crate::json_index::JsonIndex;
use crate::json_size::JsonSize;

/// The deepest nesting, whatever the configuration allows: readers of nested content are recursive.
const DEPTH_MAX: usize = 512;

/// The longest name of a tool. It is kept until the response ends, and repeated in each call.
const NAME_MAX: usize = 1_024;

/// Most bytes of the ids and names of all calls. Some clients keep signatures in ids.
const CALL_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Most tools, and most entries in the list of allowed ones.
const TOOLS_MAX: usize = 4_096;

/// Most calls in one message.
const CALLS_MAX: usize = 1_024;

/// Most bytes of all schemas together, as [`schema_bytes`] counts them.
const SCHEMA_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Refuses a body that is too costly to read.
pub fn check_body(index: &JsonIndex, max_values: usize) -> Result<(), TranslationError> {
    at_most(
        "body",
        index.values,
        max_values,
        "JSON values (server.max_json_values)",
    )?;
    at_most("body", index.depth, DEPTH_MAX, "levels of nesting")
}

/// Refuses a request that is too costly to write.
pub(crate) fn check(request: &Request) -> Result<(), TranslationError> {
    at_most("tools", request.tools.len(), TOOLS_MAX, "tools")?;
    let chosen = match &request.tool_choice {
        ToolChoice::Allowed(allowed) => &allowed.names[..],
        ToolChoice::Named(name) => std::slice::from_ref(name),
        _ => &[],
    };
    at_most("tool_choice", chosen.len(), TOOLS_MAX, "tools")?;
    for name in request.tools.iter().map(|tool| &tool.name).chain(chosen) {
        at_most("tools", name.len(), NAME_MAX, "bytes of a tool's name")?;
    }
    let parts = request.messages.iter().flat_map(|message| &message.parts);
    let call_bytes = parts.map(|part| match &part.content {
        Content::ToolCall(call) => call.id.len() + call.name.len(),
        Content::ToolResult(result) => result.call_id.len(),
        _ => 0,
    });
    check_call_bytes(call_bytes.sum())?;
    let of_tools = request
        .tools
        .iter()
        .filter_map(schema)
        .map(schema_bytes)
        .sum();
    check_schemas("tools", of_tools)?;
    match &request.format {
        OutputFormat::JsonSchema { schema, .. } => {
            check_schemas("response_format", of_tools + schema_bytes(schema))
        }
        _ => Ok(()),
    }
}

/// Refuses schemas of so many bytes.
pub(crate) fn check_schemas(field: &str, bytes: usize) -> Result<(), TranslationError> {
    at_most(field, bytes, SCHEMA_BYTES_MAX, "bytes of schemas")
}

/// Refuses calls and results whose ids and names have so many bytes.
pub(crate) fn check_call_bytes(bytes: usize) -> Result<(), TranslationError> {
    at_most(
        "messages",
        bytes,
        CALL_BYTES_MAX,
        "bytes of ids and names of calls",
    )
}

/// Refuses a message with so many calls.
pub(crate) fn check_calls(field: &str, calls: usize) -> Result<(), TranslationError> {
    at_most(field, calls, CALLS_MAX, "calls in a message")
}

/// The length of a schema, in which deeply nested parts count several times.
pub(crate) fn schema_bytes(schema: &RawValue) -> usize {
    JsonSize::of(schema.get().as_bytes()).weighted_bytes
}

fn schema(tool: &Tool) -> Option<&RawValue> {
    match &tool.kind {
        ToolKind::Function { parameters, .. } => parameters.as_deref(),
        ToolKind::Custom => None,
    }
}

fn at_most(field: &str, count: usize, limit: usize, what: &str) -> Result<(), TranslationError> {
    if count <= limit {
        Ok(())
    } else {
        Err(refusal(field, limit, what))
    }
}

fn refusal(field: &str, limit: usize, what: &str) -> TranslationError {
    TranslationError::unsupported(field, format!("Tyr translates at most {limit} {what}"))
}
