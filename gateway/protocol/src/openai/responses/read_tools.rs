//! Reads the tools of a request and the choice between them.

use std::collections::HashMap;

use serde_json::value::RawValue;

use super::builtin_tools::{self, BuiltinTool};
use super::tool_name::ToolName;
use crate::conversation::{
    AllowedTools, Fields, Notes, Text, Tool, ToolChoice, ToolKind, TranslationError,
};
use crate::json_index::RawJson;

/// The longest name of a namespace. It becomes a part of the name of each of its tools.
const NAMESPACE_MAX: usize = 256;

/// The tools of a request. They are in `tools`, and in items of the input.
#[derive(Debug, Default)]
pub(super) struct ToolSet {
    pub(super) tools: Vec<Tool>,
    /// The index of each name in `tools`.
    places: HashMap<String, usize>,
    /// OpenAI would run one that is left out.
    has_hosted: bool,
}

impl ToolSet {
    /// Adds the tools of a list, and returns their names.
    pub(super) fn read(
        &mut self,
        list: Vec<Fields<'_>>,
        notes: &mut Notes,
    ) -> Result<Vec<String>, TranslationError> {
        let mut names = Vec::new();
        for mut tool in list {
            let kind: String = tool.require("type")?;
            if kind == "namespace" {
                names.extend(self.read_namespace(tool, notes)?);
                continue;
            }
            let read = match &*kind {
                "function" => function(None, &mut tool, notes)?,
                "custom" => custom(None, &mut tool, notes)?,
                _ => match builtin_tools::by_kind(&kind) {
                    Some(builtin) if is_local(&kind, &mut tool)? => {
                        Some(read_builtin(builtin, &mut tool)?)
                    }
                    _ => {
                        notes.ignore(&format!("tools[{kind}]"));
                        self.has_hosted = true;
                        continue;
                    }
                },
            };
            tool.ignore_rest(notes);
            names.extend(read.map(|tool| self.add(tool)));
        }
        Ok(names)
    }

    fn read_namespace(
        &mut self,
        mut namespace: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<Vec<String>, TranslationError> {
        let name: String = namespace.require("name")?;
        if name.len() > NAMESPACE_MAX {
            let why = format!("it must have at most {NAMESPACE_MAX} bytes");
            return Err(TranslationError::unsupported(namespace.path("name"), why));
        }
        let mut about: Option<Text> = namespace.take("description")?;
        let mut names = Vec::new();
        for mut tool in namespace.objects("tools")? {
            let kind: String = tool.require("type")?;
            let read = match &*kind {
                "function" => function(Some(&name), &mut tool, notes)?,
                "custom" => custom(Some(&name), &mut tool, notes)?,
                _ => {
                    notes.ignore(&format!("tools[{kind}]"));
                    continue;
                }
            };
            tool.ignore_rest(notes);
            names.extend(read.map(|mut tool| {
                // Functions have no common description: the first one gets it.
                tool.description = join(about.take(), tool.description.take());
                self.add(tool)
            }));
        }
        namespace.ignore_rest(notes);
        Ok(names)
    }

    /// Adds a tool, or replaces the one of that name.
    fn add(&mut self, tool: Tool) -> String {
        let name = tool.name.clone();
        let place = *self.places.entry(name.clone()).or_insert(self.tools.len());
        match self.tools.get_mut(place) {
            Some(known) => *known = tool,
            None => self.tools.push(tool),
        }
        name
    }

    /// Reads `tool_choice`, and refuses a request that only has tools which OpenAI runs.
    pub(super) fn read_choice(
        &self,
        body: &mut Fields<'_>,
        notes: &mut Notes,
    ) -> Result<ToolChoice, TranslationError> {
        let path = body.path("tool_choice");
        let choice = match body.raw("tool_choice") {
            None => ToolChoice::Auto,
            Some(raw) if raw.get().starts_with('"') => match raw.get().trim_matches('"') {
                "auto" => ToolChoice::Auto,
                "none" => ToolChoice::None,
                "required" => ToolChoice::Required,
                _ => return Err(TranslationError::invalid(path, "unknown choice")),
            },
            Some(raw) => self.read_selection(Fields::new(path.clone(), raw)?, notes)?,
        };
        if !self.tools.is_empty() {
            return Ok(choice);
        }
        if self.has_hosted && choice != ToolChoice::None {
            let why = "this model cannot use the tools that OpenAI runs";
            return Err(TranslationError::unsupported("tools", why));
        }
        match choice {
            ToolChoice::Auto | ToolChoice::None => Ok(ToolChoice::Auto),
            _ => Err(TranslationError::invalid(path, "there are no tools")),
        }
    }

    fn read_selection(
        &self,
        mut choice: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<ToolChoice, TranslationError> {
        let kind: String = choice.require("type")?;
        if kind != "allowed_tools" {
            return Ok(ToolChoice::Named(self.find(&kind, &mut choice)?));
        }
        let required = choice.take::<String>("mode")?.as_deref() == Some("required");
        let mut names = Vec::new();
        for mut tool in choice.objects("tools")? {
            let kind: String = tool.require("type")?;
            match self.find(&kind, &mut tool) {
                Ok(name) => names.push(name),
                Err(TranslationError::Unsupported { .. }) => {
                    notes.ignore(&format!("tool_choice.tools[{kind}]"));
                }
                Err(error) => return Err(error),
            }
        }
        if names.is_empty() {
            let why = "this model can use none of these tools";
            return Err(TranslationError::unsupported(choice.path("tools"), why));
        }
        Ok(ToolChoice::Allowed(AllowedTools { names, required }))
    }

    /// The name of the tool that a choice means.
    fn find(&self, kind: &str, choice: &mut Fields<'_>) -> Result<String, TranslationError> {
        let flat = if matches!(kind, "function" | "custom") {
            let namespace: Option<String> = choice.take("namespace")?;
            let name: String = choice.require("name")?;
            let known = ToolName::own(namespace.as_deref(), &name).flatten();
            let known = known.filter(|flat| self.places.contains_key(flat));
            let why = "there is no such tool";
            return known.ok_or_else(|| TranslationError::invalid(choice.path("name"), why));
        } else {
            builtin_tools::by_kind(kind).and_then(|tool| ToolName::Builtin(tool).flatten())
        };
        let known = flat.filter(|flat| self.places.contains_key(flat));
        known.ok_or_else(|| {
            let why = format!("this model has no tool of type '{kind}'");
            TranslationError::unsupported(choice.path("type"), why)
        })
    }
}

/// Returns true if the client runs the tool, and not OpenAI.
fn is_local(kind: &str, tool: &mut Fields<'_>) -> Result<bool, TranslationError> {
    Ok(match kind {
        "tool_search" => tool.take::<String>("execution")?.as_deref() == Some("client"),
        "shell" => match tool.object("environment")? {
            Some(mut environment) => environment.require::<String>("type")? == "local",
            None => true,
        },
        _ => true,
    })
}

fn function(
    namespace: Option<&str>,
    tool: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Option<Tool>, TranslationError> {
    let kind = ToolKind::Function {
        parameters: tool.raw("parameters").map(RawJson::boxed),
        strict: tool.take("strict")?,
    };
    named(namespace, tool, kind, notes)
}

fn custom(
    namespace: Option<&str>,
    tool: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Option<Tool>, TranslationError> {
    let mut grammar = None;
    if let Some(mut format) = tool.object("format")? {
        let syntax: Option<String> = format.take("syntax")?;
        let definition: Option<String> = format.take("definition")?;
        // The model must know the form, because nothing else enforces it.
        grammar = definition.map(|definition| {
            let syntax = syntax.unwrap_or_default();
            format!("The input must match this {syntax} grammar:\n{definition}").into()
        });
    }
    let mut read = named(namespace, tool, ToolKind::Custom, notes)?;
    if let Some(tool) = &mut read {
        tool.description = join(tool.description.take(), grammar);
    }
    Ok(read)
}

/// `None` if calls of the tool could not be mapped back.
fn named(
    namespace: Option<&str>,
    tool: &mut Fields<'_>,
    kind: ToolKind,
    notes: &mut Notes,
) -> Result<Option<Tool>, TranslationError> {
    let name: String = tool.require("name")?;
    let description = tool.take("description")?;
    // All tools are loaded.
    tool.raw("defer_loading");
    let Some(name) = ToolName::own(namespace, &name).flatten() else {
        notes.ignore("tools[namespace]");
        return Ok(None);
    };
    Ok(Some(Tool {
        name,
        description,
        kind,
        cache: None,
    }))
}

fn read_builtin(
    builtin: &'static BuiltinTool,
    tool: &mut Fields<'_>,
) -> Result<Tool, TranslationError> {
    let description: Option<String> = tool.take("description")?;
    let parameters = tool.raw("parameters").map(RawJson::boxed);
    Ok(Tool {
        name: ToolName::Builtin(builtin).flatten().unwrap_or_default(),
        description: Some(
            description
                .unwrap_or_else(|| builtin.description.to_owned())
                .into(),
        ),
        kind: ToolKind::Function {
            parameters: parameters
                .or_else(|| RawValue::from_string(builtin.parameters.to_owned()).ok()),
            strict: None,
        },
        cache: None,
    })
}

fn join(first: Option<Text>, second: Option<Text>) -> Option<Text> {
    let texts = first.iter().chain(&second).filter(|text| !text.is_empty());
    Some(Text::join(texts, "\n\n")).filter(|text| !text.is_empty())
}
