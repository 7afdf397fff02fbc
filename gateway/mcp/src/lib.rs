//! The protocol of the MCP gateway: the [`endpoint`] for clients, and connections to upstream servers.
//!
//! [`McpServerPool`] keeps the lists of tools, resources and prompts of each server and sends
//! the calls of virtual keys. A connection belongs to one caller, so that nothing a server
//! remembers of one virtual key reaches another. All connections run on a runtime of their own.

mod config;
mod connection;
mod cookies;
pub mod endpoint;
mod error;
mod events;
mod flow;
mod http;
mod listing;
mod lists;
pub mod names;
mod oauth;
mod pool;
mod program_guard;
mod progress;
mod progress_relay;
mod request;
mod secrets;
mod server;
mod sessions;
mod sse;
mod status;
mod stdio;
mod streamable;
mod subscription;
#[cfg(test)]
mod tests;
mod unicode;
mod vetting;

pub use config::{
    McpConfig, McpConnection, McpServerConfig, McpSignIn, OauthClient, OauthIssuer, StdioCommand,
    caller_token_header,
};
pub use error::McpError;
pub use gateway_telemetry::tool_redaction::ToolRedaction;
pub use lists::{ListScope, ServerLists};
pub use oauth::{GrantRecord, GrantStore, GrantStoreError};
pub use pool::{McpCaller, McpServerPool};
pub use program_guard::guard_programs;
pub use request::CallOptions;
pub use status::{McpServerState, McpServerStatus};
pub use stdio::INHERITED;
