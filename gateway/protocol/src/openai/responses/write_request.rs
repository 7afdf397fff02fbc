//! Writes requests for OpenAI's Responses API from the neutral conversation model.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::value::RawValue;

use super::write_input::{ID_MAX, InputPart, Item, short_id, write_input};
use crate::conversation::{
    Effort, Notes, OutputFormat, Request, StopFilter, Target, Text, Tool, ToolChoice, ToolKind,
    TranslationError, identifier, mentions_json, schema, write_body,
};
use crate::openai::model::ReasoningModel;
use crate::parameter_rules::Parameters;
use crate::{ApiOperation, json_view};

/// The smallest `max_output_tokens` that the API accepts.
const OUTPUT_TOKENS_MIN: u64 = 16;

/// The longest name of a tool, in bytes.
const NAME_MAX: usize = 128;

#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
struct Body<'a> {
    model: &'a str,
    input: Vec<Item<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tools: Vec<ToolBody<'a>>,
    tool_choice: Option<ChoiceBody<'a>>,
    parallel_tool_calls: Option<bool>,
    max_output_tokens: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    include: Vec<&'static str>,
    text: Option<TextBody<'a>>,
    user: Option<Cow<'a, str>>,
    service_tier: Option<&'a str>,
    store: bool,
    stream: bool,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum ToolBody<'a> {
    Function {
        name: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        description: Option<&'a Text>,
        parameters: Cow<'a, RawValue>,
        strict: bool,
    },
    Custom {
        name: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        description: Option<&'a Text>,
    },
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ChoiceBody<'a> {
    Word(&'static str),
    Tool(ToolRef<'a>),
    Allowed {
        r#type: &'static str,
        mode: &'static str,
        tools: Vec<ToolRef<'a>>,
    },
}

#[derive(Debug, Serialize)]
struct ToolRef<'a> {
    r#type: &'static str,
    name: &'a str,
}

#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
struct ReasoningBody {
    effort: Option<&'static str>,
    summary: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct TextBody<'a> {
    format: FormatBody<'a>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum FormatBody<'a> {
    JsonObject,
    JsonSchema {
        name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        description: Option<&'a str>,
        schema: &'a RawValue,
        #[serde(skip_serializing_if = "Option::is_none")]
        strict: Option<bool>,
    },
}

/// Writes the body of `POST /v1/responses`.
pub fn write_request(
    request: &Request,
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<Vec<u8>, TranslationError> {
    if !request.stop.is_empty() {
        return Err(StopFilter::refusal());
    }
    let model = ReasoningModel::of(target.base_model);
    let (reasoning, include) = write_reasoning(request, model, notes);
    note_missing_parameters(request, notes);
    // System messages stay in `input`, because newer models do not cache `instructions`.
    let mut input = write_input(&request.messages)?;
    if matches!(request.format, OutputFormat::JsonObject)
        && !mentions_json(&request.messages)
        && let Some(text) = request.format.instruction()
    {
        // The API refuses JSON mode unless the input mentions JSON. The instruction goes first, because at
        // the end it would spoil the prompt cache for the next turn.
        let text = text.into();
        let content = vec![InputPart::InputText { text }];
        let role = "developer";
        input.insert(0, Item::Message { role, content });
    }
    let has_tools = !request.tools.is_empty();
    let body = Body {
        model: target.model,
        input,
        tools: request
            .tools
            .iter()
            .map(write_tool)
            .collect::<Result<_, _>>()?,
        tool_choice: has_tools.then(|| write_choice(request)),
        parallel_tool_calls: request.parallel_tool_calls.filter(|_| has_tools),
        max_output_tokens: request.max_output_tokens.map(|asked| {
            let most = target.max_output_tokens.unwrap_or(u64::MAX);
            asked.min(most).max(OUTPUT_TOKENS_MIN)
        }),
        include,
        text: write_format(&request.format),
        user: request.user.as_deref().map(short_id),
        service_tier: request.service_tier.as_deref(),
        store: false,
        stream: request.stream,
    };
    let parameters = Parameters::of_translation(target, has_tools)
        .with("temperature", request.temperature)
        .with("top_p", request.top_p)
        .with("reasoning", reasoning);
    Ok(parameters.write(
        ApiOperation::Responses,
        write_body(&body, request.size_hint())?,
        notes,
    ))
}

/// Writes a Responses request for the chat completion `chat`, and copies the prompt cache options that only
/// these two APIs have.
pub fn write_chat_request(
    mut request: Request,
    chat: &[u8],
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<Vec<u8>, TranslationError> {
    // Request no reasoning summary: chat completions have none, and OpenAI refuses summaries to unverified
    // organizations.
    request.reasoning.is_shown = false;
    let mut body = write_request(&request, target, notes)?;
    // `prompt_cache_options` is not copied. Its explicit mode caches only up to breakpoints marked in the
    // prompt, and those are not translated.
    for name in ["prompt_cache_key", "prompt_cache_retention"] {
        if let Some(value) = json_view::field(chat, name.as_bytes()) {
            body.pop();
            body.extend([b",\"", name.as_bytes(), b"\":", value, b"}"].concat());
            notes.unlist(name);
        }
    }
    Ok(body)
}

fn write_reasoning(
    request: &Request,
    model: ReasoningModel,
    notes: &mut Notes,
) -> (Option<ReasoningBody>, Vec<&'static str>) {
    let asked = request.reasoning;
    let budget = asked.budget_tokens.map(Effort::from_budget);
    let wanted = asked.effort.or(budget);
    let effort = wanted.and_then(|effort| model.effort(effort));
    if effort.is_none() && wanted.is_some_and(|effort| effort != Effort::None) {
        notes.ignore("reasoning");
    }
    let reasons = match model {
        ReasoningModel::Never => false,
        ReasoningModel::Between(..) => true,
        ReasoningModel::Unknown => wanted.is_some() || asked.is_shown,
    };
    if !reasons {
        return (None, Vec::new());
    }
    let body = ReasoningBody {
        effort: effort.map(Effort::as_str),
        summary: asked.is_shown.then_some("auto"),
    };
    let is_empty = body.effort.is_none() && body.summary.is_none();
    // Nothing is stored, so the client must return the reasoning with the next request.
    let include = vec!["reasoning.encrypted_content"];
    ((!is_empty).then_some(body), include)
}

/// Lists in `notes` the request's parameters that the Responses API lacks.
fn note_missing_parameters(request: &Request, notes: &mut Notes) {
    let is_set = |value: Option<f64>, default: f64| value.is_some_and(|value| value != default);
    for (name, is_lost) in [
        ("top_k", request.top_k.is_some()),
        ("seed", request.seed.is_some()),
        ("presence_penalty", is_set(request.presence_penalty, 0.0)),
        ("frequency_penalty", is_set(request.frequency_penalty, 0.0)),
    ] {
        if is_lost {
            notes.ignore(name);
        }
    }
}

fn write_tool(tool: &Tool) -> Result<ToolBody<'_>, TranslationError> {
    if !identifier::is_plain(&tool.name, NAME_MAX) {
        let why = "names have up to 128 letters, digits, '_' and '-'";
        return Err(TranslationError::unsupported("tools[].name", why));
    }
    let name = &*tool.name;
    let description = tool.description.as_ref();
    let ToolKind::Function { parameters, strict } = &tool.kind else {
        return Ok(ToolBody::Custom { name, description });
    };
    let given = parameters.as_deref().filter(|schema| schema.get() != "{}");
    let parameters = match given {
        Some(_) => schema::object(given),
        None => {
            let empty =
                r#"{"type":"object","properties":{},"additionalProperties":false}"#.to_owned();
            let empty = RawValue::from_string(empty);
            Cow::Owned(empty.map_err(|error| {
                TranslationError::invalid("tools[].parameters", error.to_string())
            })?)
        }
    };
    Ok(ToolBody::Function {
        name,
        description,
        parameters,
        // The API defaults to strict mode, which refuses schemas with optional properties.
        strict: strict.unwrap_or(false),
    })
}

fn write_choice(request: &Request) -> ChoiceBody<'_> {
    let tool_ref = |name| {
        let mut tools = request.tools.iter();
        let tool = tools.find(|tool| tool.name == name);
        let is_custom = tool.is_some_and(|tool| matches!(tool.kind, ToolKind::Custom));
        ToolRef {
            r#type: if is_custom { "custom" } else { "function" },
            name,
        }
    };
    match &request.tool_choice {
        ToolChoice::Auto => ChoiceBody::Word("auto"),
        ToolChoice::None => ChoiceBody::Word("none"),
        ToolChoice::Required => ChoiceBody::Word("required"),
        ToolChoice::Named(name) => ChoiceBody::Tool(tool_ref(name)),
        ToolChoice::Allowed(allowed) => ChoiceBody::Allowed {
            r#type: "allowed_tools",
            mode: if allowed.required { "required" } else { "auto" },
            tools: allowed.names.iter().map(|name| tool_ref(name)).collect(),
        },
    }
}

fn write_format(format: &OutputFormat) -> Option<TextBody<'_>> {
    let format = match format {
        OutputFormat::Text => return None,
        OutputFormat::JsonObject => FormatBody::JsonObject,
        OutputFormat::JsonSchema {
            name,
            description,
            schema,
            strict,
        } => {
            let name = name.as_deref().filter(|name| !name.is_empty());
            FormatBody::JsonSchema {
                name: identifier::sanitized(name.unwrap_or("answer"), ID_MAX).into_owned(),
                description: description.as_deref(),
                schema,
                strict: *strict,
            }
        }
    };
    Some(TextBody { format })
}
