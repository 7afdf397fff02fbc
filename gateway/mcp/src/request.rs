//! Sends a client's request to an MCP server, and relays the server's progress notifications.
//!
//! Each notification that advances the progress restarts the timeout, up to a fixed total. With a timeout of
//! 60 s, a tool that reports progress every 30 s may run for 600 s. A request that times out or is dropped is
//! cancelled at the server.

use std::time::Duration;

use rmcp::model::{
    ClientCapabilities, ClientRequest, ErrorCode, PaginatedRequestParams,
    ProgressNotificationParam, RequestMetaObject, ServerResult,
};
use rmcp::service::{PeerRequestOptions, RequestHandle};
use rmcp::{Peer, RoleClient, ServiceError};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::connection::Connection;
use crate::error::McpError;
use crate::listing::PAGES_MAX;

/// While the server keeps reporting progress, a request may take this many times the server's `timeout`.
const TIMEOUTS_MAX: u32 = 10;

/// What an MCP client sends with a request besides its parameters.
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// The client's capabilities, such as elicitation and sampling, which the server may use during the call.
    pub capabilities: Option<ClientCapabilities>,
    /// Receives the server's progress notifications. They are dropped while the channel is full.
    pub progress: Option<mpsc::Sender<ProgressNotificationParam>>,
}

/// A request that is cancelled at the server when it is dropped.
struct CancelOnDrop(Option<RequestHandle<RoleClient>>);

/// Sends a request and returns its result. Fails if `timeout` passes without a result or progress.
pub(crate) async fn send(
    connection: &Connection,
    request: ClientRequest,
    options: &CallOptions,
    timeout: Duration,
) -> Result<ServerResult, McpError> {
    let attempts = async {
        let result = attempt(connection, request.clone(), options, timeout).await;
        // A tool's schema can require arguments as headers, and `rmcp` knows only the schemas listed on this
        // connection. So list the tools and retry, which is safe because the tool has not run.
        if let (Err(ServiceError::McpError(error)), ClientRequest::CallToolRequest(call)) =
            (&result, &request)
            && error.code == ErrorCode::HEADER_MISMATCH
        {
            let listed =
                tokio::time::timeout(timeout, list_until(connection.peer(), &call.params.name));
            listed
                .await
                .map_err(|_| ServiceError::Timeout { timeout })??;
            return attempt(connection, request, options, timeout).await;
        }
        result
    };
    connection
        .request(timeout.saturating_mul(TIMEOUTS_MAX), attempts)
        .await
}

async fn attempt(
    connection: &Connection,
    request: ClientRequest,
    options: &CallOptions,
    timeout: Duration,
) -> Result<ServerResult, ServiceError> {
    let mut meta = RequestMetaObject::new();
    // Capabilities are hidden from a legacy server, which would use them through requests of its own that
    // cannot reach the client.
    if let Some(declared) = options
        .capabilities
        .as_ref()
        .filter(|_| !connection.is_legacy())
    {
        meta.set_client_capabilities(forwarded_capabilities(declared));
    }
    let mut steps = connection.progress.subscribe();
    let sent = connection
        .peer()
        .send_request_with_option(request, PeerRequestOptions::no_options().with_meta(meta));
    let mut pending = CancelOnDrop(None);
    let handle = pending.0.insert(sent.await?);
    let token = handle.progress_token.clone();
    let mut reached = f64::NEG_INFINITY;
    let mut advances = |mut step: ProgressNotificationParam| {
        if step.progress_token != token || step.progress <= reached {
            return false;
        }
        reached = step.progress;
        step.message = step.message.map(|text| connection.secrets().mask(&text));
        if let Some(client) = &options.progress {
            let _ = client.try_send(step);
        }
        true
    };
    let mut deadline = Instant::now() + timeout;
    let result = loop {
        tokio::select! {
            biased;
            result = &mut handle.rx => break result,
            () = sleep_until(deadline) => return Err(ServiceError::Timeout { timeout }),
            step = steps.recv() => if step.is_ok_and(&mut advances) {
                deadline = Instant::now() + timeout;
            },
        }
    };
    pending.0 = None;
    for _ in 0..steps.len() {
        let _ = steps.try_recv().map(&mut advances);
    }
    result.unwrap_or(Err(ServiceError::TransportClosed))
}

/// Returns the client capabilities to pass to a server. Extensions such as tasks are left out, because Tyr
/// does not serve their methods.
fn forwarded_capabilities(declared: &ClientCapabilities) -> ClientCapabilities {
    let mut passed = ClientCapabilities::default();
    passed.roots.clone_from(&declared.roots);
    passed.sampling.clone_from(&declared.sampling);
    passed.elicitation.clone_from(&declared.elicitation);
    passed
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let (Some(request), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(request.cancel(None));
        }
    }
}

/// Lists the server's tools up to the page with the tool `name`, so that `rmcp` learns its schema.
async fn list_until(peer: &Peer<RoleClient>, name: &str) -> Result<(), ServiceError> {
    let mut place = None;
    for _ in 0..PAGES_MAX {
        let page = peer.list_tools(place).await?;
        let is_found = page.tools.iter().any(|tool| tool.name == name);
        if is_found || page.next_cursor.is_none() {
            break;
        }
        place = Some(PaginatedRequestParams::default().with_cursor(page.next_cursor));
    }
    Ok(())
}
