//! Reports changes of the lists to clients that listen.
//!
//! Clients of protocol version 2026-07-28 send `subscriptions/listen`, earlier ones open a stream
//! with GET. Both need no state on the node.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use pingora_core::protocols::http::ServerSession;
use policy::VirtualKey;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};

use crate::intake::auth::{self, CallerIdentity};
use crate::reply::error_reply::ErrorReply;
use crate::reply::response;
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, client_disconnected};
use crate::state::services::Services;

/// What earlier versions get for a change. It is not known which list has changed.
const EVENTS: Bytes = Bytes::from_static(
    b"event: message\ndata: {\"jsonrpc\":\"2.0\",\"method\":\"notifications/tools/list_changed\"}\n\n\
      event: message\ndata: {\"jsonrpc\":\"2.0\",\"method\":\"notifications/resources/list_changed\"}\n\n\
      event: message\ndata: {\"jsonrpc\":\"2.0\",\"method\":\"notifications/prompts/list_changed\"}\n\n",
);

/// A comment that clients skip.
const KEEP_ALIVE: Bytes = Bytes::from_static(b": keep-alive\n\n");

/// Time in which a change of the virtual key is noticed.
const LOOK: Duration = Duration::from_secs(2);

/// Changes of what a virtual key may use.
pub(super) struct ListChanges {
    services: Arc<Services>,
    caller: CallerIdentity,
    /// A hash of what the key may use.
    known: u64,
    lists: watch::Receiver<u64>,
    leaving: watch::Receiver<bool>,
    look: Interval,
}

impl ListChanges {
    pub(super) fn new(services: &Arc<Services>, caller: &CallerIdentity) -> Self {
        let mut look = tokio::time::interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ListChanges {
            lists: services.mcp.revision(),
            known: offered(services, &caller.key),
            services: services.clone(),
            caller: caller.clone(),
            leaving: services.leaving.clone(),
            look,
        }
    }

    /// Waits for a change. Returns false if the stream has to end, because the node stops or the
    /// key is not valid any more.
    pub(super) async fn next(&mut self) -> bool {
        loop {
            let lists_changed = tokio::select! {
                biased;
                _ = self.leaving.wait_for(|leaving| *leaving) => return false,
                changed = self.lists.changed() => match changed {
                    Ok(()) => true,
                    Err(_) => return false,
                },
                _ = self.look.tick() => false,
            };
            let now = self.services.clock.now();
            let live = self.services.live.load();
            let Ok(caller) = auth::renew(&live, &self.caller, now) else {
                return false;
            };
            if !lists_changed && Arc::ptr_eq(&caller.key, &self.caller.key) {
                continue;
            }
            self.caller = caller;
            let offered = offered(&self.services, &self.caller.key);
            if std::mem::replace(&mut self.known, offered) != offered {
                return true;
            }
        }
    }
}

/// A hash of all that a key may use, except of servers that offer each caller something else.
fn offered(services: &Services, key: &VirtualKey) -> u64 {
    let live = services.live.load();
    let mut hasher = DefaultHasher::new();
    let mut add = |entry: serde_json::Result<String>| entry.unwrap_or_default().hash(&mut hasher);
    for server in live.policy.tool_servers() {
        let lists = services.mcp.lists(&server.name);
        let tools = lists.tools.iter();
        tools
            .filter(|tool| live.policy.may_use_tool(key, &server.name, &tool.name))
            .for_each(|tool| add(serde_json::to_string(tool)));
        if live.policy.may_use_tool_server(key, &server.name) {
            add(serde_json::to_string(&*lists.resources));
            add(serde_json::to_string(&*lists.resource_templates));
            add(serde_json::to_string(&*lists.prompts));
        }
    }
    hasher.finish()
}

/// Serves the stream of notifications of the versions before 2026-07-28.
pub(super) async fn stream(
    session: &mut ServerSession,
    ctx: &RequestContext,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let accept = session.req_header().headers.get(header::ACCEPT);
    let accept = accept.and_then(|accept| accept.to_str().ok());
    if !accept.is_some_and(|accept| accept.contains("text/event-stream")) {
        let message = "GET opens a stream of notifications and needs `accept: text/event-stream`";
        return Err(ErrorReply::invalid(message).into());
    }
    let mut response = Response::new(());
    let events = HeaderValue::from_static("text/event-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, events);
    let (parts, ()) = response.into_parts();
    let head = response::relayed_head(session, None, &parts, true, ctx, ctx.started_at);
    response::write_head(session, head).await?;
    // Clients wait for the first bytes behind some proxies.
    response::write_body(session, KEEP_ALIVE, false).await?;
    let mut changes = ListChanges::new(&ctx.services, caller);
    loop {
        let next = tokio::time::timeout(ctx.live.bounds.keep_alive, changes.next());
        let events = tokio::select! {
            biased;
            next = next => match next {
                Ok(true) => EVENTS,
                Ok(false) => break,
                Err(_) => KEEP_ALIVE,
            },
            () = client_disconnected(session) => return Err(RequestError::ClientGone),
        };
        response::write_body(session, events, false).await?;
    }
    response::write_body(session, Bytes::new(), true).await
}
