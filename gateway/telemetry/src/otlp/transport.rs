//! Sends OTLP under the egress rule of the gateway: private addresses are allowed, metadata services
//! of clouds are not.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use gateway_net::upstream::{ClientPool, Endpoint, grpc_channel};
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    MetricExporter, Protocol, WithExportConfig, WithHttpConfig, WithTonicConfig,
};
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use tonic::metadata::MetadataMap;

use super::traces::{Route, TraceSender};
use super::{OtlpError, OtlpProtocol, OtlpSettings};

/// Maximum time for one message, with its retries.
pub(super) const EXPORT_TIME: Duration = Duration::from_secs(10);
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// Maximum size of the collector's response.
const ANSWER_MAX: usize = 64 * 1024;

/// Prepares both exporters. Must run in the runtime that will export.
pub(super) fn connect(
    settings: &OtlpSettings,
    clients: &ClientPool,
) -> Result<(TraceSender, MetricExporter), OtlpError> {
    match settings.protocol {
        OtlpProtocol::Grpc => {
            let channel = grpc_channel(&settings.endpoint, CONNECT_TIME, EXPORT_TIME)?;
            let headers: HeaderMap = settings.headers.iter().cloned().collect();
            let spans = TraceSender::new(settings, Route::Grpc(channel.clone()))?;
            let metrics = MetricExporter::builder()
                .with_tonic()
                .with_channel(channel)
                .with_metadata(MetadataMap::from_headers(headers))
                .with_timeout(EXPORT_TIME);
            Ok((spans, metrics.build()?))
        }
        OtlpProtocol::Http => {
            let collector = Collector::new(&settings.endpoint, clients)?;
            let spans = TraceSender::new(settings, Route::Http(collector.clone()))?;
            let metrics = MetricExporter::builder()
                .with_http()
                .with_http_client(collector)
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint(url(&settings.endpoint, "v1/metrics"))
                .with_headers(text_headers(settings))
                .with_timeout(EXPORT_TIME);
            Ok((spans, metrics.build()?))
        }
    }
}

/// The configured headers, as the exporters for HTTP take them.
pub(super) fn text_headers(settings: &OtlpSettings) -> HashMap<String, String> {
    let text = |value: &http::HeaderValue| value.to_str().unwrap_or_default().to_owned();
    let headers = settings.headers.iter();
    HashMap::from_iter(headers.map(|(name, value)| (name.to_string(), text(value))))
}

/// Limits the time of an export. The timeout of a gRPC call ends with the head of its response, so a
/// response without trailers would block all later exports.
pub(super) async fn within(
    limit: Duration,
    export: impl Future<Output = OTelSdkResult>,
) -> OTelSdkResult {
    let result = tokio::time::timeout(limit, export).await;
    result.unwrap_or(Err(OTelSdkError::Timeout(limit)))
}

/// Returns the collector's URL for traces or metrics. It also accepts an endpoint that already ends in
/// `/v1/traces`.
pub(super) fn url(endpoint: &Uri, path: &str) -> String {
    let text = endpoint.to_string();
    let base = text.trim_end_matches('/').trim_end_matches("/v1/traces");
    format!("{base}/{path}")
}

/// Sends OTLP over HTTP with Tyr's own client, so that the egress rules apply.
#[derive(Clone, Debug)]
pub(super) struct Collector(Endpoint);

impl Collector {
    fn new(uri: &Uri, clients: &ClientPool) -> Result<Self, OtlpError> {
        Ok(Collector(clients.documents(uri, true, CONNECT_TIME)?))
    }
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let exchange = async {
            let response = self.0.send(request.map(Full::new)).await?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, ANSWER_MAX).collect().await?.to_bytes();
            Ok(Response::from_parts(parts, body))
        };
        tokio::time::timeout(EXPORT_TIME, exchange).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_their_own_paths() {
        for endpoint in ["http://c:4318", "http://c:4318/", "http://c:4318/v1/traces"] {
            let endpoint = Uri::from_static(endpoint);
            assert_eq!(url(&endpoint, "v1/metrics"), "http://c:4318/v1/metrics");
        }
        let below = Uri::from_static("https://langfuse.example/api/public/otel");
        assert_eq!(
            url(&below, "v1/traces"),
            "https://langfuse.example/api/public/otel/v1/traces"
        );
    }
}
