//! Writes the tools of a request.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::value::RawValue;

use super::NAME_MAX;
use crate::conversation::{self as model, Request, Text, ToolKind, TranslationError, schema};
use crate::vendor::Profile;

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Tool<'a> {
    Function { function: Function<'a> },
    Custom { custom: Custom<'a> },
}

#[serde_with::skip_serializing_none]
#[derive(Serialize)]
pub(super) struct Function<'a> {
    name: &'a str,
    description: Option<&'a Text>,
    parameters: Cow<'a, RawValue>,
    strict: Option<bool>,
}

#[derive(Serialize)]
pub(super) struct Custom<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<&'a Text>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Choice<'a> {
    Word(&'static str),
    Named(Named<'a>),
    Allowed {
        #[serde(rename = "type")]
        kind: &'static str,
        allowed_tools: Allowed<'a>,
    },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Named<'a> {
    Function { function: Name<'a> },
    Custom { custom: Name<'a> },
}

#[derive(Serialize)]
pub(super) struct Name<'a> {
    name: &'a str,
}

#[derive(Serialize)]
pub(super) struct Allowed<'a> {
    mode: &'static str,
    tools: Vec<Named<'a>>,
}

/// Returns the fields `tools` and `tool_choice`.
pub(super) fn write(
    request: &Request,
    profile: Profile,
) -> Result<(Vec<Tool<'_>>, Option<Choice<'_>>), TranslationError> {
    let has_extensions = profile.takes_openai_extensions;
    let allowed = match &request.tool_choice {
        model::ToolChoice::Allowed(allowed) => Some(allowed),
        _ => None,
    };
    let mut tools = Vec::with_capacity(request.tools.len());
    for (index, tool) in request.tools.iter().enumerate() {
        if has_extensions && !model::identifier::is_plain(&tool.name, NAME_MAX) {
            let reason = "it must have at most 64 letters, digits, '_' and '-'";
            let field = format!("tools[{index}].name");
            return Err(TranslationError::unsupported(field, reason));
        }
        // Only OpenAI can restrict the choice. Elsewhere the others are left out.
        if has_extensions || allowed.is_none_or(|it| it.names.contains(&tool.name)) {
            tools.push(write_tool(tool, has_extensions));
        }
    }
    let named = |name| named(request, name, has_extensions);
    let choice = match &request.tool_choice {
        _ if tools.is_empty() => None,
        model::ToolChoice::Auto => None,
        model::ToolChoice::None => Some(Choice::Word("none")),
        model::ToolChoice::Required => Some(Choice::Word("required")),
        model::ToolChoice::Named(name) => Some(Choice::Named(named(name))),
        model::ToolChoice::Allowed(allowed) if has_extensions => Some(Choice::Allowed {
            kind: "allowed_tools",
            allowed_tools: Allowed {
                mode: if allowed.required { "required" } else { "auto" },
                tools: allowed.names.iter().map(named).collect(),
            },
        }),
        model::ToolChoice::Allowed(it) => it.required.then_some(Choice::Word("required")),
    };
    Ok((tools, choice))
}

fn write_tool(tool: &model::Tool, has_extensions: bool) -> Tool<'_> {
    let (name, description) = (&*tool.name, tool.description.as_ref());
    let (parameters, strict) = match &tool.kind {
        ToolKind::Custom if has_extensions => {
            let custom = Custom { name, description };
            return Tool::Custom { custom };
        }
        ToolKind::Custom => (schema::any_text(), None),
        ToolKind::Function { parameters, strict } => {
            let parameters = schema::object(parameters.as_deref());
            (parameters, strict.filter(|strict| *strict))
        }
    };
    Tool::Function {
        function: Function {
            name,
            description,
            parameters,
            strict,
        },
    }
}

fn named<'a>(request: &Request, name: &'a String, has_extensions: bool) -> Named<'a> {
    let mut tools = request.tools.iter();
    let tool = tools.find(|tool| tool.name == *name);
    let is_custom = tool.is_some_and(|tool| matches!(tool.kind, ToolKind::Custom));
    let name = Name { name };
    if is_custom && has_extensions {
        Named::Custom { custom: name }
    } else {
        Named::Function { function: name }
    }
}
