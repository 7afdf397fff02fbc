//! Reads the tools of a request.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::read_content::cache_lifetime;
use crate::conversation::{Fields, Notes, Text, Tool, ToolKind, TranslationError};
use crate::json_index::RawJson;

/// The tools that a request declares. Messages decide which deferred ones the model sees.
#[derive(Debug, Default)]
pub(super) struct Tools {
    declared: Vec<Declared>,
    /// Their places by name.
    places: BTreeMap<String, usize>,
    /// The paths of tools that run at Anthropic.
    hosted: Vec<String>,
}

#[derive(Debug)]
struct Declared {
    tool: Tool,
    is_offered: bool,
}

/// A tool that the client runs, but whose schema only Claude models know.
struct KnownTool {
    /// The start of its type. Dates of versions follow.
    types: &'static [&'static str],
    description: &'static str,
    parameters: &'static str,
}

const KNOWN: [KnownTool; 3] = [
    KnownTool {
        types: &["bash_20"],
        description: "Runs a command in a bash session that keeps its state between calls.",
        parameters: r#"{"type":"object","properties":{
            "command":{"type":"string"},
            "restart":{"type":"boolean","description":"Restarts the session instead."}}}"#,
    },
    KnownTool {
        types: &["text_editor_20250429", "text_editor_20250728"],
        description: "Views, creates and edits text files. `view` shows a directory or a file, or \
            only its lines `view_range`: the first and the last, from 1 on, -1 for the end. \
            `create` writes `file_text`. `str_replace` replaces `old_str`, which must be unique, \
            by `new_str`. `insert` puts `insert_text` after the line `insert_line`, 0 for the start.",
        parameters: r#"{"type":"object","properties":{
            "command":{"type":"string","enum":["view","create","str_replace","insert"]},
            "path":{"type":"string"},
            "view_range":{"type":"array","items":{"type":"integer"}},
            "file_text":{"type":"string"},
            "old_str":{"type":"string"},
            "new_str":{"type":"string"},
            "insert_line":{"type":"integer"},
            "insert_text":{"type":"string"}},
            "required":["command","path"]}"#,
    },
    KnownTool {
        types: &["memory_20"],
        description: "Keeps notes in files in the directory /memories, which outlasts this \
            conversation. View it before you start with a task, and record there what later \
            conversations need. `view` shows the directory or a file, `create` writes `file_text`, \
            `str_replace` replaces `old_str` by `new_str`, `insert` puts `insert_text` after the \
            line `insert_line`, `delete` removes `path`, `rename` moves `old_path` to `new_path`.",
        parameters: r#"{"type":"object","properties":{
            "command":{"type":"string",
                "enum":["view","create","str_replace","insert","delete","rename"]},
            "path":{"type":"string"},
            "view_range":{"type":"array","items":{"type":"integer"}},
            "file_text":{"type":"string"},
            "old_str":{"type":"string"},
            "new_str":{"type":"string"},
            "insert_line":{"type":"integer"},
            "insert_text":{"type":"string"},
            "old_path":{"type":"string"},
            "new_path":{"type":"string"}},
            "required":["command"]}"#,
    },
];

/// The beginnings of the types of tools that only Anthropic's API provides.
const HOSTED: [&str; 7] = [
    "web_search_",
    "web_fetch_",
    "code_execution_",
    "tool_search_tool_",
    "advisor_",
    "mcp_toolset",
    "wait_",
];

impl Tools {
    /// Reads the entries of `tools`.
    pub(super) fn read(
        entries: Vec<Fields<'_>>,
        notes: &mut Notes,
    ) -> Result<Self, TranslationError> {
        let mut tools = Tools::default();
        for entry in entries {
            tools.declare(entry, notes)?;
        }
        // Only Anthropic can search among tools that the model does not see.
        if tools.hosted.iter().any(|path| path.contains("tool_search")) {
            for declared in &mut tools.declared {
                declared.is_offered = true;
            }
        }
        Ok(tools)
    }

    /// Adds a tool, or replaces the one of the same name.
    pub(super) fn declare(
        &mut self,
        mut entry: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let kind = entry.take::<String>("type")?;
        let kind = kind.as_deref().unwrap_or("custom");
        let known = KNOWN
            .iter()
            .find(|known| known.types.iter().any(|start| kind.starts_with(start)));
        if known.is_none() && kind != "custom" {
            if !HOSTED.iter().any(|start| kind.starts_with(start)) {
                let reason = format!("only Claude models have the tool '{kind}'");
                return Err(TranslationError::unsupported(entry.path("type"), reason));
            }
            self.host(format!("tools[].{kind}"));
            return Ok(());
        }
        let own = entry.raw("input_schema").map(RawJson::boxed);
        let parameters = match known {
            Some(known) => RawValue::from_string(known.parameters.to_owned()).ok(),
            None => own,
        };
        let description: Option<Text> = entry.take("description")?;
        let tool = Tool {
            name: entry.require("name")?,
            description: description.or_else(|| known.map(|it| it.description.into())),
            kind: ToolKind::Function {
                parameters,
                strict: entry.take("strict")?,
            },
            cache: cache_lifetime(&mut entry)?,
        };
        let is_deferred = entry.take("defer_loading")?.unwrap_or(false);
        // Arguments are streamed in any case.
        entry.raw("eager_input_streaming");
        entry.ignore_rest(notes);
        let declared = Declared {
            tool,
            is_offered: !is_deferred,
        };
        match self.places.get(&declared.tool.name) {
            Some(place) => self.declared[*place] = declared,
            None => {
                let name = declared.tool.name.clone();
                self.places.insert(name, self.declared.len());
                self.declared.push(declared);
            }
        }
        Ok(())
    }

    /// Adds something at `path` that gives the model tools at Anthropic.
    pub(super) fn host(&mut self, path: String) {
        self.hosted.push(path);
    }

    /// The model sees a tool from now on, or no longer.
    pub(super) fn offer(&mut self, name: &str, is_offered: bool) {
        if let Some(place) = self.places.get(name) {
            self.declared[*place].is_offered = is_offered;
        }
    }

    /// The tools that the model sees after all messages. Tools that run at Anthropic are left out
    /// if there are others.
    pub(super) fn finish(self, notes: &mut Notes) -> Result<Vec<Tool>, TranslationError> {
        if let Some(path) = self.hosted.first()
            && self.declared.is_empty()
        {
            let reason = "it runs at Anthropic only";
            return Err(TranslationError::unsupported(path, reason));
        }
        for path in &self.hosted {
            notes.ignore(path);
        }
        let offered = self.declared.into_iter().filter(|it| it.is_offered);
        Ok(offered.map(|declared| declared.tool).collect())
    }
}
