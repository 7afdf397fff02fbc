//! Writes the tools, and which of them the model calls.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::value::RawValue;

use super::calls::{is_name, past_name};
use super::messages::cache_point;
use super::model::Model;
use super::schema;
use super::wire::{InputSchema, Tool, ToolChoice, ToolConfig, ToolSpec};
use crate::anthropic::call_instruction;
use crate::anthropic::messages::ToolChoiceBody;
use crate::conversation::{
    self, AllowedTools, Content, Notes, Request, ToolKind, TranslationError,
};

/// The schema of a custom tool: one string, `input`.
static ANY_TEXT: LazyLock<Cow<'static, RawValue>> = LazyLock::new(conversation::schema::any_text);

/// The schema of a function without arguments.
static NO_ARGUMENTS: LazyLock<Cow<'static, RawValue>> =
    LazyLock::new(|| conversation::schema::object(None));

/// The tools of a request.
#[derive(Debug, Default)]
pub(super) struct Tools<'a> {
    pub(super) config: Option<ToolConfig<'a>>,
    /// Claude's own field for the choice. Converse has neither `none` nor a limit to one call.
    pub(super) claude_choice: Option<ToolChoiceBody<'a>>,
    /// The model must call a tool.
    pub(super) is_forced: bool,
    /// Asks in the system prompt for a call that cannot be forced.
    pub(super) instruction: Option<String>,
}

/// Which tools the model calls.
#[derive(Clone, Copy)]
enum Choice<'a> {
    Auto,
    None,
    Any,
    Named(&'a str),
}

pub(super) fn write_tools<'a>(
    request: &'a Request,
    model: &Model<'_>,
    notes: &mut Notes,
) -> Result<Tools<'a>, TranslationError> {
    let (choice, only) = match &request.tool_choice {
        conversation::ToolChoice::Auto => (Choice::Auto, None),
        conversation::ToolChoice::None => (Choice::None, None),
        conversation::ToolChoice::Required => (Choice::Any, None),
        conversation::ToolChoice::Named(name) => (Choice::Named(name), None),
        conversation::ToolChoice::Allowed(AllowedTools { names, required }) => {
            if *required {
                (Choice::Any, Some(names))
            } else {
                (Choice::Auto, Some(names))
            }
        }
    };
    let is_allowed = |name: &String| only.is_none_or(|names| names.contains(name));
    let mut tools = Vec::new();
    let mut inlined_left = schema::INLINED_MAX;
    for (index, tool) in request.tools.iter().enumerate() {
        if is_allowed(&tool.name) {
            write_tool(tool, index, model, &mut tools, &mut inlined_left, notes)?;
        }
    }
    let choice = if tools.is_empty() {
        Choice::None
    } else {
        choice
    };
    let (choice, instruction) = accepted_choice(choice, model, notes)?;
    if matches!(choice, Choice::None) {
        if !model.is_claude() {
            return Ok(Tools::default());
        }
        if tools.is_empty() {
            tools = past_tools(request);
        }
        if tools.is_empty() {
            return Ok(Tools::default());
        }
    }
    let is_single = request.parallel_tool_calls == Some(false);
    if is_single && !model.is_claude() {
        notes.ignore("parallel_tool_calls");
    }
    let needs_claude = model.is_claude() && (is_single || matches!(choice, Choice::None));
    Ok(Tools {
        claude_choice: needs_claude.then(|| claude_choice(choice, is_single)),
        config: Some(ToolConfig {
            tools,
            tool_choice: match choice {
                _ if needs_claude => None,
                Choice::Any => Some(ToolChoice::Any {}),
                Choice::Named(name) => Some(ToolChoice::Tool { name }),
                Choice::Auto | Choice::None => None,
            },
        }),
        is_forced: matches!(choice, Choice::Any | Choice::Named(_)),
        instruction,
    })
}

/// Returns the nearest choice that the model takes, and an instruction in place of the original.
fn accepted_choice<'a>(
    choice: Choice<'a>,
    model: &Model<'_>,
    notes: &mut Notes,
) -> Result<(Choice<'a>, Option<String>), TranslationError> {
    let name = match choice {
        Choice::Any if !model.takes_forced_tools() => None,
        Choice::Named(name) if !model.takes_forced_tools() => Some(name),
        _ => return Ok((choice, None)),
    };
    if !model.is_claude() {
        let reason = "it cannot be made to call a tool";
        return Err(TranslationError::unsupported("tool_choice", reason));
    }
    notes.ignore("tool_choice");
    Ok((Choice::Auto, name.map(call_instruction)))
}

fn claude_choice(choice: Choice<'_>, is_single: bool) -> ToolChoiceBody<'_> {
    let (kind, name) = match choice {
        Choice::Auto => ("auto", None),
        Choice::None => ("none", None),
        Choice::Any => ("any", None),
        Choice::Named(name) => ("tool", Some(name)),
    };
    ToolChoiceBody {
        kind,
        name,
        disable_parallel_tool_use: is_single && kind != "none",
    }
}

fn write_tool<'a>(
    tool: &'a conversation::Tool,
    index: usize,
    model: &Model<'_>,
    tools: &mut Vec<Tool<'a>>,
    inlined_left: &mut usize,
    notes: &mut Notes,
) -> Result<(), TranslationError> {
    if !is_name(&tool.name) {
        // Another name would come back in the calls.
        let field = format!("tools[{index}].name");
        let reason = "names have at most 64 letters, digits, hyphens and underscores";
        return Err(TranslationError::unsupported(field, reason));
    }
    let schema = match &tool.kind {
        ToolKind::Custom => Cow::Borrowed(&**ANY_TEXT),
        ToolKind::Function { parameters, strict } => {
            if *strict == Some(true) {
                notes.ignore("tools[].strict");
            }
            let given = parameters.as_deref();
            match given.map(|given| conversation::schema::flat_object(Some(given))) {
                None => Cow::Borrowed(&**NO_ARGUMENTS),
                Some(given) if model.profile.takes_nova_extensions => {
                    schema::for_nova(given, inlined_left)
                }
                Some(given) => given,
            }
        }
    };
    let description = tool.description.as_ref();
    tools.push(Tool::ToolSpec(ToolSpec {
        name: Cow::Borrowed(&tool.name),
        description: description.filter(|text| !text.is_blank()),
        input_schema: InputSchema { json: schema },
    }));
    match tool.cache {
        Some(lifetime) if model.takes_cache_points() => {
            tools.push(Tool::CachePoint(cache_point(lifetime, model)));
        }
        Some(_) => notes.ignore("cache_control"),
        None => {}
    }
    Ok(())
}

/// The tools that the model called before. Converse refuses these calls in a request without tools.
fn past_tools(request: &Request) -> Vec<Tool<'_>> {
    let parts = request.messages.iter().flat_map(|message| &message.parts);
    let names: BTreeSet<Cow<'_, str>> = parts
        .filter_map(|part| match &part.content {
            Content::ToolCall(call) => Some(past_name(&call.name)),
            _ => None,
        })
        .collect();
    let specs = names.into_iter().map(|name| {
        Tool::ToolSpec(ToolSpec {
            name,
            description: None,
            input_schema: InputSchema {
                json: Cow::Borrowed(&**NO_ARGUMENTS),
            },
        })
    });
    specs.collect()
}
