//! What operators see of an MCP server.

use std::sync::Arc;

use policy::Timestamp;

/// The state of one MCP server, for the admin API, metrics and the console.
#[derive(Clone, Debug, PartialEq)]
pub struct McpServerStatus {
    /// Its name.
    pub name: Arc<str>,
    /// Whether the gateway's own connection works.
    pub state: McpServerState,
    /// Since when `state` has had this value.
    pub since: Timestamp,
    /// The last problem, also one that the server has recovered from.
    pub last_error: Option<Arc<str>>,
    /// The protocol version in use, such as `2026-07-28`.
    pub protocol_version: Option<Arc<str>>,
    /// The name and version that the server gives itself.
    pub software: Option<Arc<str>>,
    /// Number of tools that are offered.
    pub tools: usize,
    /// Number of resources and resource templates.
    pub resources: usize,
    /// Number of prompts.
    pub prompts: usize,
    /// Open connections of callers.
    pub sessions: usize,
    /// What was left out of its lists or has changed in them.
    pub warnings: Vec<Arc<str>>,
}

/// Whether the gateway's own connection to a server works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum McpServerState {
    /// The first connection is being made.
    Connecting,
    /// It works.
    Connected,
    /// It does not work. The last lists are still offered.
    Stale,
    /// It does not work, and nothing is offered.
    Unavailable,
    /// There is none, because the server accepts only tokens of callers.
    PerCaller,
}

impl McpServerState {
    /// The word in the admin API.
    pub fn as_str(self) -> &'static str {
        match self {
            McpServerState::Connecting => "connecting",
            McpServerState::Connected => "connected",
            McpServerState::Stale => "stale",
            McpServerState::Unavailable => "unavailable",
            McpServerState::PerCaller => "per_caller",
        }
    }
}
