//! Who may use the tools of MCP servers, and what is removed from their calls.

use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::text::{NAME, TimestampText};

/// Access to MCP tools. A virtual key may use the tools that it lists, unless its team or customer
/// restricts them.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct McpAccess {
    /// Tools as `server/tool`. `*` in a tool name matches any text; `*` alone allows all tools of all
    /// servers.
    #[schemars(length(max = 1_000))]
    pub tools: Vec<String>,
    /// Groups of tools, by name.
    #[schemars(length(max = 1_000))]
    pub groups: Vec<String>,
    /// For virtual keys: adds the tools to requests for chat completions, responses and messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chat: Option<McpChat>,
}

/// How tools are added to requests to models.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct McpChat {
    /// Maximum number of rounds in which Tyr runs the model's tool calls and sends it the results.
    /// With 0, the client runs the calls.
    #[serde(default = "rounds")]
    #[schemars(range(max = 100))]
    pub max_rounds: u32,
}

fn rounds() -> u32 {
    10
}

/// Approves calls to a tool that needs approval. It covers every matching call until it expires.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct McpApproval {
    /// Any name, such as a ticket number.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The virtual key that may make the call.
    pub virtual_key: String,
    /// The tool as `server/tool`.
    pub tool: String,
    /// The exact arguments of the call; default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Map<String, Value>>,
    /// Expiry time, RFC 3339.
    pub until: TimestampText,
}

/// What is removed from the arguments and results of tools in traces. Resources are not redacted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct McpRedact {
    /// Fields whose values are redacted, even in JSON inside a text.
    pub fields: Vec<String>,
    /// Regular expressions for text to redact. In JSON, they apply to each string value.
    pub patterns: Vec<String>,
    /// If true, the results that clients receive are redacted too.
    pub results: bool,
}

impl McpApproval {
    /// Returns true if this approves the call at `now`.
    pub fn covers(
        &self,
        virtual_key: &str,
        tool: &str,
        arguments: Option<&Map<String, Value>>,
        now: Timestamp,
    ) -> bool {
        let wanted = self.arguments.as_ref();
        let has_arguments = wanted.is_none_or(|wanted| match arguments {
            Some(arguments) => wanted == arguments,
            None => wanted.is_empty(),
        });
        self.virtual_key == virtual_key
            && (self.tool == tool || self.tool.replacen("__", "/", 1) == tool)
            && has_arguments
            && self.until.at().is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn approvals_cover_one_key_tool_and_time() {
        let approval: McpApproval = serde_json::from_str(
            r#"{"name": "a", "virtual_key": "demo", "tool": "files/delete", "arguments": {"path": "x"},
                "until": "2030-01-01T00:00:00Z"}"#,
        )
        .expect("an approval");
        let arguments = |text| serde_json::from_str::<Map<String, Value>>(text).expect("a map");
        let (right, wrong) = (arguments(r#"{"path": "x"}"#), arguments(r#"{"path": "y"}"#));
        let (early, late) = (Timestamp(0), Timestamp(4_000_000_000_000));
        for (call, arguments, now, covers) in [
            (("demo", "files/delete"), Some(&right), early, true),
            (("demo", "files/delete"), Some(&right), late, false),
            (("demo", "files/delete"), Some(&wrong), early, false),
            (("demo", "files/delete"), None, early, false),
            (("other", "files/delete"), Some(&right), early, false),
            (("demo", "files/write"), Some(&right), early, false),
        ] {
            assert_eq!(
                approval.covers(call.0, call.1, arguments, now),
                covers,
                "{call:?}"
            );
        }
        let any = McpApproval {
            tool: "files__delete".to_owned(),
            arguments: None,
            ..approval
        };
        assert!(any.covers("demo", "files/delete", Some(&wrong), early));
    }
}
