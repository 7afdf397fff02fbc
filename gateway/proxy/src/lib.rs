//! The data plane: one request from its head to its settlement.
//!
//! Read in this order: `route` (finds the endpoint), `auth` (identifies the
//! caller), `body`, `rewrite` (reads and edits the body), `admit` (routing and
//! limits; `demand` and `unit_usage` estimate what a request needs), `attempt` (retries and
//! failover), `translate` (the provider's protocol), `relay` and `meter` (the response), `settle` (usage and cost).
//! `objects` and `batches` serve requests about what providers keep, `jobs` settles what they finish later.
//! `mcp` serves the tools of MCP servers. `tool_loop` and `websocket` send each of their rounds and
//! messages through the same steps, as a `subrequest`.
//!
//! Pingora serves the client side: HTTP/1.1, HTTP/2, TLS, keep-alive. The
//! upstream side is our own. Pingora's proxy is not used: it needs 22 KB of
//! memory for each request, mostly for an upstream side that sends no request
//! body over 64 KiB a second time.

mod admit;
mod affinity;
mod amend;
mod answer;
mod attempt;
mod attempt_error;
mod attempt_trail;
mod auth;
mod availability;
mod batches;
mod body;
mod body_user;
mod choice_queue;
mod clamp;
mod context;
mod cors;
mod demand;
mod encoding;
mod error_reply;
mod explain;
pub mod explanation;
mod final_error;
mod headers;
mod held_bytes;
mod jobs;
mod lease_wait;
mod limit_headers;
pub mod limit_status;
mod mcp;
mod message_thread;
mod models;
mod named_models;
pub mod object_directory;
mod objects;
mod offload;
mod opening;
mod origin;
mod output_bound;
mod overload;
mod pipeline;
mod prompt;
mod provider_error;
mod record;
mod relay;
mod request_error;
mod route;
mod route_lookup;
mod rule_input;
mod settle;
mod subrequest;
mod target;
mod tokenizer;
mod tool_loop;
mod translate;
mod unit_usage;
mod usage;
mod wait_queue;
mod websocket;

use std::sync::Arc;

use async_trait::async_trait;
pub use context::{RequestContext, Services};
pub use explain::explain;
use gateway_net::edge::EdgeBounds;
use http::{Method, StatusCode};
pub use jobs::{PendingJobs, watch_jobs};
pub use overload::{Overload, delays_accept};
use pingora_core::ErrorType;
use pingora_core::apps::{
    HttpPersistentSettings, HttpServerApp, HttpServerOptions, ReusedHttpStream,
};
use pingora_core::protocols::http::ServerSession;
use pingora_core::protocols::http::v2::server::H2Options;
use pingora_core::server::ShutdownWatch;
pub use tokenizer::TokenCounter;
pub use wait_queue::WaitQueues;

/// The application behind the edge, which answers every request.
#[derive(Debug)]
pub struct Proxy {
    services: Arc<Services>,
    server_options: HttpServerOptions,
    h2_options: H2Options,
}

impl Proxy {
    /// Creates the proxy. `bounds`: the limits of client connections.
    pub fn new(services: Arc<Services>, bounds: &EdgeBounds) -> Self {
        Proxy {
            services,
            server_options: bounds.server_options(),
            h2_options: bounds.h2_options(),
        }
    }
}

#[async_trait]
impl HttpServerApp for Proxy {
    async fn process_new_http(
        self: &Arc<Self>,
        mut session: ServerSession,
        shutdown: &ShutdownWatch,
    ) -> Option<ReusedHttpStream> {
        if !read_head(&mut session).await {
            return None;
        }
        // The head would keep the connection open.
        if *shutdown.borrow() {
            session.set_keepalive(None);
        }
        let mut ctx = RequestContext::new(&self.services);
        let is_complete = pipeline::answer(&mut session, &mut ctx).await;
        if let Some(socket) = ctx.take_socket() {
            // Boxed: large beside what other requests need.
            Box::pin(websocket::serve(socket, &self.services)).await;
        }
        pipeline::settle_rest(&mut ctx);
        if !is_complete {
            return None;
        }
        let settings = HttpPersistentSettings::for_session(&session);
        let stream = session.finish().await.ok().flatten()?;
        Some(ReusedHttpStream::from_reusable_stream(stream, settings))
    }

    fn server_options(&self) -> Option<&HttpServerOptions> {
        Some(&self.server_options)
    }

    fn h2_options(&self) -> Option<H2Options> {
        Some(self.h2_options.clone())
    }
}

/// Reads the head of a request. Returns false if there is none to serve.
async fn read_head(session: &mut ServerSession) -> bool {
    let status = match session.read_request().await {
        // Such a request has no path.
        Ok(true) if session.req_header().method == Method::CONNECT => {
            StatusCode::METHOD_NOT_ALLOWED
        }
        Ok(true) => return true,
        Ok(false) => return false,
        Err(error) if *error.etype() == ErrorType::InvalidHTTPHeader => StatusCode::BAD_REQUEST,
        Err(_) => {
            session.shutdown().await;
            return false;
        }
    };
    // If it cannot be sent, the client has left.
    let _ = session.respond_error(status.as_u16()).await;
    session.shutdown().await;
    false
}
