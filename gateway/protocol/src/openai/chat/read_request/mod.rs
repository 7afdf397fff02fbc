//! Reads requests of clients.

mod messages;
mod parts;
mod tools;

use serde_json::value::RawValue;

use crate::conversation::{
    CacheLifetime, Effort, Fields, Notes, OutputFormat, Reasoning, Request, TranslationError,
};
use crate::json_index::RawJson;

/// Options that are listed unless they have their default value.
const OPTIONS: [(&str, &str); 4] = [
    ("logit_bias", "{}"),
    ("metadata", "{}"),
    ("store", "false"),
    ("verbosity", "\"medium\""),
];

/// Reads a request.
pub fn read_request(body: RawJson<'_>, notes: &mut Notes) -> Result<Request, TranslationError> {
    let mut fields = Fields::body(body)?;
    refuse_other_output(&mut fields)?;
    let newer = fields.take("max_completion_tokens")?;
    let older = fields.take("max_tokens")?;
    let identifier = fields.take("safety_identifier")?;
    let user = fields.take("user")?;
    let mut request = Request {
        messages: messages::read(&mut fields, notes)?,
        parallel_tool_calls: fields.take("parallel_tool_calls")?,
        max_output_tokens: newer.or(older),
        temperature: fields.take("temperature")?,
        top_p: fields.take("top_p")?,
        top_k: fields.take("top_k")?,
        presence_penalty: fields.take("presence_penalty")?,
        frequency_penalty: fields.take("frequency_penalty")?,
        seed: fields.take("seed")?,
        stop: stop(&mut fields)?,
        reasoning: reasoning(&mut fields)?,
        format: format(&mut fields, notes)?,
        user: identifier.or(user),
        service_tier: fields.take("service_tier")?,
        stream: fields.take("stream")?.unwrap_or_default(),
        ..Request::default()
    };
    request.service_tier = request.service_tier.filter(|tier| tier != "auto");
    tools::read(&mut fields, &mut request, notes)?;
    for (name, default) in OPTIONS {
        if fields.raw(name).is_some_and(|it| it.get() != default) {
            notes.ignore(name);
        }
    }
    for name in ["model", "stream_options"] {
        fields.raw(name);
    }
    fields.ignore_rest(notes);
    Ok(request)
}

/// Refuses requests for output that a translated response does not have.
fn refuse_other_output(fields: &mut Fields<'_>) -> Result<(), TranslationError> {
    let refuse = |field, reason| Err(TranslationError::unsupported(field, reason));
    if fields.take::<u64>("n")?.is_some_and(|n| n > 1) {
        return refuse("n", "it gives one choice only");
    }
    // Without `logprobs` the number has no effect.
    fields.raw("top_logprobs");
    if fields.take("logprobs")?.unwrap_or(false) {
        return refuse("logprobs", "it reports no probabilities");
    }
    let modalities: Option<Vec<String>> = fields.take("modalities")?;
    if modalities.is_some_and(|all| all.iter().any(|it| it != "text")) {
        return refuse("modalities", "it writes text only");
    }
    // It describes the audio, which is not requested.
    fields.raw("audio");
    match fields.raw("moderation") {
        Some(_) => refuse("moderation", "it has no moderation results"),
        None => Ok(()),
    }
}

fn stop(fields: &mut Fields<'_>) -> Result<Vec<String>, TranslationError> {
    let Some(value) = fields.raw("stop") else {
        return Ok(Vec::new());
    };
    let one = serde_json::from_str(value.get()).map(|text| vec![text]);
    one.or_else(|_| serde_json::from_str(value.get()))
        .map_err(|_| TranslationError::invalid("stop", "expected a string or a list of strings"))
}

/// Reads `reasoning_effort`, and what clients of OpenRouter (`reasoning`), LiteLLM and DeepSeek
/// (`thinking`) send instead.
fn reasoning(fields: &mut Fields<'_>) -> Result<Reasoning, TranslationError> {
    let mut reasoning = Reasoning::default();
    let mut is_hidden = false;
    if let Some(mut thinking) = fields.object("thinking")? {
        let kind: Option<String> = thinking.take("type")?;
        reasoning.budget_tokens = thinking.take("budget_tokens")?;
        if kind.as_deref() == Some("disabled") {
            reasoning.effort = Some(Effort::None);
        }
    }
    if let Some(mut options) = fields.object("reasoning")? {
        reasoning.budget_tokens = options.take("max_tokens")?.or(reasoning.budget_tokens);
        reasoning.effort = effort(&mut options, "effort")?.or(reasoning.effort);
        if options.take("enabled")? == Some(false) {
            reasoning.effort = Some(Effort::None);
        }
        is_hidden = options.take("exclude")?.unwrap_or(false);
    }
    reasoning.effort = effort(fields, "reasoning_effort")?.or(reasoning.effort);
    let is_wanted = reasoning.effort.is_some() || reasoning.budget_tokens.is_some();
    // Servers that reason on request send the reasoning without being asked for it.
    reasoning.is_shown = is_wanted && !is_hidden && reasoning.effort != Some(Effort::None);
    Ok(reasoning)
}

/// Reads an effort. LiteLLM's clients may send it within an object.
fn effort(fields: &mut Fields<'_>, name: &str) -> Result<Option<Effort>, TranslationError> {
    let (mut path, mut value) = (fields.path(name), fields.raw(name));
    if let Some(object) = value.filter(|value| value.get().starts_with('{')) {
        let mut object = Fields::new(path, object)?;
        (path, value) = (object.path("effort"), object.raw("effort"));
    }
    let Some(value) = value else {
        return Ok(None);
    };
    let word: String = serde_json::from_str(value.get())
        .map_err(|_| TranslationError::invalid(&path, "expected a string"))?;
    match Effort::parse(&word) {
        None if matches!(&*word, "auto" | "default") => Ok(None),
        None => Err(TranslationError::invalid(path, "unknown effort")),
        effort => Ok(effort),
    }
}

fn format(fields: &mut Fields<'_>, notes: &mut Notes) -> Result<OutputFormat, TranslationError> {
    let Some(mut format) = fields.object("response_format")? else {
        return Ok(OutputFormat::Text);
    };
    let kind: String = format.require("type")?;
    let read = match &*kind {
        "text" => OutputFormat::Text,
        "json_object" => OutputFormat::JsonObject,
        "json_schema" => {
            let mut options = format.require_object("json_schema")?;
            let schema: Option<Box<RawValue>> = options.take("schema")?;
            let read = match schema {
                None => OutputFormat::JsonObject,
                Some(schema) => OutputFormat::JsonSchema {
                    name: options.take("name")?,
                    description: options.take("description")?,
                    schema,
                    strict: options.take("strict")?,
                },
            };
            options.ignore_rest(notes);
            read
        }
        _ => {
            let reason = "it writes text and JSON only";
            return Err(TranslationError::unsupported(format.path("type"), reason));
        }
    };
    format.ignore_rest(notes);
    Ok(read)
}

/// Takes the mark that the prompt up to here is to be cached: Anthropic's, which clients of LiteLLM
/// and OpenRouter send, or OpenAI's.
fn cache(fields: &mut Fields<'_>) -> Result<Option<CacheLifetime>, TranslationError> {
    let mut lifetime = None;
    for name in ["prompt_cache_breakpoint", "cache_control"] {
        if let Some(mut mark) = fields.object(name)? {
            let ttl: Option<String> = mark.take("ttl")?;
            lifetime = Some(match ttl.as_deref() {
                Some("1h" | "12h") => CacheLifetime::Hour,
                _ => CacheLifetime::Short,
            });
        }
    }
    Ok(lifetime)
}

#[cfg(test)]
mod tests;
