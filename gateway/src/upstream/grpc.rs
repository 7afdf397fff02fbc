//! A gRPC client under the same egress rule as providers.

use std::time::Duration;

use http::Uri;
use tonic::transport::{Channel, Endpoint};

use super::client::http2_connector;
use super::error::UpstreamError;

/// Returns a client for an `http` or `https` URL, which may have a private address. It connects with
/// the first call. `total` is the timeout of a call. Must be called in a runtime.
///
/// # Errors
/// The URL cannot be used.
pub fn grpc_channel(
    uri: &Uri,
    connect: Duration,
    total: Duration,
) -> Result<Channel, UpstreamError> {
    let connector = http2_connector(uri, connect)?;
    let endpoint = Endpoint::from(uri.clone()).timeout(total);
    Ok(endpoint.connect_with_connector_lazy(connector))
}
