//! Writes requests for Anthropic's Messages API from the neutral conversation model.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::value::RawValue;

use super::output_schema;
use super::write_content::{Block, BlockKind, CacheControl, Turn, write_turns};
use crate::ApiOperation;
use crate::anthropic::call_instruction;
use crate::anthropic::model::Model;
use crate::conversation::{
    self, Content, Effort, Message, Notes, OutputFormat, Reasoning, Request, Role, Target, Text,
    Tool, ToolChoice, ToolKind, TranslationError, identifier, schema, write_body,
};
use crate::parameter_rules::Parameters;

/// The longest `metadata.user_id` that the API accepts, in characters.
const USER_MAX: usize = 256;

/// The longest tool name that the API accepts, in bytes.
const NAME_MAX: usize = 128;

/// The smallest `thinking.budget_tokens` that the API accepts.
const BUDGET_MIN: u64 = 1_024;

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
struct Body<'a> {
    model: &'a str,
    max_tokens: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    system: Vec<Block<'a>>,
    messages: Vec<Turn<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tools: Vec<ToolBody<'a>>,
    tool_choice: Option<ToolChoiceBody<'a>>,
    #[serde(skip_serializing_if = "OutputConfig::is_empty")]
    output_config: OutputConfig,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stop_sequences: Vec<&'a str>,
    metadata: Option<Metadata<'a>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stream: bool,
}

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
struct ToolBody<'a> {
    name: Cow<'a, str>,
    description: Option<&'a Text>,
    input_schema: Cow<'a, RawValue>,
    cache_control: Option<CacheControl>,
}

/// Anthropic's `tool_choice`. Bedrock's Converse requests for Claude use this type too.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct ToolChoiceBody<'a> {
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disable_parallel_tool_use: bool,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Thinking {
    Adaptive {
        #[serde(skip_serializing_if = "Option::is_none")]
        display: Option<&'static str>,
    },
    Enabled {
        budget_tokens: u64,
    },
    Disabled,
}

#[serde_with::skip_serializing_none]
#[derive(Default, Serialize)]
struct OutputConfig {
    effort: Option<&'static str>,
    format: Option<Format>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "json_schema")]
struct Format {
    schema: Box<RawValue>,
}

#[derive(Serialize)]
struct Metadata<'a> {
    user_id: &'a str,
}

impl OutputConfig {
    fn is_empty(&self) -> bool {
        self.effort.is_none() && self.format.is_none()
    }
}

/// Writes the body of `POST /v1/messages`.
pub(crate) fn write_request(
    request: &Request,
    target: Target<'_>,
    notes: &mut Notes,
) -> Result<Vec<u8>, TranslationError> {
    let model = Model::for_target(target);
    let leading = request.messages.iter();
    let leading = leading.take_while(|message| message.role == Role::System);
    let (leading, messages) = request.messages.split_at(leading.count());
    let mut system = write_system(leading)?;
    let mut messages = write_turns(messages, model, notes)?;
    set_ends(&mut messages, model);
    let (tools, tool_choice) = write_tools(request, model, &messages, &mut system, notes)?;
    let format = write_format(&request.format, model, &mut system, notes);

    let max_tokens = request.max_output_tokens.or(target.max_output_tokens);
    let max_tokens = max_tokens.unwrap_or(model.default_max_tokens());
    let max_tokens = max_tokens.min(target.max_output_tokens.unwrap_or(u64::MAX));
    let is_forced = matches!(&tool_choice, Some(choice) if matches!(choice.kind, "any" | "tool"));
    let may_budget = !is_forced && may_begin_to_think(&messages);
    let (thinking, effort) =
        write_thinking(request.reasoning, model, max_tokens, may_budget, notes);

    let mut body = Body {
        model: target.model,
        max_tokens,
        system,
        messages,
        tools,
        tool_choice,
        output_config: OutputConfig { effort, format },
        stop_sequences: Vec::new(),
        metadata: None,
        stream: request.stream,
    };
    write_rest(request, &mut body, notes);
    place_breakpoints(&mut body, notes);
    // A `temperature` or `top_p` of 1 is the default, so it is left out.
    let parameters = Parameters::of_translation(target, !body.tools.is_empty())
        .with("thinking", thinking)
        .with(
            "temperature",
            request.temperature.filter(|value| *value != 1.0),
        )
        .with("top_p", request.top_p.filter(|value| *value < 1.0))
        .with("top_k", request.top_k);
    Ok(parameters.write(
        ApiOperation::Messages,
        write_body(&body, request.size_hint())?,
        notes,
    ))
}

fn write_system(messages: &[Message]) -> Result<Vec<Block<'_>>, TranslationError> {
    let mut system = Vec::new();
    for part in messages.iter().flat_map(|message| &message.parts) {
        match &part.content {
            Content::Text(text) if text.is_blank() => {}
            Content::Text(text) => system.push(Block {
                kind: BlockKind::text(text),
                cache_control: part.cache.map(Into::into),
            }),
            _ => {
                let reason = "system messages have text only";
                return Err(TranslationError::unsupported("messages[].content", reason));
            }
        }
    }
    Ok(system)
}

/// Adds user messages where the API requires them: at the start of the conversation, and at the end unless
/// the model can continue its own message.
fn set_ends(messages: &mut Vec<Turn<'_>>, model: Model) {
    let say = |text: &'static str| Turn {
        role: Turn::USER,
        content: vec![BlockKind::text(text).into()],
    };
    if messages
        .first()
        .is_none_or(|first| first.role == Turn::ASSISTANT)
    {
        messages.insert(0, say("Begin."));
    }
    let Some(last) = messages
        .last_mut()
        .filter(|last| last.role == Turn::ASSISTANT)
    else {
        return;
    };
    if !model.takes_prefill() {
        messages.push(say("Continue."));
    } else if let Some(Block {
        kind: BlockKind::Text { text },
        ..
    }) = last.content.last_mut()
    {
        *text = text.trim_end().into();
    }
}

/// Writes `tools` and `tool_choice`.
fn write_tools<'a>(
    request: &'a Request,
    model: Model,
    messages: &[Turn<'_>],
    system: &mut Vec<Block<'a>>,
    notes: &mut Notes,
) -> Result<(Vec<ToolBody<'a>>, Option<ToolChoiceBody<'a>>), TranslationError> {
    let allowed: Option<BTreeSet<&String>> = match &request.tool_choice {
        ToolChoice::Allowed(allowed) => Some(allowed.names.iter().collect()),
        _ => None,
    };
    let is_allowed = |tool: &&Tool| allowed.as_ref().is_none_or(|it| it.contains(&tool.name));
    let tools = request.tools.iter().filter(is_allowed);
    let tools: Result<Vec<_>, _> = tools.map(|tool| write_tool(tool, notes)).collect();
    let mut tools = tools?;
    let mut choice = ToolChoiceBody {
        kind: "auto",
        name: None,
        disable_parallel_tool_use: request.parallel_tool_calls == Some(false),
    };
    match &request.tool_choice {
        _ if tools.is_empty() => {
            // The API requires definitions for the tools of earlier calls, even if no further call is
            // allowed.
            tools = past_tools(messages);
            choice.kind = "none";
        }
        ToolChoice::Auto => {}
        ToolChoice::None => choice.kind = "none",
        ToolChoice::Required => choice.kind = "any",
        ToolChoice::Allowed(allowed) if allowed.required => choice.kind = "any",
        ToolChoice::Allowed(_) => {}
        ToolChoice::Named(name) => (choice.kind, choice.name) = ("tool", Some(name.as_str())),
    }
    if matches!(choice.kind, "any" | "tool") && !model.takes_forced_tools() {
        notes.ignore("tool_choice");
        if let Some(name) = choice.name.take() {
            system.push(BlockKind::text(call_instruction(name)).into());
        }
        choice.kind = "auto";
    }
    choice.disable_parallel_tool_use &= choice.kind != "none";
    let is_default = choice.kind == "auto" && !choice.disable_parallel_tool_use;
    let choice = (!tools.is_empty() && !is_default).then_some(choice);
    Ok((tools, choice))
}

fn write_tool<'a>(tool: &'a Tool, notes: &mut Notes) -> Result<ToolBody<'a>, TranslationError> {
    if !identifier::is_plain(&tool.name, NAME_MAX) {
        let reason = format!("names have up to {NAME_MAX} letters, digits, '_' and '-'");
        return Err(TranslationError::unsupported("tools[].name", reason));
    }
    let input_schema = match &tool.kind {
        ToolKind::Function { parameters, strict } => {
            // The API compiles strict schemas, and refuses a request if they are too many or too complex.
            // Claude follows schemas well without strict mode.
            if *strict == Some(true) {
                notes.ignore("tools[].strict");
            }
            schema::flat_object(parameters.as_deref())
        }
        ToolKind::Custom => schema::any_text(),
    };
    Ok(ToolBody {
        name: Cow::Borrowed(&tool.name),
        description: tool.description.as_ref().filter(|text| !text.is_empty()),
        input_schema,
        cache_control: tool.cache.map(Into::into),
    })
}

/// Returns placeholder definitions for the tools that earlier messages have called.
fn past_tools<'a>(messages: &[Turn<'_>]) -> Vec<ToolBody<'a>> {
    let blocks = messages.iter().flat_map(|turn| &turn.content);
    let names: BTreeSet<&String> = blocks
        .filter_map(|block| match &block.kind {
            BlockKind::ToolUse { name, .. } => Some(name),
            _ => None,
        })
        .collect();
    let tools = names.into_iter().map(|name| ToolBody {
        name: Cow::Owned(name.clone()),
        description: None,
        input_schema: schema::object(None),
        cache_control: None,
    });
    tools.collect()
}

/// Returns the structured output format. If the API cannot enforce the format, an instruction is added to the
/// system prompt instead.
fn write_format(
    format: &OutputFormat,
    model: Model,
    system: &mut Vec<Block<'_>>,
    notes: &mut Notes,
) -> Option<Format> {
    if let OutputFormat::JsonSchema {
        schema,
        description,
        ..
    } = format
    {
        if description.is_some() {
            notes.ignore("response_format.description");
        }
        let accepted = model
            .takes_schemas()
            .then(|| output_schema::accepted(schema));
        if let Some(schema) = accepted.flatten() {
            return Some(Format { schema });
        }
        notes.ignore("response_format");
    }
    system.push(BlockKind::text(format.instruction()?).into());
    None
}

/// Returns the values of `thinking` and `output_config.effort`. `may_budget` is true if the API allows
/// thinking with a token budget at this point of the conversation.
fn write_thinking(
    wanted: Reasoning,
    model: Model,
    max_tokens: u64,
    may_budget: bool,
    notes: &mut Notes,
) -> (Option<Thinking>, Option<&'static str>) {
    let effort = match wanted.budget_tokens {
        Some(0) => Some(Effort::None),
        Some(tokens) => {
            let effort = wanted.effort.filter(|effort| *effort != Effort::None);
            effort.or(Some(Effort::from_budget(tokens)))
        }
        None => wanted.effort,
    };
    if effort.is_none() && !wanted.is_shown {
        return (None, None);
    }
    if effort == Some(Effort::None) {
        if model.thinks_always() {
            notes.ignore("reasoning");
            return (None, Some("low"));
        }
        return (model.is_adaptive().then_some(Thinking::Disabled), None);
    }
    if model.is_adaptive() {
        let effort = effort.and_then(|effort| model.effort(effort));
        let display = wanted.is_shown.then_some("summarized");
        let thinking = Thinking::Adaptive { display };
        return (Some(thinking), effort.map(Effort::as_str));
    }
    let budget = thinking_budget(
        wanted.budget_tokens,
        effort.unwrap_or(Effort::Medium),
        max_tokens,
    );
    let Some(budget_tokens) = budget.filter(|_| model.thinks() && may_budget) else {
        notes.ignore("reasoning");
        return (None, None);
    };
    (Some(Thinking::Enabled { budget_tokens }), None)
}

/// Returns the tokens for thinking: the client's `own` number if it fits, else one that leaves a quarter
/// of `max_tokens` for the response. `None` if there is no room to think.
pub(crate) fn thinking_budget(own: Option<u64>, effort: Effort, max_tokens: u64) -> Option<u64> {
    let most = max_tokens - max_tokens / 4;
    let own = own.filter(|tokens| *tokens < max_tokens);
    let budget = own
        .unwrap_or(effort.budget_tokens().min(most))
        .max(BUDGET_MIN);
    (budget <= most.max(own.unwrap_or(0))).then_some(budget)
}

/// Returns true if thinking with a budget may be turned on. The API refuses that in the middle of the model's
/// turn, which includes its tool calls and their results.
fn may_begin_to_think(messages: &[Turn<'_>]) -> bool {
    let thought = |turn: &Turn<'_>| {
        let first = turn.content.first().map(|block| &block.kind);
        matches!(
            first,
            Some(BlockKind::Thinking { .. } | BlockKind::RedactedThinking { .. })
        )
    };
    let has_results = |turn: &Turn<'_>| {
        let first = turn.content.first().map(|block| &block.kind);
        matches!(first, Some(BlockKind::ToolResult { .. }))
    };
    // A turn may have thinking only before its first tool call, so all steps of the turn are searched.
    let steps = messages.rchunks_exact(2);
    let mut steps = steps.take_while(|step| has_results(&step[1])).peekable();
    let ends_with_user = messages.last().is_none_or(|last| last.role == Turn::USER);
    ends_with_user && (steps.peek().is_none() || steps.any(|step| thought(&step[0])))
}

/// Returns true if Claude accepts the stop sequence. The API refuses sequences of only white space.
pub(crate) fn stops_at(sequence: &str) -> bool {
    !sequence.trim().is_empty()
}

/// Writes the stop sequences and the user id, and lists the parameters that the API lacks in `notes`.
fn write_rest<'a>(request: &'a Request, body: &mut Body<'a>, notes: &mut Notes) {
    let stop = request.stop.iter().map(String::as_str);
    body.stop_sequences = stop.filter(|text| stops_at(text)).collect();
    let user = request.user.as_deref().filter(|id| !id.is_empty());
    // The API refuses a user id that is an email address.
    let user_id = user.filter(|id| id.chars().count() <= USER_MAX && !id.contains('@'));
    body.metadata = user_id.map(|user_id| Metadata { user_id });
    let is_set = |penalty: Option<f64>| penalty.is_some_and(|penalty| penalty != 0.0);
    let tier = request.service_tier.as_deref();
    for (name, is_left_out) in [
        ("stop", body.stop_sequences.len() < request.stop.len()),
        ("user", user_id != user),
        ("presence_penalty", is_set(request.presence_penalty)),
        ("frequency_penalty", is_set(request.frequency_penalty)),
        ("seed", request.seed.is_some()),
        (
            "service_tier",
            !matches!(tier, None | Some("auto" | "default")),
        ),
    ] {
        if is_left_out {
            notes.ignore(name);
        }
    }
}

fn place_breakpoints(body: &mut Body<'_>, notes: &mut Notes) {
    let comes_again = !body.tools.is_empty() || body.messages.len() > 1;
    let tools = body.tools.iter_mut().map(|tool| &mut tool.cache_control);
    let system = body.system.iter_mut();
    let turns = body.messages.iter_mut().flat_map(|turn| &mut turn.content);
    let prefix = tools.chain(system.map(|block| &mut block.cache_control));
    let mut marks: Vec<&mut Option<CacheControl>> = prefix.collect();
    let prefix_len = marks.len();
    marks.extend(turns.map(|block| &mut block.cache_control));
    // `new_len` is 0, because Anthropic's own API counts a run of parallel tool calls as one block.
    conversation::place_breakpoints(marks, prefix_len, 0, comes_again, notes);
}
