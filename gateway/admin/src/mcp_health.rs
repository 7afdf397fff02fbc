//! `GET /api/health/mcp-servers`.

use axum::Json;
use axum::extract::State;
use gateway_mcp::{McpServerState, McpServerStatus};
use gateway_telemetry::McpServerSample;
use schemars::JsonSchema;
use serde::Serialize;

use crate::AdminContext;

/// The state of all MCP servers, as this node sees it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "McpServersHealth")]
pub(crate) struct McpServersHealthResponse {
    servers: Vec<McpServerHealth>,
}

/// The state of one MCP server.
#[derive(Debug, Serialize, JsonSchema)]
struct McpServerHealth {
    /// The server's name.
    name: String,
    /// `connected`; `connecting` for the first time; `stale`: unavailable, but its last lists are offered;
    /// `unavailable`: nothing is offered; `per_caller`: connected only on behalf of callers.
    state: &'static str,
    /// When the server entered this state.
    since: String,
    /// The last problem, even if the server has recovered.
    last_error: Option<String>,
    /// The MCP version in use.
    protocol_version: Option<String>,
    /// The name and version that the server reports.
    software: Option<String>,
    /// The number of tools.
    tools: usize,
    /// The number of resources and resource templates.
    resources: usize,
    /// The number of prompts.
    prompts: usize,
    /// Open connections on behalf of virtual keys.
    sessions: usize,
    /// Entries of the server's lists that were omitted, have changed, or look suspicious.
    warnings: Vec<String>,
}

pub(crate) async fn show(State(shared): State<AdminContext>) -> Json<McpServersHealthResponse> {
    let servers = shared.state.mcp.status();
    let servers = servers.into_iter().map(health).collect();
    Json(McpServersHealthResponse { servers })
}

/// What metrics show of a server.
pub(crate) fn sample(status: &McpServerStatus) -> McpServerSample<'_> {
    McpServerSample {
        server: &status.name,
        is_up: status.state == McpServerState::Connected,
        tools: status.tools,
        sessions: status.sessions,
    }
}

fn health(status: McpServerStatus) -> McpServerHealth {
    let text = |text: Option<std::sync::Arc<str>>| text.map(|text| text.to_string());
    McpServerHealth {
        name: status.name.to_string(),
        state: status.state.as_str(),
        since: status.since.to_rfc3339(),
        last_error: text(status.last_error),
        protocol_version: text(status.protocol_version),
        software: text(status.software),
        tools: status.tools,
        resources: status.resources,
        prompts: status.prompts,
        sessions: status.sessions,
        warnings: status.warnings.iter().map(ToString::to_string).collect(),
    }
}
