//! The connections to all MCP servers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use gateway_net::upstream::{ClientPool, Secret};
use parking_lot::Mutex;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, ClientRequest, CompleteRequestParams, CompleteResult,
    GetPromptRequestParams, GetPromptResponse, ReadResourceRequestParams, ReadResourceResponse,
    Request, ServerResult,
};
use rmcp::{ErrorData, ServiceError};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinError, JoinHandle};
use tokio::time::{Instant, sleep};

use crate::connection::{CallResponse, Connection, is_outdated, no_response};
use crate::http::HttpClient;
use crate::oauth::{GrantStore, Grants};
use crate::server::Server;
use crate::sessions::{SessionTable, SessionUse};
use crate::{
    CallOptions, ListScope, McpConfig, McpConnection, McpError, McpServerConfig, McpServerStatus,
    ServerLists, request, stdio,
};

/// The interval at which idle connections are closed and due tokens are renewed.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// The worker threads of the MCP runtime. Few are needed, because they mostly wait for servers.
const THREADS: usize = 2;
/// How long programs may take to end when the node stops.
const STOP_TIME: Duration = Duration::from_secs(3);
/// The interval at which a stopping node checks whether its MCP programs have ended.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The virtual key on whose behalf an MCP call is made. Callers do not share connections.
#[derive(Clone, Debug)]
pub struct McpCaller {
    /// The name of the virtual key, with its generation if earlier keys have had that name.
    pub virtual_key: Arc<str>,
    /// The caller's own token for the server, without `Bearer`. Read only for servers with
    /// `auth: {type: caller}`.
    pub token: Option<Secret>,
    pub options: CallOptions,
}

/// The connections to all MCP servers, with the last good lists of what the servers offer.
///
/// The connections run on a separate runtime, which starts when the first server is configured.
#[derive(Debug)]
pub struct McpServerPool {
    servers: Arc<ArcSwap<Servers>>,
    sessions: Arc<SessionTable>,
    clients: Arc<ClientPool>,
    grants: Grants,
    revision: watch::Sender<u64>,
    runtime: Mutex<Option<Runtime>>,
}

/// The servers in use, by name.
type Servers = BTreeMap<Arc<str>, RunningServer>;

#[derive(Clone, Debug)]
struct RunningServer {
    server: Arc<Server>,
    /// The task that keeps the gateway's own connection to the server open.
    task: AbortHandle,
}

/// A task that is aborted when this handle is dropped.
struct AbortOnDrop<T>(JoinHandle<T>);

impl McpServerPool {
    /// A pool without servers, until `apply` is called. `store` keeps replaced refresh tokens.
    pub fn new(store: Option<Arc<dyn GrantStore>>) -> Arc<Self> {
        Arc::new(McpServerPool {
            servers: Arc::default(),
            sessions: Arc::default(),
            clients: Arc::default(),
            grants: Grants::new(store),
            revision: watch::Sender::new(0),
            runtime: Mutex::default(),
        })
    }

    /// Uses the servers of `config` from now on. Servers whose connection settings did not change
    /// keep their connections. Calls must not overlap.
    pub fn apply(&self, config: &McpConfig) {
        let before = self.servers.load_full();
        if config.servers.is_empty() && before.is_empty() {
            return;
        }
        let Some(runtime) = self.start_runtime() else {
            return;
        };
        let mut servers = Servers::new();
        for (name, wanted) in &config.servers {
            let known = before.get(name);
            let same = known.filter(|known| known.server.config().connection == wanted.connection);
            let running = match same {
                Some(same) => {
                    same.server.reconfigure(Arc::clone(wanted));
                    same.clone()
                }
                None => self.start(wanted, known, &runtime),
            };
            servers.insert(Arc::clone(name), running);
        }
        // Empty the pool of HTTP clients. Servers and requests in flight hold their own references.
        self.clients.retain(&[]);
        for (name, old) in before.iter() {
            let is_kept = servers
                .get(name)
                .is_some_and(|it| Arc::ptr_eq(&it.server, &old.server));
            if !is_kept {
                old.task.abort();
            }
        }
        self.sessions
            .sweep(servers.values().map(|running| &running.server));
        self.servers.store(Arc::new(servers));
        self.revision.send_modify(|revision| *revision += 1);
    }

    fn start(
        &self,
        config: &Arc<McpServerConfig>,
        known: Option<&RunningServer>,
        runtime: &Handle,
    ) -> RunningServer {
        // This should not fail, because the configuration's URLs and certificates were validated.
        let http = HttpClient::new(
            &config.name,
            &config.connection,
            &self.clients,
            &self.grants,
        );
        let http = http.unwrap_or_else(|error| {
            tracing::error!(server = %config.name, %error, "an MCP server cannot be used");
            None
        });
        // If only the credentials have changed, the old lists are offered until the server is connected.
        let known = known
            .filter(|known| is_same_address(&known.server.config().connection, &config.connection));
        let lists = known.map(|known| known.server.lists()).unwrap_or_default();
        let revision = self.revision.clone();
        let server = Arc::new(Server::new(Arc::clone(config), http, lists, revision));
        let task = runtime.spawn(Arc::clone(&server).maintain()).abort_handle();
        RunningServer { server, task }
    }

    /// Ends all connections and processes. Must not be called in a runtime.
    pub fn stop(&self) {
        let servers = self.servers.swap(Arc::default());
        servers.values().for_each(|running| running.task.abort());
        self.sessions.clear();
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.block_on(async {
                let until = Instant::now() + STOP_TIME;
                while stdio::running() > 0 && Instant::now() < until {
                    sleep(LOOK_EVERY).await;
                }
            });
            runtime.shutdown_timeout(STOP_TIME);
        }
    }

    /// Returns a receiver of a counter that grows whenever any server's lists change.
    pub fn revision(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// The last good lists of a server, without waiting. Empty while they are not known, and for
    /// servers with `auth: {type: caller}`.
    pub fn lists(&self, server: &str) -> Arc<ServerLists> {
        let servers = self.servers.load();
        servers
            .get(server)
            .map(|running| running.server.lists())
            .unwrap_or_default()
    }

    /// What a server offers to this caller. Waits only for servers with `auth: {type: caller}`,
    /// which may offer each caller something else.
    ///
    /// # Errors
    /// The server did not accept the caller's token, or is unavailable.
    pub async fn lists_for(
        &self,
        caller: &McpCaller,
        server: &str,
        scope: ListScope,
    ) -> Result<Arc<ServerLists>, McpError> {
        let server = self.server(server)?;
        if !server.config().signs_in_callers() {
            return Ok(server.lists());
        }
        self.session_lists(server, caller, scope).await
    }

    /// Returns the server's lists as read on the caller's own connection.
    fn session_lists(
        &self,
        server: Arc<Server>,
        caller: &McpCaller,
        scope: ListScope,
    ) -> BoxFuture<'_, Result<Arc<ServerLists>, McpError>> {
        let session = self.sessions.session(&server, caller);
        let caller = caller.clone();
        Box::pin(self.run(async move { session?.lists(&server, &caller, scope).await }))
    }

    /// Returns true if a call of this name may be sent to the server.
    async fn offers(
        &self,
        server: &Arc<Server>,
        caller: &McpCaller,
        tool: &str,
    ) -> Result<bool, McpError> {
        let config = server.config();
        if !config.offers(tool) {
            return Ok(false);
        }
        let has_tool = |lists: Arc<ServerLists>| lists.tools.iter().any(|it| it.name == tool);
        // With `approval`, only tools in the server's list may be called. An unlisted second name of a tool
        // would bypass its approval.
        if config.approval.is_empty() || has_tool(server.lists()) {
            return Ok(true);
        }
        // The shared list may not be read yet, or may lack a tool that the server offers only to this caller.
        self.session_lists(Arc::clone(server), caller, ListScope::Tools)
            .await
            .map(has_tool)
    }

    /// Returns the state of every server, sorted by name.
    pub fn status(&self) -> Vec<McpServerStatus> {
        let servers = self.servers.load();
        let servers = servers.values().map(|running| McpServerStatus {
            sessions: self.sessions.count(&running.server),
            ..running.server.status()
        });
        servers.collect()
    }

    /// Calls a tool by the server's own name for it. Dropping the future cancels the call.
    ///
    /// # Errors
    /// The server has returned no result. A tool that fails does return a result, with `is_error` set.
    pub async fn call_tool(
        &self,
        caller: &McpCaller,
        server: &str,
        params: CallToolRequestParams,
    ) -> Result<CallToolResponse, McpError> {
        let server = self.server(server)?;
        if !self.offers(&server, caller, &params.name).await? {
            let unknown = format!("unknown tool: {}", params.name);
            return Err(McpError::Refused(ErrorData::invalid_params(unknown, None)));
        }
        let request = ClientRequest::CallToolRequest(Request::new(params));
        let called = self.call(&server, caller, request).await;
        if let Err(McpError::Refused(error)) = &called
            && is_outdated(error)
        {
            // The tool may have changed since it was listed.
            server.refresh();
        }
        called
    }

    /// Reads a resource on the caller's connection.
    ///
    /// # Errors
    /// The server is unknown or unavailable, or has refused the request.
    pub async fn read_resource(
        &self,
        caller: &McpCaller,
        server: &str,
        params: ReadResourceRequestParams,
    ) -> Result<ReadResourceResponse, McpError> {
        let server = self.server(server)?;
        let request = ClientRequest::ReadResourceRequest(Request::new(params));
        self.call(&server, caller, request).await
    }

    /// Gets a prompt with its arguments filled in.
    ///
    /// # Errors
    /// The server is unknown or unavailable, or has refused the request.
    pub async fn prompt(
        &self,
        caller: &McpCaller,
        server: &str,
        params: GetPromptRequestParams,
    ) -> Result<GetPromptResponse, McpError> {
        let server = self.server(server)?;
        let request = ClientRequest::GetPromptRequest(Request::new(params));
        self.call(&server, caller, request).await
    }

    /// Completes an argument of a prompt or of a resource template.
    ///
    /// # Errors
    /// The server is unknown or unavailable, or has refused the request.
    pub async fn complete(
        &self,
        caller: &McpCaller,
        server: &str,
        params: CompleteRequestParams,
    ) -> Result<CompleteResult, McpError> {
        let server = self.server(server)?;
        let request = ClientRequest::CompleteRequest(Request::new(params));
        self.call(&server, caller, request).await
    }

    /// Sends a request on the connection of a caller.
    async fn call<T: CallResponse + Send + 'static>(
        &self,
        server: &Arc<Server>,
        caller: &McpCaller,
        request: ClientRequest,
    ) -> Result<T, McpError> {
        let session = self.sessions.session(server, caller)?;
        let (server, caller) = (Arc::clone(server), caller.clone());
        let call = async move {
            let (result, connection) = send(&session, &server, &caller, request).await?;
            let answer =
                T::of(result).ok_or_else(|| no_response(ServiceError::UnexpectedResponse))?;
            if answer.fits(server.config().max_result) {
                answer.masked(connection.secrets())
            } else {
                Err(McpError::TooLarge)
            }
        };
        self.run(call).await
    }

    /// Runs a call on the runtime of the connections.
    async fn run<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, McpError>> + Send + 'static,
    ) -> Result<T, McpError> {
        let runtime = self
            .runtime
            .lock()
            .as_ref()
            .map(|runtime| runtime.handle().clone());
        let runtime = runtime.ok_or(McpError::Closed)?;
        let ended = AbortOnDrop(runtime.spawn(call)).await;
        // A join error means that the task has panicked, which is already logged.
        ended.unwrap_or(Err(McpError::Closed))
    }

    fn server(&self, name: &str) -> Result<Arc<Server>, McpError> {
        let servers = self.servers.load();
        let found = servers.get(name).map(|running| Arc::clone(&running.server));
        found.ok_or_else(|| McpError::UnknownServer(name.into()))
    }

    /// Returns the MCP runtime, and starts it on the first call.
    fn start_runtime(&self) -> Option<Handle> {
        let mut runtime = self.runtime.lock();
        if let Some(runtime) = runtime.as_ref() {
            return Some(runtime.handle().clone());
        }
        let mut builder = Builder::new_multi_thread();
        let built = builder
            .worker_threads(THREADS)
            .thread_name("tyr-mcp")
            .enable_all()
            .build();
        match built {
            Ok(built) => {
                let handle = built.handle().clone();
                let (servers, sessions) = (Arc::clone(&self.servers), Arc::clone(&self.sessions));
                handle.spawn(sweep(servers, sessions));
                *runtime = Some(built);
                Some(handle)
            }
            Err(error) => {
                tracing::error!(%error, "cannot start threads for MCP servers");
                None
            }
        }
    }
}

impl Drop for McpServerPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

/// Sends a request, and returns its result with the connection that was used. The future is boxed, because
/// each crate that awaits an `async fn` compiles all the code behind it again.
fn send<'a>(
    session: &'a SessionUse,
    server: &'a Server,
    caller: &'a McpCaller,
    request: ClientRequest,
) -> BoxFuture<'a, Result<(ServerResult, Arc<Connection>), McpError>> {
    Box::pin(async move {
        let connection = session.connection(server, caller).await?;
        let timeout = server.config().timeout;
        let result = request::send(&connection, request, &caller.options, timeout).await;
        // Some servers return 401 for a session that they have forgotten, so the next call reconnects.
        if matches!(result, Err(McpError::Unauthorized { .. })) {
            session.forget(&connection).await;
        }
        Ok((result?, connection))
    })
}

/// Periodically closes idle connections and renews tokens, until the runtime stops.
async fn sweep(servers: Arc<ArcSwap<Servers>>, sessions: Arc<SessionTable>) {
    loop {
        sleep(SWEEP_EVERY).await;
        let servers = servers.load_full();
        sessions.sweep(servers.values().map(|running| &running.server));
        for running in servers.values() {
            let http = running.server.http.as_ref();
            if let Some(credential) = http.and_then(HttpClient::credential).cloned() {
                tokio::spawn(async move { credential.renew_if_due().await });
            }
        }
    }
}

/// Returns true if both connections lead to the same server.
fn is_same_address(one: &McpConnection, other: &McpConnection) -> bool {
    match (one, other) {
        (
            McpConnection::Http { url, query, .. },
            McpConnection::Http {
                url: other_url,
                query: other_query,
                ..
            },
        ) => url == other_url && query == other_query,
        (McpConnection::Stdio(one), McpConnection::Stdio(other)) => {
            one.program == other.program && one.args == other.args
        }
        _ => false,
    }
}

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
