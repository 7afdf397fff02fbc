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
    // Without pings, calls go into a dead connection until the kernel gives it up. An idle one gets
    // none, because servers count those as abuse.
    let endpoint = Endpoint::from(uri.clone())
        .timeout(total)
        .http2_keep_alive_interval(total / 2)
        .keep_alive_timeout(total);
    Ok(endpoint.connect_with_connector_lazy(connector))
}

#[cfg(test)]
mod tests {
    use tower_service::Service;

    use super::*;

    #[tokio::test]
    async fn a_silent_connection_is_replaced() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let (patience, total) = (Duration::from_secs(20), Duration::from_millis(200));
        let mut channel = grpc_channel(&uri.parse().unwrap(), patience, total).unwrap();
        tokio::spawn(async move {
            while std::future::poll_fn(|cx| channel.poll_ready(cx))
                .await
                .is_ok()
            {
                let _ = channel.call(http::Request::default()).await;
            }
        });
        let _silent = listener.accept().await.unwrap();
        tokio::time::timeout(patience, listener.accept())
            .await
            .unwrap()
            .unwrap();
    }
}
