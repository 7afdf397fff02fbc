//! The pool with MCP servers on loopback, good and bad ones.

mod bad_servers;
mod good_servers;
mod oauth_servers;
mod programs;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use gateway_net::upstream::Secret;
use http::{StatusCode, Uri};
use rmcp::model::{CallToolRequestParams, CallToolResponse, CallToolResult};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{
    ListScope, McpCaller, McpConfig, McpConnection, McpError, McpServerConfig, McpServerPool,
    McpServerState, McpServerStatus, McpSignIn,
};

/// Longest time for anything in these tests.
const PATIENCE: Duration = Duration::from_secs(20);

/// Serves HTTP on loopback until the test ends.
async fn serve(router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

fn at(address: SocketAddr) -> McpServerConfig {
    let url = format!("http://{address}/mcp");
    McpServerConfig {
        name: "files".into(),
        connection: McpConnection::Http {
            url: url.parse::<Uri>().expect("a URL"),
            query: None,
            is_sse: false,
            headers: Vec::new(),
            sign_in: McpSignIn::None,
            egress: gateway_net::upstream::EgressRule::AllowPrivate,
            tls: Default::default(),
        },
        tools: vec!["*".into()],
        approval: Vec::new(),
        timeout: Duration::from_secs(10),
        max_result: 64 * 1024,
    }
}

/// A configuration with these servers.
fn config(servers: impl IntoIterator<Item = McpServerConfig>) -> McpConfig {
    let servers = servers.into_iter();
    let servers = servers.map(|server| (Arc::clone(&server.name), Arc::new(server)));
    McpConfig {
        servers: servers.collect(),
        tool_groups: BTreeMap::new(),
    }
}

/// A pool with one server.
fn pool(server: McpServerConfig) -> Arc<McpServerPool> {
    let pool = McpServerPool::new(None);
    pool.apply(&config([server]));
    pool
}

fn caller(key: &str) -> McpCaller {
    McpCaller {
        virtual_key: key.into(),
        options: crate::CallOptions::default(),
        token: None,
    }
}

/// Waits until the names of the tools are these.
async fn wait_for_tools(pool: &McpServerPool, names: &[&str]) {
    let mut revision = pool.revision();
    let are_there = |_: &u64| {
        let lists = pool.lists("files");
        lists
            .tools
            .iter()
            .map(|tool| &*tool.name)
            .eq(names.iter().copied())
    };
    let waited = timeout(PATIENCE, revision.wait_for(are_there)).await;
    if waited.is_err() {
        panic!("{names:?} do not appear: {:#?}", pool.status());
    }
}

/// Waits until the status of the only server is as wanted.
async fn wait_for_status(
    pool: &McpServerPool,
    is_wanted: impl Fn(&McpServerStatus) -> bool,
) -> McpServerStatus {
    let wait = async {
        loop {
            let status = pool.status().remove(0);
            if is_wanted(&status) {
                return status;
            }
            tokio::task::yield_now().await;
        }
    };
    let waited = timeout(PATIENCE, wait).await;
    waited.unwrap_or_else(|_| panic!("the status stays {:#?}", pool.status()))
}

/// What servers answer to a method that they do not know, and to notifications.
fn no_response(message: &Value) -> StatusCode {
    match message.get("id") {
        Some(_) => StatusCode::BAD_REQUEST,
        None => StatusCode::ACCEPTED,
    }
}

async fn call(
    pool: &McpServerPool,
    key: &str,
    tool: &str,
    arguments: Value,
) -> Result<CallToolResult, McpError> {
    call_as(pool, &caller(key), tool, arguments).await
}

async fn call_as(
    pool: &McpServerPool,
    caller: &McpCaller,
    tool: &str,
    arguments: Value,
) -> Result<CallToolResult, McpError> {
    let mut params = CallToolRequestParams::new(tool.to_owned());
    params.arguments = arguments.as_object().cloned();
    let called = timeout(PATIENCE, pool.call_tool(caller, "files", params)).await;
    match called.expect("the call ends")? {
        CallToolResponse::Complete(result) => Ok(result),
        other => panic!("not a result: {other:?}"),
    }
}

fn text(result: &CallToolResult) -> &str {
    let text = result.content.first().and_then(|block| block.as_text());
    text.map_or("", |text| &text.text)
}
