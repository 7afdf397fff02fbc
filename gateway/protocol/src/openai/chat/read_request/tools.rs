//! Reads the tools of a request.

use super::cache;
use crate::conversation::{
    AllowedTools, Fields, Notes, Request, Tool, ToolChoice, ToolKind, TranslationError,
};

/// Takes the tools, and which of them the model calls.
pub(super) fn read(
    fields: &mut Fields<'_>,
    request: &mut Request,
    notes: &mut Notes,
) -> Result<(), TranslationError> {
    // Tools that the provider would run itself.
    let mut hosted = Vec::new();
    if fields.raw("web_search_options").is_some() {
        hosted.push(("web_search_options", "web_search_options".to_owned()));
    }
    for mut tool in fields.objects("tools")? {
        match read_tool(&mut tool, notes)? {
            Some(read) => {
                tool.ignore_rest(notes);
                request.tools.push(read);
            }
            None => hosted.push(("tools[].type", tool.path("type"))),
        }
    }
    let functions = fields.objects("functions")?;
    if request.tools.is_empty() && !functions.is_empty() {
        request.has_legacy_functions = true;
        request.parallel_tool_calls = Some(false);
    }
    for mut function in functions {
        request.tools.push(read_function(&mut function)?);
        function.ignore_rest(notes);
    }
    for (name, path) in hosted {
        if request.tools.is_empty() {
            let reason = "it has no such tool of its own";
            return Err(TranslationError::unsupported(path, reason));
        }
        notes.ignore(name);
    }
    let older = choice(fields, "function_call")?;
    request.tool_choice = choice(fields, "tool_choice")?.or(older).unwrap_or_default();
    Ok(())
}

/// Reads a tool. `None` if the provider would run it.
fn read_tool(tool: &mut Fields<'_>, notes: &mut Notes) -> Result<Option<Tool>, TranslationError> {
    let cache = cache(tool)?;
    let kind: String = tool.require("type")?;
    let read_details = match &*kind {
        "function" => read_function,
        "custom" => read_custom,
        _ => return Ok(None),
    };
    let mut details = tool.require_object(&kind)?;
    let mut read = read_details(&mut details)?;
    details.ignore_rest(notes);
    read.cache = cache.or(read.cache);
    Ok(Some(read))
}

fn read_function(function: &mut Fields<'_>) -> Result<Tool, TranslationError> {
    Ok(Tool {
        name: function.require("name")?,
        description: function.take("description")?,
        kind: ToolKind::Function {
            parameters: function.take("parameters")?,
            strict: function.take("strict")?,
        },
        cache: cache(function)?,
    })
}

/// Reads a tool that takes any text. The model learns a grammar of the text by the description.
fn read_custom(custom: &mut Fields<'_>) -> Result<Tool, TranslationError> {
    let mut description: Option<String> = custom.take("description")?;
    let grammar = match custom.object("format")? {
        Some(mut format) => format.object("grammar")?,
        None => None,
    };
    if let Some(mut grammar) = grammar {
        let syntax: String = grammar.require("syntax")?;
        let definition: String = grammar.require("definition")?;
        let text = description.get_or_insert_default();
        let gap = if text.is_empty() { "" } else { "\n\n" };
        text.push_str(&format!(
            "{gap}The input must match this {syntax} grammar:\n{definition}"
        ));
    }
    Ok(Tool {
        name: custom.require("name")?,
        description: description.map(Into::into),
        kind: ToolKind::Custom,
        cache: None,
    })
}

/// Takes `tool_choice`, or the older `function_call`.
fn choice(fields: &mut Fields<'_>, name: &str) -> Result<Option<ToolChoice>, TranslationError> {
    let path = fields.path(name);
    let Some(value) = fields.raw(name) else {
        return Ok(None);
    };
    if let Ok(word) = serde_json::from_str::<String>(value.get()) {
        return match &*word {
            "auto" => Ok(Some(ToolChoice::Auto)),
            "none" => Ok(Some(ToolChoice::None)),
            "required" | "any" => Ok(Some(ToolChoice::Required)),
            _ => Err(TranslationError::invalid(
                path,
                format!("unknown value '{word}'"),
            )),
        };
    }
    let mut choice = Fields::new(path, value)?;
    let kind: Option<String> = choice.take("type")?;
    match kind.as_deref() {
        Some("allowed_tools") => allowed(&mut choice).map(Some),
        Some("function" | "custom") | None => {
            tool_name(&mut choice).map(ToolChoice::Named).map(Some)
        }
        Some(_) => {
            let reason = "it has no such tool of its own";
            Err(TranslationError::unsupported(choice.path("type"), reason))
        }
    }
}

fn allowed(choice: &mut Fields<'_>) -> Result<ToolChoice, TranslationError> {
    let mut selection = choice.require_object("allowed_tools")?;
    let mode: Option<String> = selection.take("mode")?;
    let tools = selection.objects("tools")?;
    let names: Result<_, _> = tools.into_iter().map(|mut it| tool_name(&mut it)).collect();
    Ok(ToolChoice::Allowed(AllowedTools {
        names: names?,
        required: mode.as_deref() == Some("required"),
    }))
}

/// Reads the name in `{"function": {"name"}}`, `{"custom": {"name"}}` or `{"name"}`.
fn tool_name(tool: &mut Fields<'_>) -> Result<String, TranslationError> {
    for kind in ["function", "custom"] {
        if let Some(mut named) = tool.object(kind)? {
            return named.require("name");
        }
    }
    tool.require("name")
}
