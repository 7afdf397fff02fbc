//! One gRPC connection from a site to its hub.
//!
//! Its timeouts measure progress, not duration, because a bundle may need minutes on a slow link. The
//! connection fails when no byte arrives. A call fails when its response stalls, because a load
//! balancer answers pings even if the node behind it hangs.

use std::task::{Context, Poll};
use std::time::Duration;

use cluster_net::transport::outbound::open_channel;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::Uri;
use http_body_util::{BodyExt, StreamBody};
use outbound::with_tls_advice;
use proto::site::hub_client;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tower_service::Service;

const SILENCE_LIMIT: Duration = Duration::from_secs(15);
const RESPONSE_HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Three heartbeats of the hub.
const RESPONSE_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a bundle can be queued ahead of a grant or a ping: 8 seconds at 64 kbit/s.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
/// The largest configuration of a site.
const UPDATE_BYTES: usize = 64 << 20;

pub type HubClient = hub_client::HubClient<InterceptedService<StallTimeout, BearerToken>>;

/// How a site reaches its hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubAccess {
    pub url: Uri,
    pub token: BearerToken,
    /// Replaces the public CAs.
    pub ca_pem: Option<String>,
}

/// It is marked as sensitive, so `Debug` hides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BearerToken(MetadataValue<Ascii>);

impl BearerToken {
    /// Returns `None` if no header can have this text.
    #[must_use]
    pub fn new(token: &str) -> Option<Self> {
        let mut value: MetadataValue<Ascii> = format!("Bearer {token}").parse().ok()?;
        value.set_sensitive(true);
        Some(Self(value))
    }
}

impl Interceptor for BearerToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert("authorization", self.0.clone());
        Ok(request)
    }
}

impl HubAccess {
    /// Opens one connection. The client does not open another one after that has failed.
    pub async fn connect(&self) -> Result<HubClient, Status> {
        self.open().await.map(|(client, _)| client)
    }

    /// Also returns whether the hub has sent GOAWAY.
    pub(super) async fn open(&self) -> Result<(HubClient, watch::Receiver<bool>), Status> {
        let endpoint =
            Endpoint::from(self.url.clone()).initial_stream_window_size(STREAM_WINDOW_BYTES);
        let (channel, has_goaway) = open_channel(endpoint, self.ca_pem.as_deref(), SILENCE_LIMIT)
            .await
            .map_err(|error| Status::unavailable(with_tls_advice(error.to_string())))?;
        let client =
            hub_client::HubClient::with_interceptor(StallTimeout(channel), self.token.clone())
                .max_decoding_message_size(UPDATE_BYTES);
        Ok((client, has_goaway))
    }
}

/// Fails a call whose response does not begin, or stops arriving.
#[derive(Clone, Debug)]
pub struct StallTimeout(Channel);

impl Service<http::Request<Body>> for StallTimeout {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let head = timeout(RESPONSE_HEAD_TIMEOUT, self.0.call(request));
        Box::pin(async move {
            let response = head.await.map_err(|_| stalled())??;
            if !response.status().is_success() {
                // tonic would try to decode the error page, and complain about its format.
                let message = format!(
                    "the load balancer of the hub responds with {}",
                    response.status()
                );
                return Err(Status::unavailable(message).into());
            }
            Ok(response.map(with_stall_timeout))
        })
    }
}

fn with_stall_timeout(body: Body) -> Body {
    let frames = stream::unfold(body, |mut body| async move {
        let frame = timeout(RESPONSE_STALL_TIMEOUT, body.frame()).await;
        Some((frame.unwrap_or_else(|_| Some(Err(stalled())))?, body))
    });
    // tonic may poll a body after its end.
    Body::new(StreamBody::new(stream::StreamExt::fuse(frames)))
}

fn stalled() -> Status {
    Status::deadline_exceeded("the hub does not respond")
}
