//! Sends spans, and reads what the collector has done with them.
//!
//! A collector that rejects spans responds with a success, whose body has their number. The library's
//! exporters do not return that body, and only the one for HTTP accepts a client that can read it. So that
//! exporter encodes and retries for both transports, and its client passes the message to gRPC if needed.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use gateway_protocol::provider_error::short;
use http::{Request, Response, StatusCode};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use parking_lot::Mutex;
use prost::Message;
use tonic::Code;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use super::transport::{self, Collector, EXPORT_TIME};
use super::{OtlpError, OtlpSettings};

/// Longest time for one export of spans, with its retries.
const EXPORT_DEADLINE: Duration = Duration::from_secs(30);

/// Spans that the collector has not accepted.
#[derive(Debug)]
pub(super) struct Loss {
    /// The number of lost spans; `u64::MAX` stands for all spans of the message.
    pub spans: u64,
    pub cause: String,
}

/// The connection to the collector.
#[derive(Debug)]
pub(super) enum Route {
    Http(Collector),
    Grpc(Channel),
}

/// Sends spans to the collector, one message at a time.
pub(super) struct TraceSender {
    exporter: SpanExporter,
    last_loss: Arc<Mutex<Option<Loss>>>,
}

impl TraceSender {
    pub(super) fn new(settings: &OtlpSettings, route: Route) -> Result<Self, OtlpError> {
        let last_loss = Arc::default();
        let client = TraceClient {
            route,
            last_loss: Arc::clone(&last_loss),
        };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(client)
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(transport::url(&settings.endpoint, "v1/traces"))
            .with_headers(transport::text_headers(settings))
            .with_timeout(EXPORT_TIME)
            .build()?;
        Ok(TraceSender {
            exporter,
            last_loss,
        })
    }

    pub(super) fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }

    /// Succeeds if the collector accepts all spans.
    pub(super) async fn send(&mut self, spans: Vec<SpanData>) -> Result<(), Loss> {
        let sent = transport::within(EXPORT_DEADLINE, self.exporter.export(spans)).await;
        self.last_loss.lock().take().map_or(Ok(()), Err)?;
        sent.map_err(|error| Loss {
            spans: u64::MAX,
            cause: error.to_string(),
        })
    }
}

#[derive(Debug)]
struct TraceClient {
    route: Route,
    /// The spans that the collector has not accepted in the latest attempt, if any.
    last_loss: Arc<Mutex<Option<Loss>>>,
}

#[async_trait]
impl HttpClient for TraceClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        *self.last_loss.lock() = None;
        let (response, loss) = match &self.route {
            Route::Http(collector) => {
                let response = collector.send_bytes(request).await?;
                let body = Some(response.body().clone()).filter(|_| response.status().is_success());
                let loss = body.and_then(|body| rejected(Message::decode(body).ok()?));
                (response, loss)
            }
            Route::Grpc(channel) => {
                let (status, loss) = call(channel.clone(), request).await?;
                (Response::builder().status(status).body(Bytes::new())?, loss)
            }
        };
        *self.last_loss.lock() = loss;
        Ok(response)
    }
}

/// Sends a message by gRPC. The returned status decides whether the exporter retries it.
async fn call(
    channel: Channel,
    request: Request<Bytes>,
) -> Result<(StatusCode, Option<Loss>), HttpError> {
    let (head, body) = request.into_parts();
    let mut request = tonic::Request::new(ExportTraceServiceRequest::decode(body)?);
    *request.metadata_mut() = MetadataMap::from_headers(head.headers);
    let code = match TraceServiceClient::new(channel).export(request).await {
        Ok(response) => return Ok((StatusCode::OK, rejected(response.into_inner()))),
        Err(status) => status.code(),
    };
    let status = match code {
        // OTLP calls these errors retryable.
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::ResourceExhausted
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    };
    let loss = Loss {
        spans: u64::MAX,
        cause: format!("the gRPC status is {code:?}"),
    };
    Ok((status, Some(loss)))
}

/// Returns the spans that the collector has rejected. A partial success with 0 rejected spans is only a
/// warning.
fn rejected(response: ExportTraceServiceResponse) -> Option<Loss> {
    let partial = response.partial_success?;
    let spans = u64::try_from(partial.rejected_spans).ok()?;
    let reason = short(Some(partial.error_message.as_bytes()));
    (spans > 0).then(|| Loss {
        spans,
        cause: format!("it has rejected {spans} spans: {reason}"),
    })
}
