//! The connection of a site to its hub.

use std::time::Duration;

use http::Uri;
use proto::site::hub_client;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::transport::outbound;
use crate::with_tls_advice;

const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// A silent link is noticed after the sum of these. Pings also keep the entries of NAT devices alive.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest configuration of a site.
const UPDATE_BYTES: usize = 64 << 20;

pub type HubClient = hub_client::HubClient<InterceptedService<Channel, BearerToken>>;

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
        let endpoint = Endpoint::from(self.url.clone())
            .http2_keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT);
        let connecting = async {
            let stream =
                outbound::connect(&self.url, self.ca_pem.as_deref(), CONNECT_WITHIN).await?;
            endpoint
                .connect_with_connector(stream)
                .await
                .map_err(std::io::Error::other)
        };
        let channel = tokio::time::timeout(CONNECT_WITHIN, connecting)
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));
        let channel =
            channel.map_err(|error| Status::unavailable(with_tls_advice(error.to_string())))?;
        Ok(
            hub_client::HubClient::with_interceptor(channel, self.token.clone())
                .max_decoding_message_size(UPDATE_BYTES),
        )
    }
}
