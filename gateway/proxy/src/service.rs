//! The life of a request, in the phases of Pingora's proxy.
//!
//! | phase | work |
//! |---|---|
//! | `new_ctx` | takes the snapshot of the configuration |
//! | `early_request_filter` | finds the origin and the route |
//! | `request_filter` | runs the governance hooks: key, rules and admission |
//! | `proxy_upstream_filter` | makes the attempts and relays the response |
//! | `logging` | settles what is still open, and writes the access log and the trace |
//!
//! Tyr makes the attempts itself. Pingora's forwarding cannot resend a body over 64 KiB, and cannot
//! hold back a response head until the first event shows whether to fail over.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt;
use gateway_net::edge::{DataService, EdgeBounds};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use pingora_core::modules::http::HttpModules;
use pingora_core::protocols::http::ServerSession;
use pingora_core::server::Server;
use pingora_core::server::configuration::ServerConf;
use pingora_core::upstreams::peer::HttpPeer;
use pingora_core::{Error, ErrorType, Result};
use pingora_proxy::{FailToProxy, HttpProxy, ProxyHttp, Session};
use policy::KeyHash;

use crate::hooks;
use crate::provider::forward::forward;
use crate::reply::failure;
use crate::state::context::RequestContext;
use crate::state::in_place;
use crate::state::request::ProxyRequest;
use crate::state::request_error::Flow;
use crate::state::services::Services;
use crate::state::subrequest::RunningRequest;

/// The filters of Tyr's proxy service.
#[derive(Debug)]
pub struct Proxy {
    services: Arc<Services>,
}

#[async_trait]
impl ProxyHttp for Proxy {
    // Boxed, because Pingora's future has room for several copies.
    type CTX = Box<ProxyRequest>;

    fn new_ctx(&self) -> Self::CTX {
        ProxyRequest::new(RequestContext::new(&self.services))
    }

    async fn early_request_filter(
        &self,
        session: &mut Session,
        request: &mut Self::CTX,
    ) -> Result<()> {
        let read = catch_unwind(AssertUnwindSafe(|| hooks::head::read(session, request)));
        if let Err(panic) = read {
            failure::conclude(session, request, Err(panic)).await?;
            // This phase can end a request only with an error.
            return Error::err(ErrorType::InternalError);
        }
        Ok(())
    }

    async fn request_filter(&self, session: &mut Session, request: &mut Self::CTX) -> Result<bool> {
        let result = AssertUnwindSafe(hooks::run(session, request))
            .catch_unwind()
            .await;
        Ok(failure::conclude(session, request, result).await? == Flow::Responded)
    }

    async fn proxy_upstream_filter(
        &self,
        session: &mut Session,
        request: &mut Self::CTX,
    ) -> Result<bool> {
        // Boxed here, because `async_trait` would copy the large future into its own box.
        let forwarding = in_place::pinned(|| forward(session, request));
        let result = AssertUnwindSafe(forwarding).catch_unwind().await;
        failure::conclude(session, request, result).await?;
        match session.response_written() {
            Some(_) => Ok(false),
            // A WebSocket has taken the connection. Pingora would try to send a 502.
            None => Error::err(ErrorType::ConnectionClosed),
        }
    }

    async fn logging(&self, _: &mut Session, _: Option<&Error>, request: &mut Self::CTX) {
        request.finish();
    }

    /// An error means that the response is incomplete. Only a closed connection shows that.
    async fn fail_to_proxy(&self, _: &mut Session, _: &Error, _: &mut Self::CTX) -> FailToProxy {
        FailToProxy {
            error_code: 0,
            can_reuse_downstream: false,
        }
    }

    async fn upstream_peer(&self, _: &mut Session, _: &mut Self::CTX) -> Result<Box<HttpPeer>> {
        Error::e_explain(
            ErrorType::InternalError,
            "proxy_upstream_filter ends every request",
        )
    }

    /// The access log has the failure. Pingora's line would show the query, which may have a key.
    fn suppress_error_log(&self, _: &Session, _: &Self::CTX, _: &Error) -> bool {
        true
    }

    /// Responses pass unmodified, so the default module for compression is left out.
    fn init_downstream_modules(&self, _: &mut HttpModules) {}
}

/// Creates the proxy service for the data port.
pub fn proxy_service(
    services: Arc<Services>,
    bounds: &EdgeBounds,
    threads: usize,
) -> HttpProxy<Proxy> {
    let conf = ServerConf {
        threads,
        // Pingora's unused connector would load the system's CAs, and panic if they are unreadable.
        ca_file: Some("/dev/null".to_owned()).filter(|empty| Path::new(empty).exists()),
        ..ServerConf::default()
    };
    let mut proxy = pingora_proxy::http_proxy(&Arc::new(conf), Proxy { services });
    proxy.server_options = Some(bounds.server_options());
    proxy.h2_options = Some(bounds.h2_options());
    proxy
}

/// Adds the service of the data port to the server. The crate that does this compiles Pingora's generic
/// code, which must be optimized for speed.
#[inline(never)]
pub fn add_data_service(server: &mut Server, service: DataService<HttpProxy<Proxy>>) {
    server.add_service(service);
}

/// Runs the same phases for a WebSocket message or a round of a tool loop. The future is boxed,
/// because a hook calls this function.
pub(crate) fn run_subrequest(mut session: ServerSession, ctx: RequestContext) -> RunningRequest {
    Box::pin(async move {
        let mut request = ProxyRequest::new(ctx);
        let phases = async {
            hooks::head::read(&mut session, &mut request);
            match hooks::run(&mut session, &mut request).await? {
                Flow::Continue => forward(&mut session, &mut request).await,
                Flow::Responded => Ok(Flow::Responded),
            }
        };
        let result = AssertUnwindSafe(phases).catch_unwind().await;
        // The reader notices an incomplete response when the session is dropped.
        let _ = failure::conclude(&mut session, &mut request, result).await;
        request.finish();
    })
}

/// Sends a request from within the process, as if it had the key with this hash.
pub async fn send_on_behalf_of(
    services: &Arc<Services>,
    key: KeyHash,
    request: Request<String>,
) -> hyper::Result<Response<Incoming>> {
    let mut ctx = RequestContext::new(services);
    ctx.on_behalf_of = Some(Box::new(key));
    send_in_process(ctx, request).await
}

/// Serves a request over an HTTP/1.1 connection in memory.
pub(crate) async fn send_in_process(
    ctx: RequestContext,
    mut request: Request<String>,
) -> hyper::Result<Response<Incoming>> {
    let (client, server) = tokio::io::duplex(64 * 1024);
    tokio::spawn(async move {
        let mut session = ServerSession::new_http1(Box::new(server));
        if let Ok(true) = session.read_request().await {
            run_subrequest(session, ctx).await;
        }
    });
    request.headers_mut().insert(
        http::header::HOST,
        http::HeaderValue::from_static("localhost"),
    );
    let (mut sender, connection) = handshake(TokioIo::new(client)).await?;
    tokio::spawn(connection);
    sender.send_request(request).await
}
