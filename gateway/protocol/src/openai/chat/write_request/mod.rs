//! Writes requests for providers.

mod effort;
mod messages;
mod parts;
mod tools;

use std::borrow::Cow;

use effort::Thinking;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::conversation::identifier::{fingerprint, sanitized};
use crate::conversation::{
    Notes, OutputFormat, Request, Target, TranslationError, mentions_json, write_body,
};
use crate::openai::strict::is_of_object;
use crate::vendor::{MaxTokensField, Profile, SeedField};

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
    tool_choice: Option<tools::Choice<'a>>,
    parallel_tool_calls: Option<bool>,
    max_completion_tokens: Option<u64>,
    /// For all but OpenAI, which deprecates it.
    max_tokens: Option<u64>,
    temperature: Option<f64>,
    top_p: Option<f64>,
    presence_penalty: Option<f64>,
    frequency_penalty: Option<f64>,
    seed: Option<i64>,
    /// Mistral's name for `seed`.
    random_seed: Option<i64>,
    stop: Option<&'a [String]>,
    reasoning_effort: Option<&'static str>,
    thinking: Option<Thinking>,
    response_format: Option<Format<'a>>,
    /// Azure does not know its successor, `safety_identifier`.
    user: Option<Cow<'a, str>>,
    service_tier: Option<&'a str>,
    stream: Option<bool>,
    stream_options: Option<StreamOptions>,
}

#[derive(Serialize)]
struct StreamOptions {
    include_usage: bool,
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
) -> Result<String, TranslationError> {
    let profile = target.profile;
    let reasoning = effort::reasoning(request, target, notes);
    let (tools, tool_choice) = tools::write(request, profile)?;
    let (response_format, instruction) = format(request, profile.takes_schemas, notes);
    let length = match (request.max_output_tokens, target.max_output_tokens) {
        (Some(wanted), Some(most)) => Some(wanted.min(most)),
        (wanted, _) => wanted,
    };
    let mut body = Body {
        model: target.model,
        messages: messages::write(request, target, instruction)?,
        parallel_tool_calls: request.parallel_tool_calls.filter(|_| !tools.is_empty()),
        tools,
        tool_choice,
        max_completion_tokens: None,
        max_tokens: length,
        temperature: request.temperature,
        top_p: request.top_p,
        presence_penalty: request.presence_penalty,
        frequency_penalty: request.frequency_penalty,
        seed: request.seed,
        random_seed: None,
        stop: Some(&*request.stop).filter(|stop| !stop.is_empty()),
        reasoning_effort: reasoning.effort,
        thinking: reasoning.thinking,
        response_format,
        user: request.user.as_deref().map(user),
        service_tier: request.service_tier.as_deref(),
        stream: request.stream.then_some(true),
        stream_options: request.stream.then_some(StreamOptions {
            include_usage: true,
        }),
    };
    if request.top_k.is_some() {
        notes.ignore("top_k");
    }
    if reasoning.refuses_sampling || !profile.takes_sampling {
        leave_out(&mut body.temperature, "temperature", notes);
        leave_out(&mut body.top_p, "top_p", notes);
    }
    if reasoning.refuses_penalties || !profile.takes_penalties {
        leave_out(&mut body.presence_penalty, "presence_penalty", notes);
        leave_out(&mut body.frequency_penalty, "frequency_penalty", notes);
    }
    if reasoning.refuses_choice {
        leave_out(&mut body.tool_choice, "tool_choice", notes);
    }
    body.adapt(profile, notes);
    write_body(&body, request.size_hint())
}

impl Body<'_> {
    /// Renames or leaves out the options that the provider does not know.
    fn adapt(&mut self, profile: Profile, notes: &mut Notes) {
        if profile.max_tokens_field == MaxTokensField::MaxCompletionTokens {
            self.max_completion_tokens = self.max_tokens.take();
        }
        match profile.seed_field {
            SeedField::Seed => {}
            SeedField::RandomSeed => self.random_seed = self.seed.take(),
            SeedField::Missing => leave_out(&mut self.seed, "seed", notes),
        }
        if profile.needs_top_p_if_greedy && self.temperature == Some(0.0) {
            self.top_p = Some(1.0);
        }
        if !profile.takes_stream_options {
            self.stream_options = None;
        }
        if !profile.takes_user {
            leave_out(&mut self.user, "user", notes);
        }
        if !profile.takes_service_tier {
            leave_out(&mut self.service_tier, "service_tier", notes);
        }
    }
}

fn leave_out<T>(field: &mut Option<T>, name: &str, notes: &mut Notes) {
    if field.take().is_some() {
        notes.ignore(name);
    }
}

/// Clients of other protocols send longer ids: Claude Code one of 160 bytes.
fn user(id: &str) -> Cow<'_, str> {
    match id.len() > USER_MAX {
        true => Cow::Owned(format!("{:016x}", fingerprint(id))),
        false => Cow::Borrowed(id),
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
