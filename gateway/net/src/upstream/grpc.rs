//! A gRPC client under the same egress rule as providers.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

use super::client::{Client, ClientKey, Io, Purpose};
use super::error::UpstreamError;
use super::{EgressRule, Http2, SendError, SendProgress};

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
    let connector = GrpcConnector(Client::new(ClientKey {
        http2: Http2::PriorKnowledge,
        ..ClientKey::new(uri, EgressRule::AllowPrivate, connect)?
    })?);
    // Without pings, calls go into a dead connection until the kernel gives it up. An idle one gets
    // none, because servers count those as abuse.
    let endpoint = Endpoint::from(uri.clone())
        .connect_timeout(connect)
        .timeout(total)
        .http2_keep_alive_interval(total / 2)
        .keep_alive_timeout(total);
    Ok(endpoint.connect_with_connector_lazy(connector))
}

struct GrpcConnector(Arc<Client>);

impl Service<Uri> for GrpcConnector {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = SendError;
    type Future = BoxFuture<'static, Result<Self::Response, SendError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let client = Arc::clone(&self.0);
        Box::pin(async move {
            let progress = SendProgress::default();
            let transport = client
                .connector
                .connect(Purpose::Requests, &progress)
                .await?;
            Ok(TokioIo::new(transport.io))
        })
    }
}

#[cfg(test)]
mod tests {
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
