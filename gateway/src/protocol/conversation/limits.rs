//! Limits of requests that are translated.
//!
//! They are far beyond what models take. Schemas are parsed again at each level, and lists of tools are
//! compared with each other, so the time of a translation grows faster than these sizes.

use super::{OutputFormat, Request, Tool, ToolChoice, ToolKind, TranslationError};

/// Most tools, and most entries in the list of allowed ones.
const TOOLS_MAX: usize = 4_096;

/// Most calls in one message.
const CALLS_MAX: usize = 1_024;

/// Most bytes of all schemas together.
pub(crate) const SCHEMA_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Refuses a request that exceeds a limit.
pub(crate) fn check(request: &Request) -> Result<(), TranslationError> {
    at_most("tools", request.tools.len(), TOOLS_MAX, "tools")?;
    if let ToolChoice::Allowed(allowed) = &request.tool_choice {
        at_most("tool_choice", allowed.names.len(), TOOLS_MAX, "tools")?;
    }
    let of_tools: usize = request.tools.iter().map(schema_bytes).sum();
    check_schemas("tools", of_tools)?;
    match &request.format {
        OutputFormat::JsonSchema { schema, .. } => {
            check_schemas("response_format", of_tools + schema.get().len())
        }
        _ => Ok(()),
    }
}

/// Refuses schemas of so many bytes.
pub(crate) fn check_schemas(field: &str, bytes: usize) -> Result<(), TranslationError> {
    at_most(field, bytes, SCHEMA_BYTES_MAX, "bytes of schemas")
}

/// Refuses a message with so many calls.
pub(crate) fn check_calls(field: &str, calls: usize) -> Result<(), TranslationError> {
    at_most(field, calls, CALLS_MAX, "calls in a message")
}

/// The length of a tool's schema.
pub(crate) fn schema_bytes(tool: &Tool) -> usize {
    match &tool.kind {
        ToolKind::Function { parameters, .. } => parameters.as_ref().map_or(0, |it| it.get().len()),
        ToolKind::Custom => 0,
    }
}

fn at_most(field: &str, count: usize, limit: usize, what: &str) -> Result<(), TranslationError> {
    if count <= limit {
        return Ok(());
    }
    let reason = format!("Tyr translates at most {limit} {what}");
    Err(TranslationError::unsupported(field, reason))
}
