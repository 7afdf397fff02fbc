//! Sends the request of a client to a server, and passes on its progress.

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

/// With progress, a request may take this many times the server's `timeout`.
const TIMEOUTS_MAX: u32 = 10;

/// What a client says beside the parameters of its request.
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// The questions that it can answer.
    pub capabilities: Option<ClientCapabilities>,
    /// Gets the progress, unless it is full.
    pub progress: Option<mpsc::Sender<ProgressNotificationParam>>,
}

/// A request that is cancelled at the server when it is dropped.
struct Pending(Option<RequestHandle<RoleClient>>);

/// Returns the result. It fails after `timeout` without any progress.
pub(crate) async fn send(
    connection: &Connection,
    request: ClientRequest,
    options: &CallOptions,
    timeout: Duration,
) -> Result<ServerResult, McpError> {
    let attempts = async {
        let result = attempt(connection, request.clone(), options, timeout).await;
        // The schema of a tool marks arguments that its server also wants in headers. `rmcp` knows only
        // the schemas that were listed on this connection. The tool has not run without the headers.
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
    // An earlier server would ask its questions as requests of its own, which cannot reach the client.
    if let Some(declared) = options
        .capabilities
        .as_ref()
        .filter(|_| !connection.is_legacy())
    {
        meta.set_client_capabilities(questions_of(declared));
    }
    let mut steps = connection.progress.subscribe();
    let sent = connection
        .peer()
        .send_request_with_option(request, PeerRequestOptions::no_options().with_meta(meta));
    let mut pending = Pending(None);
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

/// Leaves out extensions such as tasks, whose further methods Tyr does not serve.
fn questions_of(declared: &ClientCapabilities) -> ClientCapabilities {
    let mut passed = ClientCapabilities::default();
    passed.roots.clone_from(&declared.roots);
    passed.sampling.clone_from(&declared.sampling);
    passed.elicitation.clone_from(&declared.elicitation);
    passed
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let (Some(request), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(request.cancel(None));
        }
    }
}

/// Reads the list of tools up to the page with this one.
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
