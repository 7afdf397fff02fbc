//! Reads requests.

use serde_json::value::RawValue;

use super::read_content::{ContentReader, cache_lifetime};
use super::read_tools::Tools;
use crate::anthropic::THREAD;
use crate::conversation::{
    Content, Effort, Fields, Message, Notes, OutputFormat, Reasoning, Request, Role, Tool,
    ToolChoice, TranslationError,
};
use crate::json_index::RawJson;
use crate::json_view as view;

/// The start of a system block in which Claude Code reports its version to Anthropic. It would
/// spoil other providers' caches of prompts.
const REPORT: &str = "x-anthropic-billing-header:";

/// The longest id of an end user that OpenAI takes, in characters.
const USER_MAX: usize = 64;

/// Fields that refer to something that only Anthropic has.
const BOUND: [(&str, &str); 5] = [
    ("container", "there is no container"),
    (THREAD, "the conversation is not stored"),
    ("compaction", "there is no compaction"),
    ("user_profile_id", "the profile is not known"),
    ("billing_policy", "the bill cannot go to somebody else"),
];

/// Reads the body of `POST /v1/messages`.
pub(crate) fn read_request(
    body: RawJson<'_>,
    notes: &mut Notes,
) -> Result<Request, TranslationError> {
    let mut fields = Fields::body(body)?;
    for (name, reason) in BOUND {
        if fields.raw(name).is_some() {
            return Err(TranslationError::unsupported(name, reason));
        }
    }
    let mut request = Request {
        max_output_tokens: fields.take("max_tokens")?,
        temperature: fields.take("temperature")?,
        top_p: fields.take("top_p")?,
        top_k: fields.take("top_k")?,
        stop: fields.take("stop_sequences")?.unwrap_or_default(),
        stream: fields.take("stream")?.unwrap_or(false),
        user: end_user(&mut fields, notes)?,
        service_tier: service_tier(&mut fields)?,
        ..Request::default()
    };
    if request.max_output_tokens == Some(0) {
        let reason = "the cache cannot be filled without a response";
        return Err(TranslationError::unsupported("max_tokens", reason));
    }
    check_place(&mut fields)?;
    (request.reasoning, request.format) = output(&mut fields, notes)?;
    let reasoning = &mut request.reasoning;
    if let (Some(budget), Some(most)) = (reasoning.budget_tokens, request.max_output_tokens)
        && budget.saturating_add(1) >= most
    {
        // The largest budget possible means no limit of its own, not the highest effort.
        reasoning.effort = reasoning.effort.or(Some(Effort::High));
    }
    let mut tools = Tools::read(fields.objects("tools")?, notes)?;
    if !fields.objects("mcp_servers")?.is_empty() {
        tools.host("mcp_servers".to_owned());
    }
    let mut reader = ContentReader::new(&mut tools, notes);
    let mut system = reader.parts(&mut fields, "system")?;
    system.retain(|part| !matches!(&part.content, Content::Text(text) if text.starts_with(REPORT)));
    if !system.is_empty() {
        request.messages.push(Message {
            role: Role::System,
            parts: system,
        });
    }
    read_messages(&mut fields, &mut reader, &mut request)?;
    request.tools = tools.finish(notes)?;
    (request.tool_choice, request.parallel_tool_calls) = tool_choice(&mut fields, &request.tools)?;
    if let Some(lifetime) = cache_lifetime(&mut fields)? {
        let last = request.messages.last_mut();
        if let Some(part) = last.and_then(|message| message.parts.last_mut()) {
            part.cache = Some(lifetime);
        }
    }
    fields.raw("model");
    if fields.take::<String>("speed")?.as_deref() == Some("fast") {
        notes.ignore("speed");
    }
    fields.ignore_rest(notes);
    Ok(request)
}

fn read_messages(
    fields: &mut Fields<'_>,
    reader: &mut ContentReader<'_>,
    request: &mut Request,
) -> Result<(), TranslationError> {
    let messages = fields.objects("messages")?;
    if messages.is_empty() {
        return Err(TranslationError::invalid("messages", "it is empty"));
    }
    let mut passing = Vec::new();
    for mut message in messages {
        let role = message.require_str("role")?;
        let role = match &*role {
            "user" => Role::User,
            "assistant" => Role::Assistant,
            "system" => Role::System,
            _ => {
                let reason = format!("unknown role '{role}'");
                return Err(TranslationError::invalid(message.path("role"), reason));
            }
        };
        let parts = reader.parts(&mut message, "content")?;
        if role == Role::User {
            // These system messages hold until the user's next message.
            for index in std::mem::take(&mut passing) {
                let passed: &mut Message = &mut request.messages[index];
                passed.parts.clear();
            }
        }
        if role == Role::System {
            if let Some(mut config) = message.object("output_config")?
                && let Some(effort) = effort(&mut config, reader.notes)?
                && request.reasoning.effort != Some(Effort::None)
            {
                request.reasoning.effort = Some(effort);
            }
            if message.take::<String>("clear_at")?.as_deref() == Some("next_user_message") {
                passing.push(request.messages.len());
            }
        }
        message.ignore_rest(reader.notes);
        request.messages.push(Message { role, parts });
    }
    request.messages.retain(|message| !message.parts.is_empty());
    Ok(())
}

/// Reads `metadata`.
fn end_user(
    fields: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Option<String>, TranslationError> {
    let Some(mut metadata) = fields.object("metadata")? else {
        return Ok(None);
    };
    let id: Option<String> = metadata.take("user_id")?;
    metadata.ignore_rest(notes);
    // Claude Code writes an object that also has the session, which changes.
    let device = |id: &str| view::field(id.as_bytes(), b"device_id").and_then(view::owned_text);
    let id = id.map(|id| device(&id).unwrap_or(id));
    Ok(id.map(|id| id.chars().take(USER_MAX).collect()))
}

fn service_tier(fields: &mut Fields<'_>) -> Result<Option<String>, TranslationError> {
    let tier: Option<String> = fields.take("service_tier")?;
    let tier = tier.filter(|tier| tier != "auto");
    Ok(tier.map(|tier| match &*tier {
        "standard_only" => "default".to_owned(),
        _ => tier,
    }))
}

/// Refuses requests that must be processed in some region.
fn check_place(fields: &mut Fields<'_>) -> Result<(), TranslationError> {
    match fields.take::<String>("inference_geo")?.as_deref() {
        None | Some("global") => Ok(()),
        Some(_) => Err(TranslationError::unsupported(
            "inference_geo",
            "the region cannot be chosen",
        )),
    }
}

/// Reads `thinking`, `output_config` and the older `output_format`.
fn output(
    fields: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<(Reasoning, OutputFormat), TranslationError> {
    let mut format = fields.object("output_format")?;
    let mut reasoning = Reasoning::default();
    if let Some(mut config) = fields.object("output_config")? {
        reasoning.effort = effort(&mut config, notes)?;
        format = config.object("format")?.or(format);
        config.ignore_rest(notes);
    }
    if let Some(mut thinking) = fields.object("thinking")? {
        let kind: String = thinking.require("type")?;
        let display: Option<String> = thinking.take("display")?;
        match &*kind {
            "enabled" => {
                reasoning.budget_tokens = thinking.take("budget_tokens")?;
                if reasoning.budget_tokens.is_none() {
                    reasoning.effort = reasoning.effort.or(Some(Effort::Medium));
                }
                reasoning.is_shown = display.is_none_or(|display| display == "summarized");
            }
            "adaptive" => {
                // Most models that think adaptively do so with this effort by default.
                reasoning.effort = reasoning.effort.or(Some(Effort::Medium));
                reasoning.is_shown = display.is_some_and(|display| display == "summarized");
            }
            "disabled" | "between_tools" => reasoning.effort = Some(Effort::None),
            _ => {
                let reason = format!("unknown type '{kind}'");
                return Err(TranslationError::invalid("thinking.type", reason));
            }
        }
        thinking.ignore_rest(notes);
    }
    let Some(mut format) = format else {
        return Ok((reasoning, OutputFormat::Text));
    };
    let schema: &RawValue = format.require("schema")?;
    let format = OutputFormat::JsonSchema {
        name: None,
        description: None,
        schema: schema.to_owned(),
        strict: Some(true),
    };
    Ok((reasoning, format))
}

/// Reads and removes `effort`. A word that is not known yet is listed.
fn effort(config: &mut Fields<'_>, notes: &mut Notes) -> Result<Option<Effort>, TranslationError> {
    let word: Option<String> = config.take("effort")?;
    let effort = word.as_deref().and_then(Effort::parse);
    if word.is_some() && effort.is_none() {
        notes.ignore("output_config.effort");
    }
    Ok(effort)
}

/// Reads `tool_choice`: the choice, and whether several calls are allowed.
fn tool_choice(
    fields: &mut Fields<'_>,
    tools: &[Tool],
) -> Result<(ToolChoice, Option<bool>), TranslationError> {
    let Some(mut choice) = fields.object("tool_choice")? else {
        return Ok((ToolChoice::Auto, None));
    };
    let one_call = choice.take("disable_parallel_tool_use")? == Some(true);
    let kind: String = choice.require("type")?;
    let read = match &*kind {
        "auto" => ToolChoice::Auto,
        "none" => ToolChoice::None,
        "any" => ToolChoice::Required,
        "tool" => {
            let name: String = choice.require("name")?;
            if !tools.iter().any(|tool| tool.name == name) {
                let reason = format!("the model does not have the tool '{name}'");
                return Err(TranslationError::unsupported("tool_choice.name", reason));
            }
            ToolChoice::Named(name)
        }
        _ => {
            let reason = format!("unknown type '{kind}'");
            return Err(TranslationError::invalid("tool_choice.type", reason));
        }
    };
    Ok((read, one_call.then_some(false)))
}
