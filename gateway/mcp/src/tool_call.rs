//! Calls a tool, with the arguments that its server also wants in headers.
//!
//! The schema of a tool marks these with `x-mcp-header`. `rmcp` knows only the schemas that were
//! listed on the same connection, and the connection of a caller has listed none at first.

use rmcp::model::{CallToolRequestParams, CallToolResponse, ErrorCode, PaginatedRequestParams};
use rmcp::{Peer, RoleClient, ServiceError};

use crate::listing::{ENTRIES_MAX, PAGES_MAX};

/// Calls a tool. If the server misses headers, it has not run the tool, and the call is repeated.
pub(crate) async fn call(
    peer: &Peer<RoleClient>,
    params: CallToolRequestParams,
) -> Result<CallToolResponse, ServiceError> {
    match peer.call_tool_once(params.clone()).await {
        Err(ServiceError::McpError(error)) if error.code == ErrorCode::HEADER_MISMATCH => {
            list_until(peer, &params.name).await?;
            peer.call_tool_once(params).await
        }
        called => called,
    }
}

/// Reads the list of tools up to the page with this one.
async fn list_until(peer: &Peer<RoleClient>, name: &str) -> Result<(), ServiceError> {
    let (mut place, mut entries) = (None, 0);
    for _ in 0..PAGES_MAX {
        let page = peer.list_tools(place).await?;
        entries += page.tools.len();
        let is_found = page.tools.iter().any(|tool| tool.name == name);
        if is_found || entries >= ENTRIES_MAX || page.next_cursor.is_none() {
            break;
        }
        place = Some(PaginatedRequestParams::default().with_cursor(page.next_cursor));
    }
    Ok(())
}
