//! Writes requests for providers.

mod messages;
mod parts;
mod tools;

use std::borrow::Cow;

use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::ApiOperation;
use crate::conversation::identifier::{fingerprint, sanitized};
use crate::conversation::{
    Effort, Notes, OutputFormat, Request, Target, TranslationError, mentions_json, write_body,
};
use crate::openai::strict::is_of_object;
use crate::parameter_rules::Parameters;

/// The longest id of a user that OpenAI accepts, in bytes.
const USER_MAX: usize = 64;

/// The longest name of a tool or schema.
const NAME_MAX: usize = 64;

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
struct Body<'a> {
    model: &'a str,
    messages: Vec<messages::Message<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tools: Vec<tools::Tool<'a>>,
    parallel_tool_calls: Option<bool>,
    stop: Option<&'a [String]>,
    response_format: Option<Format<'a>>,
    stream: Option<bool>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Format<'a> {
    JsonObject,
    JsonSchema { json_schema: Schema<'a> },
}

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
struct Schema<'a> {
    name: Cow<'a, str>,
    description: Option<&'a str>,
    schema: &'a RawValue,
    strict: Option<bool>,
}

/// Writes a request.
pub fn write_request(
    request: &Request,
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<Vec<u8>, TranslationError> {
    let profile = target.profile;
    let (tools, tool_choice) = tools::write(request, profile)?;
    let (response_format, instruction) = format(request, profile.takes_schemas, notes);
    let length = match (request.max_output_tokens, target.max_output_tokens) {
        (Some(wanted), Some(most)) => Some(wanted.min(most)),
        (wanted, _) => wanted,
    };
    let budget = request.reasoning.budget_tokens.map(Effort::from_budget);
    let parameters = Parameters::of_translation(target, !request.tools.is_empty())
        .with("tool_choice", tool_choice)
        .with("max_tokens", length)
        .with("temperature", request.temperature)
        .with("top_p", request.top_p)
        .with("presence_penalty", request.presence_penalty)
        .with("frequency_penalty", request.frequency_penalty)
        .with("seed", request.seed)
        .with("reasoning_effort", request.reasoning.effort.or(budget).map(Effort::as_str))
        // Azure does not know its successor, `safety_identifier`.
        .with("user", request.user.as_deref().map(user))
        .with("service_tier", request.service_tier.as_deref())
        .with("stream_options", request.stream.then(|| json!({"include_usage": true})));
    let body = Body {
        model: target.model,
        messages: messages::write(request, target, instruction)?,
        parallel_tool_calls: request.parallel_tool_calls.filter(|_| !tools.is_empty()),
        tools,
        stop: Some(&*request.stop).filter(|stop| !stop.is_empty()),
        response_format,
        stream: request.stream.then_some(true),
    };
    if request.top_k.is_some() {
        notes.ignore("top_k");
    }
    let body = write_body(&body, request.size_hint())?;
    Ok(parameters.write(ApiOperation::ChatCompletions, body, notes))
}

/// Clients of other protocols send longer ids: Claude Code one of 160 bytes.
fn user(id: &str) -> Cow<'_, str> {
    if id.len() > USER_MAX {
        Cow::Owned(format!("{:016x}", fingerprint(id)))
    } else {
        Cow::Borrowed(id)
    }
}

/// Returns the format of the response, and the instruction that it needs.
fn format<'a>(
    request: &'a Request,
    takes_schemas: bool,
    notes: &mut Notes,
) -> (Option<Format<'a>>, Option<String>) {
    match &request.format {
        OutputFormat::Text => (None, None),
        // The API refuses the format unless a message mentions JSON.
        OutputFormat::JsonObject if mentions_json(&request.messages) => {
            (Some(Format::JsonObject), None)
        }
        OutputFormat::JsonObject => (Some(Format::JsonObject), request.format.instruction()),
        OutputFormat::JsonSchema { schema, .. } if !takes_schemas => {
            notes.ignore("response_format");
            let format = is_of_object(schema).then_some(Format::JsonObject);
            (format, request.format.instruction())
        }
        OutputFormat::JsonSchema {
            name,
            description,
            schema,
            strict,
        } => {
            let json_schema = Schema {
                name: schema_name(name.as_deref()),
                description: description.as_deref(),
                schema,
                strict: *strict,
            };
            (Some(Format::JsonSchema { json_schema }), None)
        }
    }
}

/// The name is required here, and other protocols allow more letters. It has no effect.
fn schema_name(name: Option<&str>) -> Cow<'_, str> {
    let name = name.filter(|name| !name.is_empty());
    sanitized(name.unwrap_or("response"), NAME_MAX)
}

#[cfg(test)]
mod tests;
