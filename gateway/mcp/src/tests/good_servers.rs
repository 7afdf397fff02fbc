//! Servers made with the official SDK.

use std::borrow::Cow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, ListToolsResult,
    PaginatedRequestParams, ProtocolVersion, ServerCapabilities, ServerConfig, Tool,
};
use rmcp::service::RequestContext;
use rmcp::transport::streamable_http_server::session::local::LocalSessionManager;
use rmcp::transport::{StreamableHttpServerConfig, StreamableHttpService};
use rmcp::{ErrorData, RoleServer, ServerHandler};
use serde_json::json;

use super::*;

/// A server whose instances belong to one session each.
#[derive(Clone)]
struct Server {
    tools: Arc<Mutex<Vec<&'static str>>>,
    versions: &'static [ProtocolVersion],
    /// Calls of this session.
    calls: Arc<AtomicUsize>,
}

impl Server {
    fn new(tools: &[&'static str], versions: &'static [ProtocolVersion]) -> Self {
        Server {
            tools: Arc::new(Mutex::new(tools.to_vec())),
            versions,
            calls: Arc::default(),
        }
    }

    async fn start(&self) -> SocketAddr {
        let server = self.clone();
        let for_session = move || {
            Ok(Server {
                calls: Arc::default(),
                ..server.clone()
            })
        };
        let sessions = Arc::new(LocalSessionManager::default());
        let settings = StreamableHttpServerConfig::default();
        let service = StreamableHttpService::new(for_session, sessions, settings);
        serve(Router::new().route_service("/mcp", service)).await
    }
}

impl ServerHandler for Server {
    fn get_info(&self) -> ServerConfig {
        let tools = ServerCapabilities::builder()
            .enable_tools()
            .enable_tool_list_changed();
        ServerConfig::new(tools.build())
    }

    fn supported_protocol_versions(&self) -> Cow<'static, [ProtocolVersion]> {
        Cow::Borrowed(self.versions)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        _: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        let tools = self.tools.lock().unwrap().clone();
        let tools = tools.into_iter().filter_map(|name| self.get_tool(name));
        Ok(ListToolsResult::with_all_items(tools.collect()))
    }

    fn get_tool(&self, name: &str) -> Option<Tool> {
        let owner = json!({"type": "string", "x-mcp-header": "Owner"});
        let schema = json!({"type": "object", "properties": {"owner": owner}});
        Some(Tool::new(
            name.to_owned(),
            "Does it.",
            schema.as_object()?.clone(),
        ))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let calls = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        let text = match &*request.name {
            "count" => calls.to_string(),
            "capabilities" => json!(context.meta.client_capabilities()).to_string(),
            "change" => {
                self.tools.lock().unwrap().push("added");
                let _ = context.peer.notify_tool_list_changed().await;
                "changed".to_owned()
            }
            name => return Err(ErrorData::invalid_params(format!("no tool {name}"), None)),
        };
        Ok(CallToolResult::success(vec![ContentBlock::text(text)]).into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_protocol_version_works() {
    for (versions, used) in [
        (ProtocolVersion::KNOWN_VERSIONS, "2026-07-28"),
        (&[ProtocolVersion::V_2025_11_25], "2025-11-25"),
        (&[ProtocolVersion::V_2025_06_18], "2025-06-18"),
    ] {
        let server = Server::new(&["write", "count", "read"], versions);
        let pool = pool(at(server.start().await));
        wait_for_tools(&pool, &["count", "read", "write"]).await;
        let status = pool.status().remove(0);
        assert_eq!(status.protocol_version.as_deref(), Some(used));
        assert_eq!((status.state, status.tools), (McpServerState::Connected, 3));
        let result = call(&pool, "demo", "count", json!({}))
            .await
            .expect("a result");
        assert_eq!(text(&result), "1", "{used}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marked_arguments_are_also_sent_in_headers() {
    let server = Server::new(&["count"], ProtocolVersion::KNOWN_VERSIONS);
    let pool = pool(at(server.start().await));
    for owner in ["acme", "Müller"] {
        let called = call(&pool, "demo", "count", json!({"owner": owner})).await;
        assert_eq!(text(&called.expect("a result")), "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_belong_to_one_key() {
    let server = Server::new(&["count"], &[ProtocolVersion::V_2025_11_25]);
    let pool = pool(at(server.start().await));
    let mut counts = Vec::new();
    for key in ["one", "one", "two", "one", "two"] {
        let result = call(&pool, key, "count", json!({}))
            .await
            .expect("a result");
        counts.push(text(&result).to_owned());
    }
    assert_eq!(counts, ["1", "2", "1", "3", "2"]);
    assert_eq!(pool.status()[0].sessions, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_and_hidden_tools_are_refused() {
    let server = Server::new(&["count", "change"], ProtocolVersion::KNOWN_VERSIONS);
    let pool = pool(McpServerConfig {
        tools: vec!["c*t".into(), "missing".into()],
        ..at(server.start().await)
    });
    wait_for_tools(&pool, &["count"]).await;
    for tool in ["change", "missing"] {
        let error = call(&pool, "demo", tool, json!({}))
            .await
            .expect_err("refused");
        assert!(matches!(error, McpError::Refused(_)), "{error:?}");
    }
    let demo = caller("demo");
    let other = pool.call_tool(&demo, "other", CallToolRequestParams::new("count"));
    assert!(matches!(other.await, Err(McpError::UnknownServer(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_lists_are_read_again() {
    let server = Server::new(&["change"], &[ProtocolVersion::V_2025_11_25]);
    let pool = pool(at(server.start().await));
    wait_for_tools(&pool, &["change"]).await;
    call(&pool, "demo", "change", json!({}))
        .await
        .expect("a result");
    wait_for_tools(&pool, &["added", "change"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_keeps_connections_that_did_not_change() {
    let server = Server::new(&["change", "count"], &[ProtocolVersion::V_2025_11_25]);
    let first = at(server.start().await);
    let pool = pool(first.clone());
    wait_for_tools(&pool, &["change", "count"]).await;
    call(&pool, "demo", "count", json!({}))
        .await
        .expect("a result");
    pool.apply(&config([McpServerConfig {
        tools: vec!["count".into()],
        ..first.clone()
    }]));
    wait_for_tools(&pool, &["count"]).await;
    let result = call(&pool, "demo", "count", json!({}))
        .await
        .expect("a result");
    assert_eq!(text(&result), "2", "the same session");

    let mut other = first;
    if let McpConnection::Http { headers, .. } = &mut other.connection {
        headers.push((
            http::HeaderName::from_static("x-key"),
            Secret::new("new".to_owned()),
        ));
    }
    pool.apply(&config([other]));
    let result = call(&pool, "demo", "count", json!({}))
        .await
        .expect("a result");
    assert_eq!(text(&result), "1", "another session");
    pool.apply(&config([]));
    let gone = call(&pool, "demo", "count", json!({})).await;
    assert!(matches!(gone, Err(McpError::UnknownServer(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_current_server_learns_which_questions_the_client_answers() {
    let declared = json!({"elicitation": {}, "roots": {}, "extensions": {"io.modelcontextprotocol/tasks": {}}});
    let mut client = caller("demo");
    client.options.capabilities = serde_json::from_value(declared).unwrap();
    for (versions, expected) in [
        (
            ProtocolVersion::KNOWN_VERSIONS,
            json!({"elicitation": {}, "roots": {}}),
        ),
        (&[ProtocolVersion::V_2025_11_25], json!(null)),
    ] {
        let server = Server::new(&["capabilities"], versions);
        let pool = pool(at(server.start().await));
        let result = call_as(&pool, &client, "capabilities", json!({})).await;
        assert_eq!(text(&result.expect("a result")), expected.to_string());
    }
}
