//! Converts refusals and failures of MCP calls to JSON-RPC errors.

use gateway_mcp::McpError;
use rmcp::ErrorData;
use rmcp::model::{CallToolRequestParams, ErrorCode};
use serde_json::{Map, Value, json};

use crate::reply::error_reply::{ErrorReason, ErrorReply, stated_millis};

/// The JSON-RPC code for a call refused by a limit, a missing permission or an MCP server; `data.reason`
/// says which. The protocol leaves codes from -32019 to -32000 to implementations.
const REFUSED: ErrorCode = ErrorCode(-32_010);

/// Returns the error for a refusal of the gateway.
pub(super) fn of_reply(reply: &ErrorReply) -> ErrorData {
    let code = match reply.reason {
        ErrorReason::InvalidRequest | ErrorReason::NotFound => ErrorCode::INVALID_PARAMS,
        ErrorReason::Internal => ErrorCode::INTERNAL_ERROR,
        _ => REFUSED,
    };
    let mut data = Map::new();
    data.insert("reason".to_owned(), reply.reason.label().into());
    if let Some(wait) = reply.retry_after {
        data.insert("retry_after_ms".to_owned(), stated_millis(wait).into());
    }
    if let Some(limit) = &reply.limit {
        data.insert("limit".to_owned(), limit.as_ref().into());
    }
    ErrorData::new(code, reply.message.clone(), Some(Value::Object(data)))
}

/// Adds `data.approval` to a refusal: the key, tool and arguments that an operator has to approve.
pub(super) fn with_wanted_approval(
    mut refused: ErrorData,
    virtual_key: &str,
    tool: &str,
    params: &CallToolRequestParams,
) -> ErrorData {
    if let Some(Value::Object(data)) = &mut refused.data {
        let arguments = params.arguments.clone().unwrap_or_default();
        let approval = json!({"virtual_key": virtual_key, "tool": tool, "arguments": arguments});
        data.insert("approval".to_owned(), approval);
    }
    refused
}

/// Returns the error for a failed call to an MCP server. An error that the server itself sent is unchanged.
pub(super) fn of_server(server: &str, error: McpError) -> ErrorData {
    if let McpError::Refused(error) = error {
        return error;
    }
    let data = json!({"reason": error.label(), "server": server});
    ErrorData::new(REFUSED, format!("{server}: {error}"), Some(data))
}
