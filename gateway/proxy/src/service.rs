//! The life of a request.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt;
use gateway_net::edge::EdgeBounds;
use http::{Method, StatusCode};
use pingora_core::ErrorType;
use pingora_core::apps::{
    HttpPersistentSettings, HttpServerApp, HttpServerOptions, ReusedHttpStream,
};
use pingora_core::protocols::http::ServerSession;
use pingora_core::protocols::http::v2::server::H2Options;
use pingora_core::server::ShutdownWatch;

use crate::context::RequestContext;
use crate::forward::forward;
use crate::hooks::Flow;
use crate::request::ProxyRequest;
use crate::services::Services;
use crate::subrequest::RunningRequest;
use crate::{failure, hooks};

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
        let is_complete = serve(&mut session, RequestContext::new(&self.services)).await;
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

/// Returns false if the response is not complete.
async fn serve(session: &mut ServerSession, ctx: RequestContext) -> bool {
    let mut request = ProxyRequest::new(ctx);
    let phases = async {
        hooks::head::read(session, &mut request);
        match hooks::run(session, &mut request).await? {
            Flow::Continue => forward(session, &mut request).await,
            Flow::Responded => Ok(()),
        }
    };
    let result = AssertUnwindSafe(phases).catch_unwind().await;
    let is_complete = match result.unwrap_or_else(|_| Err(failure::on_panic(session, &mut request)))
    {
        Ok(()) => true,
        Err(error) => failure::respond(session, &mut request, error).await,
    };
    request.finish();
    is_complete
}

/// Serves a WebSocket message or a round of a tool loop. Boxed, because a hook calls it.
pub(crate) fn run_subrequest(mut session: ServerSession, ctx: RequestContext) -> RunningRequest {
    Box::pin(async move {
        serve(&mut session, ctx).await;
    })
}
