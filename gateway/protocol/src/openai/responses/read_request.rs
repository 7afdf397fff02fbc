//! Reads requests.

use super::read_input::{Input, lifetime, read_effort};
use super::read_tools::ToolSet;
use crate::conversation::{
    CacheLifetime, Content, Fields, Items, Message, Notes, OutputFormat, Reasoning, Request, Role,
    TranslationError,
};
use crate::json_index::RawJson;

/// Fields that ask for what only OpenAI has.
const REFUSED: [(&str, &str); 5] = [
    ("previous_response_id", "responses are not stored"),
    ("conversation", "conversations are not stored"),
    ("prompt", "prompts that OpenAI stores cannot be read"),
    ("moderation", "there is no moderation"),
    ("top_logprobs", "there are no log probabilities"),
];

/// Reads a request.
pub fn read_request(body: RawJson<'_>, notes: &mut Notes) -> Result<Request, TranslationError> {
    let mut body = Fields::body(body)?;
    refuse(&mut body)?;
    for name in ["model", "stream_options"] {
        body.raw(name);
    }
    let (lifetime, caches) = read_cache_options(&mut body, notes)?;
    let mut input = Input {
        messages: Vec::new(),
        tools: ToolSet::default(),
        effort: None,
        lifetime,
    };
    input.tools.read(body.objects("tools")?, notes)?;
    if let Some(text) = body
        .take::<String>("instructions")?
        .filter(|text| !text.is_empty())
    {
        input.push(Role::System, [Content::Text(text.into()).into()]);
    }
    match body.items("input")? {
        None => return Err(TranslationError::invalid("input", "it is required")),
        Some(Items::Text(text)) => input.push(Role::User, [Content::Text(text).into()]),
        Some(Items::Objects(items)) => {
            for item in items {
                input.read_item(item, notes)?;
            }
        }
    }
    if caches {
        mark_prompt(&mut input.messages, lifetime);
    }
    let mut reasoning = read_reasoning(&mut body, notes)?;
    reasoning.effort = input.effort.or(reasoning.effort);
    let request = Request {
        tool_choice: input.tools.read_choice(&mut body, notes)?,
        tools: input.tools.tools,
        messages: input.messages,
        parallel_tool_calls: body.take("parallel_tool_calls")?,
        max_output_tokens: body.take("max_output_tokens")?,
        temperature: body.take("temperature")?,
        top_p: body.take("top_p")?,
        reasoning,
        format: read_format(&mut body, notes)?,
        user: read_user(&mut body)?,
        service_tier: body
            .take("service_tier")?
            .filter(|tier: &String| tier != "auto"),
        stream: body.take("stream")?.unwrap_or_default(),
        ..Request::default()
    };
    body.ignore_rest(notes);
    Ok(request)
}

fn refuse(body: &mut Fields<'_>) -> Result<(), TranslationError> {
    for (name, why) in REFUSED {
        if body.raw(name).is_some_and(|value| value.get() != "0") {
            return Err(TranslationError::unsupported(name, why));
        }
    }
    if body.take("background")? == Some(true) {
        let why = "responses are not stored";
        return Err(TranslationError::unsupported("background", why));
    }
    if body.take("generate")? == Some(false) {
        let why = "a response is always generated";
        return Err(TranslationError::unsupported("generate", why));
    }
    Ok(())
}

/// Reads fields whose usual value has no effect, and the options of the prompt's cache. Returns how
/// long prompts are cached, and whether they are without marks.
fn read_cache_options(
    body: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<(CacheLifetime, bool), TranslationError> {
    if body.take("store")? == Some(true) {
        notes.ignore("store");
    }
    if body
        .raw("metadata")
        .is_some_and(|value| value.get() != "{}")
    {
        notes.ignore("metadata");
    }
    if body.take::<String>("truncation")?.as_deref() == Some("auto") {
        notes.ignore("truncation");
    }
    for value in body.take::<Vec<String>>("include")?.unwrap_or_default() {
        match &*value {
            "reasoning.encrypted_content" => {}
            "message.output_text.logprobs" => {
                let why = "there are no log probabilities";
                return Err(TranslationError::unsupported("include", why));
            }
            _ => notes.ignore("include"),
        }
    }
    let mut ttl: Option<String> = body.take("prompt_cache_retention")?;
    let mut is_explicit = false;
    if let Some(mut options) = body.object("prompt_cache_options")? {
        ttl = options.take("ttl")?.or(ttl);
        is_explicit = options.take::<String>("mode")?.as_deref() == Some("explicit");
        options.ignore_rest(notes);
    }
    let lifetime = ttl.map_or(CacheLifetime::Short, |ttl| lifetime(&ttl));
    Ok((lifetime, !is_explicit))
}

/// This API caches prompts by itself. Providers that only cache what is marked need marks: after
/// the instructions, which other conversations share, at the end, which the next request repeats,
/// and where the last request ended.
fn mark_prompt(messages: &mut [Message], lifetime: CacheLifetime) {
    let mut parts = messages.iter().flat_map(|message| &message.parts);
    if parts.any(|part| part.cache.is_some()) {
        return;
    }
    let first = messages.first_mut();
    let instructions = first.filter(|message| message.role == Role::System);
    if let Some(part) = instructions.and_then(|message| message.parts.last_mut()) {
        part.cache = Some(lifetime);
    }
    let users = messages.iter_mut().rev();
    let users = users.filter(|message| message.role == Role::User);
    for part in users.take(2).filter_map(|message| message.parts.last_mut()) {
        part.cache = Some(lifetime);
    }
}

fn read_reasoning(body: &mut Fields<'_>, notes: &mut Notes) -> Result<Reasoning, TranslationError> {
    let Some(mut reasoning) = body.object("reasoning")? else {
        return Ok(Reasoning::default());
    };
    let summaries = [reasoning.raw("summary"), reasoning.raw("generate_summary")];
    let read = Reasoning {
        effort: read_effort(&mut reasoning, notes)?,
        budget_tokens: None,
        is_shown: summaries.iter().any(Option::is_some),
    };
    reasoning.ignore_rest(notes);
    Ok(read)
}

fn read_format(body: &mut Fields<'_>, notes: &mut Notes) -> Result<OutputFormat, TranslationError> {
    let Some(mut text) = body.object("text")? else {
        return Ok(OutputFormat::Text);
    };
    let format = text.object("format")?;
    if text
        .take::<String>("verbosity")?
        .is_some_and(|verbosity| verbosity != "medium")
    {
        notes.ignore("text.verbosity");
    }
    text.ignore_rest(notes);
    let Some(mut format) = format else {
        return Ok(OutputFormat::Text);
    };
    Ok(match &*format.require::<String>("type")? {
        "text" => OutputFormat::Text,
        "json_object" => OutputFormat::JsonObject,
        "json_schema" => {
            let schema = format.raw("schema");
            let why = "it is required";
            let schema =
                schema.ok_or_else(|| TranslationError::invalid(format.path("schema"), why))?;
            OutputFormat::JsonSchema {
                name: format.take("name")?,
                description: format.take("description")?,
                schema: schema.boxed(),
                strict: format.take("strict")?,
            }
        }
        _ => {
            let why = "only text and JSON can be written";
            return Err(TranslationError::unsupported(format.path("type"), why));
        }
    })
}

fn read_user(body: &mut Fields<'_>) -> Result<Option<String>, TranslationError> {
    let user: Option<String> = body.take("user")?;
    Ok(body.take("safety_identifier")?.or(user))
}
