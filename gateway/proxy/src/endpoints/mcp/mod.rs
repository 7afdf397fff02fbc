//! The MCP gateway at `/mcp`: one server with the tools, resources and prompts that the virtual key
//! may use of all MCP servers.
//!
//! `gateway_mcp` speaks the protocol, in all its versions. Each HTTP request is served on its own, so
//! requests of one client may reach different nodes. `gateway_server` answers, `server_call`
//! admits and settles what goes to a server.

mod call_error;
mod changes;
mod checked_list;
mod checked_result;
mod gateway_server;
mod key_tools;
mod message_size;
mod page;
mod server_call;

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use cluster_store::EndReason;
use gateway_mcp::endpoint;
use gateway_protocol::{json_view, to_unicode};
use http::{HeaderValue, Method, Request, Response, header};
use http_body::Body;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use pingora_core::protocols::http::ServerSession;
use serde::Deserialize;
use serde_json::Value;

use self::gateway_server::GatewayServer;
pub(crate) use self::key_tools::{KeyTools, ToolRunner};
use crate::intake::body;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::reply::relay::until_true;
use crate::reply::response;
use crate::settlement::guard::RequestGuard;
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, client_disconnected};

/// The request that stays open for notifications.
const LISTEN: &str = "subscriptions/listen";
const CALL: &str = "tools/call";
/// The requests whose result has the instructions of the servers.
const HANDSHAKES: [&str; 2] = ["initialize", "server/discover"];
/// The requests that go to a server. `server_call` reports them.
const FORWARDED: [&str; 4] = [CALL, "prompts/get", "resources/read", "completion/complete"];

/// The method of a message.
#[derive(Deserialize)]
struct Message<'a> {
    #[serde(borrow, default)]
    method: Cow<'a, str>,
}

/// Serves a request to `/mcp`. With `only`, the client sees this server alone.
pub(crate) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    only: Option<Box<str>>,
) -> Result<(), RequestError> {
    if only
        .as_ref()
        .is_some_and(|name| ctx.live.policy.tool_server(name).is_none())
    {
        let message = "this MCP server does not exist; /mcp has the tools of all servers";
        return Err(ErrorReply::new(ErrorReason::NotFound, message).into());
    }
    if session.req_header().method == Method::GET {
        ctx.stop_counting();
        return changes::stream(session, ctx, ctx.caller()?).await;
    }
    let body = body::read(session, ctx).await?;
    let body = match to_unicode(&body) {
        Cow::Borrowed(_) => body,
        Cow::Owned(repaired) => {
            ctx.hold_bytes(repaired.len().saturating_sub(body.len()))?;
            repaired.into()
        }
    };
    let values = message_size::check(&body, &ctx.live.bounds)?;
    let message = serde_json::from_slice::<Message<'_>>(&body);
    // What is not valid is answered like any other message.
    let method = message.map_or_else(|_| String::new(), |it| it.method.into_owned());
    ctx.hold_bytes(message_size::parsed_bytes(&body, values, &ctx.live.bounds))?;
    if method == LISTEN {
        message_size::check_listen(&body, values)?;
        ctx.stop_counting();
    }
    let body = if method == CALL {
        without_null_arguments(&body).unwrap_or(body)
    } else {
        body
    };
    let request = request(session, body);
    let mut server = GatewayServer::new(ctx.call()?, request.headers().clone(), only);
    if HANDSHAKES.contains(&method.as_str()) {
        Box::pin(server.read_instructions(&method)).await?;
    }
    let response = endpoint::serve(Arc::new(server), request, ctx.live.bounds.keep_alive);
    let mut cut = ctx.services.cut.clone();
    // Dropping the response cancels the call.
    let response = tokio::select! {
        biased;
        response = response => response,
        () = client_disconnected(session) => return Err(RequestError::ClientGone),
        () = until_true(&mut cut) => return Err(RequestError::Abort),
    };
    let status = response.status().as_u16();
    relay(session, ctx, response).await?;
    if !FORWARDED.contains(&method.as_str()) {
        let mut guard = RequestGuard::for_request(ctx);
        guard.status = status;
        guard.end = EndReason::Success;
        guard.outcome.mcp_method = Some(method.chars().take(64).collect());
        guard.finish();
    }
    Ok(())
}

/// Clients in Go and Python write `"arguments": null` for a tool without any, which `rmcp` refuses.
fn without_null_arguments(body: &[u8]) -> Option<Bytes> {
    let arguments = json_view::field(json_view::field(body, b"params")?, b"arguments")?;
    if arguments != b"null" {
        return None;
    }
    let mut message: Value = serde_json::from_slice(body).ok()?;
    let params = message.get_mut("params")?.as_object_mut()?;
    params.remove("arguments");
    Some(message.to_string().into())
}

/// The client's request as `rmcp` reads it.
fn request(session: &ServerSession, body: Bytes) -> Request<Full<Bytes>> {
    let head = session.req_header();
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = head.uri.clone();
    *request.headers_mut() = head.headers.clone();
    // Generic clients send no `accept`, or any.
    let accept = head.headers.get(header::ACCEPT);
    if accept.is_none_or(|accept| accept.as_bytes() == b"*/*") {
        let both = HeaderValue::from_static("application/json, text/event-stream");
        request.headers_mut().insert(header::ACCEPT, both);
    }
    request
}

/// Relays a response: one document, or events as they come.
async fn relay(
    session: &mut ServerSession,
    ctx: &RequestContext,
    response: Response<BoxBody<Bytes, Infallible>>,
) -> Result<(), RequestError> {
    let (mut parts, mut body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        let length = HeaderValue::from(length);
        parts.headers.insert(header::CONTENT_LENGTH, length);
    }
    let events = gateway_protocol::event_stream::is_labelled(&parts.headers);
    let head = response::relayed_head(session, None, &parts, events, ctx, ctx.started_at);
    response::write_head(session, head).await?;
    let mut cut = ctx.services.cut.clone();
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = client_disconnected(session) => return Err(RequestError::ClientGone),
            () = until_true(&mut cut) => return Err(RequestError::Abort),
        };
        let Some(Ok(frame)) = frame else { break };
        if let Ok(data) = frame.into_data()
            && !data.is_empty()
        {
            response::write_body(session, data, false).await?;
        }
    }
    response::write_body(session, Bytes::new(), true).await
}
