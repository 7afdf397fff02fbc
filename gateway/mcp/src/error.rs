//! Why a call to an MCP server failed.

use std::sync::Arc;
use std::time::Duration;

use rmcp::ErrorData;
use rmcp::model::ErrorCode;
use thiserror::Error;

/// The code of that error, from the range that servers do not use.
pub(crate) const TOO_LARGE: ErrorCode = ErrorCode(-39_001);

/// Why a call to an MCP server failed. The texts contain no secret.
#[derive(Clone, Debug, Error)]
pub enum McpError {
    /// The configuration has no such server.
    #[error("there is no MCP server '{0}'")]
    UnknownServer(Arc<str>),
    /// There is no connection to the server.
    #[error("the MCP server is unavailable: {0}")]
    Unavailable(Arc<str>),
    /// The server did not accept the credentials. `challenge`: its `WWW-Authenticate`, which a
    /// caller with a token of its own needs to get another one.
    #[error("the MCP server refused the credentials")]
    Unauthorized {
        /// As the server sent it.
        challenge: Option<Arc<str>>,
    },
    /// The server did not answer in time. It may have done what it was asked.
    #[error("the MCP server did not respond within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The result is larger than `max_result`.
    #[error("the result of the MCP server is larger than `max_result` allows")]
    TooLarge,
    /// The connection ended during the call. The server may have done what it was asked.
    #[error("the connection to the MCP server ended during the call")]
    Closed,
    /// The server answered with an error of the protocol, which is passed on.
    #[error("the MCP server returned an error: {}", .0.message)]
    Refused(ErrorData),
    /// The response is not one of this protocol.
    #[error("the response of the MCP server is invalid: {0}")]
    Invalid(Arc<str>),
    /// Too many callers have connections to the server.
    #[error("the gateway has too many connections to MCP servers")]
    Overloaded,
}

impl McpError {
    /// A short constant for metrics.
    pub fn label(&self) -> &'static str {
        match self {
            McpError::UnknownServer(_) => "unknown_server",
            McpError::Unavailable(_) => "unavailable",
            McpError::Unauthorized { .. } => "unauthorized",
            McpError::TimedOut(_) => "timeout",
            McpError::TooLarge => "too_large",
            McpError::Closed => "closed",
            McpError::Refused(_) => "refused",
            McpError::Invalid(_) => "invalid",
            McpError::Overloaded => "overloaded",
        }
    }
}

/// What a transport answers to a request whose result is too large. The server's own message is
/// not read to its end.
pub(crate) fn too_large() -> ErrorData {
    ErrorData::new(TOO_LARGE, "the result is too large", None)
}
