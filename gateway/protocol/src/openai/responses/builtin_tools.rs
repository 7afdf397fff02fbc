//! The tools of this API that clients run.
//!
//! Their definitions are known to OpenAI's models only. Other models are offered a function whose
//! arguments are the object that the call's item has.

use serde_json::{Map, Value, json};

/// A tool that the client runs.
#[derive(Debug, PartialEq)]
pub(super) struct BuiltinTool {
    /// The `type` of the tool.
    pub(super) kind: &'static str,
    /// The `type` of its calls.
    pub(super) call: &'static str,
    /// The `type` of their results.
    pub(super) output: &'static str,
    /// The field of a call that has the arguments.
    pub(super) field: &'static str,
    /// The beginning of the ids of calls.
    pub(super) id_prefix: &'static str,
    /// What the model is told, if the tool's definition does not say.
    pub(super) description: &'static str,
    /// The schema of the arguments, if the tool's definition has none.
    pub(super) parameters: &'static str,
}

static TOOLS: [BuiltinTool; 4] = [
    BuiltinTool {
        kind: "local_shell",
        call: "local_shell_call",
        output: "local_shell_call_output",
        field: "action",
        id_prefix: "lsh",
        description: "Runs a program on the user's computer and returns its output.",
        parameters: r#"{"type":"object","properties":{
            "command":{"type":"array","items":{"type":"string"},
                "description":"The program and its arguments."},
            "working_directory":{"type":"string"},
            "timeout_ms":{"type":"integer"}},"required":["command"]}"#,
    },
    BuiltinTool {
        kind: "shell",
        call: "shell_call",
        output: "shell_call_output",
        field: "action",
        id_prefix: "sh",
        description: "Runs shell commands on the user's computer and returns their output.",
        parameters: r#"{"type":"object","properties":{
            "commands":{"type":"array","items":{"type":"string"},
                "description":"Shell commands, run one after another."},
            "timeout_ms":{"type":"integer"},
            "max_output_length":{"type":"integer"}},"required":["commands"]}"#,
    },
    BuiltinTool {
        kind: "apply_patch",
        call: "apply_patch_call",
        output: "apply_patch_call_output",
        field: "operation",
        id_prefix: "apc",
        description: "Creates, changes or deletes a file. The diff has no file headers. Each of \
            its lines begins with a space (context), `-` (removed) or `+` (added); a line `@@` \
            followed by a nearby line of the file, such as a function's head, says where a section \
            is. To create a file, begin every line with `+`. To delete one, leave the diff out.",
        parameters: r#"{"type":"object","properties":{
            "type":{"type":"string","enum":["create_file","update_file","delete_file"]},
            "path":{"type":"string"},
            "diff":{"type":"string"}},"required":["type","path"]}"#,
    },
    BuiltinTool {
        kind: "tool_search",
        call: "tool_search_call",
        output: "tool_search_output",
        field: "arguments",
        id_prefix: "tsc",
        description: "Searches for more tools, which can be called afterwards.",
        parameters: r#"{"type":"object","properties":{"query":{"type":"string"}},
            "required":["query"]}"#,
    },
];

/// The tool whose definition has this `type`.
pub(super) fn by_kind(kind: &str) -> Option<&'static BuiltinTool> {
    TOOLS.iter().find(|tool| tool.kind == kind)
}

/// The tool whose calls have this `type`.
pub(super) fn by_call(kind: &str) -> Option<&'static BuiltinTool> {
    TOOLS.iter().find(|tool| tool.call == kind)
}

/// The tool whose results have this `type`.
pub(super) fn by_output(kind: &str) -> Option<&'static BuiltinTool> {
    TOOLS.iter().find(|tool| tool.output == kind)
}

impl BuiltinTool {
    /// The item of a call, apart from its `id` and `status`.
    pub(super) fn call_item(&self, call_id: &str, arguments: &str) -> Map<String, Value> {
        let mut arguments: Map<String, Value> = serde_json::from_str(arguments).unwrap_or_default();
        if self.kind == "local_shell" {
            arguments.entry("type").or_insert("exec".into());
            arguments.entry("env").or_insert(json!({}));
        }
        let mut item = Map::new();
        item.insert("type".to_owned(), self.call.into());
        item.insert("call_id".to_owned(), call_id.into());
        item.insert(self.field.to_owned(), arguments.into());
        if self.kind == "tool_search" {
            item.insert("execution".to_owned(), "client".into());
        }
        item
    }
}
