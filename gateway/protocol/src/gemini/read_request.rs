//! Reads the body of `generateContent` and `streamGenerateContent`.

use serde_json::value::RawValue;

use super::object::Object;
use super::read_contents::Conversation;
use super::schema::json_schema;
use crate::conversation::{
    AllowedTools, Effort, Notes, OutputFormat, Reasoning, Request, Text, Tool, ToolChoice,
    ToolKind, TranslationError, limits,
};
use crate::json_index::RawJson;

/// Reads a request. The model's name and whether the response is streamed are in its path.
pub fn read_request(body: RawJson<'_>, notes: &mut Notes) -> Result<Request, TranslationError> {
    let mut body = Object::body(body)?;
    body.raw("model");
    for (field, reason) in [
        ("cachedContent", "the content is stored at Google"),
        (
            "continuationToken",
            "only the model that began a response can continue it",
        ),
    ] {
        if body.raw(field).is_some() {
            return Err(TranslationError::unsupported(field, reason));
        }
    }
    let mut request = Request::default();
    let mut conversation = Conversation::default();
    if let Some(instruction) = body.object("systemInstruction")? {
        conversation.read_system(instruction, notes)?;
    }
    let contents = body.objects("contents")?;
    if contents.is_empty() {
        return Err(TranslationError::invalid("contents", "it is required"));
    }
    for content in contents {
        conversation.read(content, notes)?;
    }
    request.messages = conversation.into_messages();
    request.tools = read_tools(body.objects("tools")?, notes)?;
    if let Some(config) = body.object("toolConfig")? {
        request.tool_choice = read_tool_config(config, notes)?;
    }
    if let Some(config) = body.object("generationConfig")? {
        read_generation_config(&mut request, config, notes)?;
    }
    let tier = body.word("serviceTier")?;
    request.service_tier = tier.map(|tier| match &*tier {
        "STANDARD" => "default".to_owned(),
        _ => tier.to_ascii_lowercase(),
    });
    body.ignore_rest(notes);
    Ok(request)
}

fn read_tools(tools: Vec<Object<'_>>, notes: &mut Notes) -> Result<Vec<Tool>, TranslationError> {
    let mut functions = Vec::new();
    let mut hosted = Vec::new();
    let mut schema_bytes = 0;
    for mut tool in tools {
        for function in tool.objects("functionDeclarations")? {
            functions.push(read_function(function, &mut schema_bytes, notes)?);
        }
        if !tool.is_empty() {
            hosted.push(tool);
        }
    }
    if functions.is_empty() && !hosted.is_empty() {
        let reason = "it has no tools that the provider runs";
        return Err(TranslationError::unsupported("tools", reason));
    }
    for tool in hosted {
        tool.ignore_rest(notes);
    }
    Ok(functions)
}

/// `schema_bytes` counts what has been converted.
fn read_function(
    mut function: Object<'_>,
    schema_bytes: &mut usize,
    notes: &mut Notes,
) -> Result<Tool, TranslationError> {
    let schema = function.raw("parametersJsonSchema").map(RawJson::boxed);
    let parameters = function
        .raw("parameters")
        .filter(|_| schema.is_none())
        .map(RawJson::boxed);
    *schema_bytes += parameters.as_deref().map_or(0, limits::schema_bytes);
    limits::check_schemas("tools", *schema_bytes)?;
    let tool = Tool {
        name: function.require("name")?,
        description: function
            .take::<Text>("description")?
            .filter(|it| !it.is_empty()),
        kind: ToolKind::Function {
            parameters: schema.or_else(|| parameters.as_deref().map(json_schema)),
            strict: None,
        },
        cache: None,
    };
    function.ignore_rest(notes);
    Ok(tool)
}

fn read_tool_config(
    mut config: Object<'_>,
    notes: &mut Notes,
) -> Result<ToolChoice, TranslationError> {
    let mut choice = ToolChoice::Auto;
    if let Some(mut calling) = config.object("functionCallingConfig")? {
        let mode = calling.word("mode")?;
        let names: Option<Vec<String>> = calling.take("allowedFunctionNames")?;
        let mut names = names.unwrap_or_default();
        choice = match mode.as_deref() {
            None | Some("AUTO") => ToolChoice::Auto,
            Some("NONE") => ToolChoice::None,
            Some("VALIDATED") if names.is_empty() => ToolChoice::Auto,
            Some("VALIDATED") => ToolChoice::Allowed(AllowedTools {
                names,
                required: false,
            }),
            Some("ANY") => match names.len() {
                0 => ToolChoice::Required,
                1 => ToolChoice::Named(names.remove(0)),
                _ => ToolChoice::Allowed(AllowedTools {
                    names,
                    required: true,
                }),
            },
            Some(_) => {
                let reason = "expected AUTO, ANY, NONE or VALIDATED";
                return Err(TranslationError::invalid(calling.path("mode"), reason));
            }
        };
        calling.ignore_rest(notes);
    }
    config.ignore_rest(notes);
    Ok(choice)
}

fn read_generation_config(
    request: &mut Request,
    mut config: Object<'_>,
    notes: &mut Notes,
) -> Result<(), TranslationError> {
    refuse_other_output(&mut config)?;
    request.max_output_tokens = config.count("maxOutputTokens")?;
    request.temperature = config.number("temperature")?;
    request.top_p = config.number("topP")?;
    request.top_k = config.count("topK")?;
    request.presence_penalty = config.number("presencePenalty")?;
    request.frequency_penalty = config.number("frequencyPenalty")?;
    request.seed = config.number("seed")?.map(|seed| seed as i64);
    request.stop = config.take("stopSequences")?.unwrap_or_default();
    request.format = read_format(&mut config, notes)?;
    if let Some(thinking) = config.object("thinkingConfig")? {
        request.reasoning = read_thinking(thinking, notes)?;
    }
    config.ignore_rest(notes);
    Ok(())
}

/// Refuses what only Google's models return.
fn refuse_other_output(config: &mut Object<'_>) -> Result<(), TranslationError> {
    let refuse = |config: &Object<'_>, field, reason| {
        Err(TranslationError::unsupported(config.path(field), reason))
    };
    if config.count("candidateCount")?.unwrap_or(1) > 1 {
        return refuse(config, "candidateCount", "only one response is possible");
    }
    let wants_logprobs: Option<bool> = config.take("responseLogprobs")?;
    if wants_logprobs == Some(true) || config.count("logprobs")?.unwrap_or(0) > 0 {
        return refuse(
            config,
            "responseLogprobs",
            "it does not return probabilities",
        );
    }
    let modalities: Option<Vec<String>> = config.take("responseModalities")?;
    let is_text = |it: &String| it.eq_ignore_ascii_case("text") || it.ends_with("UNSPECIFIED");
    if !modalities.unwrap_or_default().iter().all(is_text) {
        return refuse(config, "responseModalities", "it only writes text");
    }
    Ok(())
}

fn read_format(
    config: &mut Object<'_>,
    notes: &mut Notes,
) -> Result<OutputFormat, TranslationError> {
    let path = config.path("responseMimeType");
    let mut media_type = config.text("responseMimeType")?;
    let mut schema: Option<Box<RawValue>> = None;
    for field in ["responseJsonSchema", "_responseJsonSchema"] {
        schema = schema.or(config.raw(field).map(RawJson::boxed));
    }
    let converted = config.raw("responseSchema").map(RawJson::boxed);
    limits::check_schemas(
        "responseSchema",
        converted.as_deref().map_or(0, limits::schema_bytes),
    )?;
    schema = schema.or(converted.as_deref().map(json_schema));
    // The newer form of the same.
    if let Some(mut format) = config.object("responseFormat")? {
        if let Some(mut text) = format.object("text")? {
            media_type = text.text("mimeType")?.or(media_type);
            schema = text.raw("schema").map(RawJson::boxed).or(schema);
            text.ignore_rest(notes);
        }
        format.ignore_rest(notes);
    }
    let media_type = media_type.map(|it| it.to_ascii_lowercase().replace('_', "/"));
    match (media_type.as_deref(), schema) {
        (None | Some("application/json"), Some(schema)) => Ok(OutputFormat::JsonSchema {
            name: None,
            description: None,
            schema,
            strict: None,
        }),
        (Some("application/json"), None) => Ok(OutputFormat::JsonObject),
        (None | Some("text/plain"), _) => Ok(OutputFormat::Text),
        (Some(_), _) => Err(TranslationError::unsupported(
            path,
            "it only writes text and JSON",
        )),
    }
}

fn read_thinking(mut config: Object<'_>, notes: &mut Notes) -> Result<Reasoning, TranslationError> {
    let path = config.path("thinkingLevel");
    let mut effort = match config.word("thinkingLevel")? {
        None => None,
        Some(level) => {
            let effort = Effort::parse(&level);
            Some(effort.ok_or_else(|| TranslationError::invalid(path, "unknown level"))?)
        }
    };
    // -1 leaves it to the model.
    let budget = config.number("thinkingBudget")?.filter(|it| *it >= 0.0);
    if budget == Some(0.0) {
        effort = Some(Effort::None);
    }
    let is_shown = config.take("includeThoughts")?.unwrap_or(false);
    config.ignore_rest(notes);
    Ok(Reasoning {
        effort,
        budget_tokens: budget.map(|tokens| tokens as u64).filter(|it| *it > 0),
        is_shown,
    })
}
