//! Exports traces and metrics of requests to an OpenTelemetry collector.
//!
//! A request hands over what is known of it when it ends, and never waits: it is dropped if the
//! queue is full. Spans are made and sent on a thread of their own.
//!
//! Example: 600 requests end within a second. The first 512 are sent as one message at once, and the other
//! 88 after at most a second more. While the collector is down, up to 4,096 requests wait, and further
//! ones count as `dropped`.

mod content;
mod context;
mod instruments;
mod span;
#[cfg(test)]
mod tests;
mod traces;
mod transport;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub use content::{Content, ContentMask, Redaction};
pub use context::{TRACEPARENT, TraceContext};
use gateway_net::upstream::{ClientPool, UpstreamError};
use gateway_protocol::ApiOperation;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use instruments::Instruments;
use opentelemetry::KeyValue;
use opentelemetry_otlp::ExporterBuildError;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use policy::{Dialect, NanoUsd, Timestamp, Usage};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use traces::TraceSender;

use crate::Metrics;
use crate::tags::Tags;

/// Maximum number of requests that wait to be exported.
const QUEUE: usize = 4_096;
/// Maximum number of requests in one message to the collector.
const BATCH: usize = 512;
/// The maximum size of the prompts and responses in one message, unless a single request is larger.
/// Collectors accept 4 MiB by default.
const BATCH_CONTENT: usize = 2 * 1024 * 1024;
/// How long a finished request waits for more requests, so that they are exported in one message.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the export of the remaining requests may delay the end of the process.
const LAST_EXPORT: Duration = Duration::from_secs(5);

/// The address of the OpenTelemetry collector, and what is exported to it.
#[derive(Clone, Debug, PartialEq)]
pub struct OtlpSettings {
    /// The collector's URL, without a path such as `/v1/traces`.
    pub endpoint: Uri,
    pub protocol: OtlpProtocol,
    /// Headers that are sent with each message, usually for authentication.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The fraction of new traces that are sampled, from 0 to 1.
    pub sample: f64,
    /// What is redacted from exported prompts and responses; `None` if they are not exported.
    pub content: Option<Redaction>,
}

// `Eq` is sound, because `sample` is never NaN.
impl Eq for OtlpSettings {}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpProtocol {
    /// gRPC, usually on port 4317.
    Grpc,
    /// HTTP with Protobuf, usually on port 4318.
    Http,
}

/// The exporter could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    #[error("cannot start the thread for OpenTelemetry")]
    Thread(#[from] io::Error),
    /// The collector's URL cannot be used.
    #[error("telemetry.otlp.endpoint")]
    Endpoint(#[from] UpstreamError),
    /// The OpenTelemetry library refuses the settings.
    #[error("cannot export to OpenTelemetry")]
    Exporter(#[from] ExporterBuildError),
}

/// What is exported of one request.
#[derive(Debug)]
pub struct FinishedRequest {
    pub trace: TraceContext,
    pub started_at: Timestamp,
    pub duration: Duration,
    /// The endpoint that the client called.
    pub endpoint: ApiOperation,
    pub method: http::Method,
    /// The id that the client sees.
    pub request_id: String,
    /// The id of the usage record.
    pub record_id: String,
    /// The status that the client got.
    pub status: u16,
    /// How the request ended, as in the usage record.
    pub end: &'static str,
    /// Why the client got an error.
    pub reason: Option<&'static str>,
    /// The limit that refused the request.
    pub limit: Option<String>,
    pub client: Option<IpAddr>,
    /// The name of the virtual key.
    pub key: Option<Arc<str>>,
    pub team: Option<Arc<str>>,
    /// The end user.
    pub user: Option<Arc<str>>,
    pub tags: Tags,
    /// The ids of the agent's session and of its subagent.
    pub session: Option<String>,
    pub agent: Option<String>,
    /// The name of the routing rule that selected the candidate models, if one did.
    pub rule: Option<Arc<str>>,
    /// The model that the client asked for.
    pub model: String,
    pub stream: bool,
    /// The attempts at providers, in order.
    pub attempts: Vec<Attempt>,
    /// The usage of the last attempt.
    pub usage: Usage,
    /// The cost of all attempts.
    pub cost: NanoUsd,
    /// The time from the start of the request until the first byte of the response body.
    pub first_byte: Option<Duration>,
    /// The time from the start of the request until the first generated output of a stream.
    pub first_token: Option<Duration>,
    /// The milliseconds of each phase that took any. They add up to `duration`.
    pub phases: Vec<(&'static str, u64)>,
    /// Why the model stopped, as the provider reports it.
    pub finish_reason: Option<String>,
    /// The model that the response names.
    pub response_model: Option<String>,
    /// Prompt and response, if they are exported.
    pub content: Option<Content>,
}

impl FinishedRequest {
    fn content_size(&self) -> usize {
        self.content.as_ref().map_or(0, Content::size)
    }
}

/// One attempt at a provider.
#[derive(Debug)]
pub struct Attempt {
    /// The provider's name in the configuration.
    pub provider: Arc<str>,
    /// The API of the provider; `None` for an MCP server.
    pub dialect: Option<Dialect>,
    /// The model's name at the provider.
    pub model: String,
    /// The name of the provider's key.
    pub credential: Arc<str>,
    /// The time from the start of the request until this attempt began.
    pub began: Duration,
    /// The duration of the attempt; `None` if it lasted until the end of the request.
    pub duration: Option<Duration>,
    pub outcome: cluster_store::AttemptLabel,
}

/// The handle through which finished requests are queued for export.
#[derive(Debug)]
pub struct RequestExporter {
    queue: mpsc::Sender<FinishedRequest>,
    content_bytes: Arc<AtomicUsize>,
    /// Maximum size of all prompts and responses in the queue.
    max_content: usize,
    metrics: Arc<Metrics>,
    sample: f64,
    has_content: bool,
}

impl RequestExporter {
    /// Returns the trace context from the client's `traceparent` header, or starts a new trace.
    pub fn trace(&self, headers: &HeaderMap) -> TraceContext {
        TraceContext::of_request(headers, self.sample)
    }

    /// Returns true if prompts and responses are exported.
    pub fn has_content(&self) -> bool {
        self.has_content
    }

    /// Exports a request soon, or drops it. Never waits.
    pub fn export(&self, mut request: FinishedRequest) {
        let size = request.content_size();
        let held = self.content_bytes.fetch_add(size, Ordering::AcqRel);
        if held.saturating_add(size) > self.max_content && request.content.take().is_some() {
            self.content_bytes.fetch_sub(size, Ordering::AcqRel);
        }
        if let Err(error) = self.queue.try_send(request) {
            let size = error.into_inner().content_size();
            self.content_bytes.fetch_sub(size, Ordering::AcqRel);
            self.metrics.exported("dropped", 1);
        }
    }
}

/// Owns the thread that sends traces and metrics to the collector.
#[derive(Debug)]
pub struct OtlpExport {
    runtime: Runtime,
    task: JoinHandle<()>,
    stop: watch::Sender<bool>,
    meters: SdkMeterProvider,
}

impl OtlpExport {
    /// Exports the queued requests and the metrics, waiting up to 5 s for each, and stops the thread.
    pub fn stop(self) {
        self.stop.send_replace(true);
        let rest = async { timeout(LAST_EXPORT, self.task).await.is_ok() };
        let is_done = self.runtime.block_on(rest);
        let meters = self.meters.shutdown_with_timeout(LAST_EXPORT);
        if !is_done || meters.is_err() {
            tracing::warn!("the last traces or metrics did not reach the OpenTelemetry collector");
        }
        self.runtime.shutdown_background();
    }
}

/// Starts the export thread. It connects to the collector when it sends its first message.
pub fn start(
    settings: &OtlpSettings,
    max_content: usize,
    node: &str,
    clients: &ClientPool,
    metrics: &Arc<Metrics>,
) -> Result<(RequestExporter, OtlpExport), OtlpError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("tyr-otlp")
        .enable_all()
        .build()?;
    let resource = Resource::builder()
        .with_service_name("tyr")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
        .build();
    let (mut spans, metric_exporter) = {
        let _inside = runtime.enter();
        transport::connect(settings, clients)?
    };
    spans.set_resource(&resource);
    let meters = instruments::provider(metric_exporter, runtime.handle(), resource);
    let (queue, received) = mpsc::channel(QUEUE);
    let (stop, stopped) = watch::channel(false);
    let content_bytes = Arc::new(AtomicUsize::new(0));
    let worker = Worker {
        instruments: Instruments::new(&meters),
        spans,
        redaction: settings.content.clone().unwrap_or_default(),
        content_bytes: Arc::clone(&content_bytes),
        metrics: Arc::clone(metrics),
        is_failing: false,
    };
    let task = runtime.spawn(worker.run(received, stopped));
    let requests = RequestExporter {
        queue,
        content_bytes,
        metrics: Arc::clone(metrics),
        max_content,
        sample: settings.sample,
        has_content: settings.content.is_some(),
    };
    let export = OtlpExport {
        runtime,
        task,
        stop,
        meters,
    };
    Ok((requests, export))
}

/// Makes spans of finished requests and sends them.
struct Worker {
    spans: TraceSender,
    instruments: Instruments,
    redaction: Redaction,
    content_bytes: Arc<AtomicUsize>,
    metrics: Arc<Metrics>,
    /// The collector did not accept all of the last message.
    is_failing: bool,
}

impl Worker {
    async fn run(
        mut self,
        mut received: mpsc::Receiver<FinishedRequest>,
        mut stopped: watch::Receiver<bool>,
    ) {
        let mut is_last = false;
        while !is_last {
            let mut batch = Vec::new();
            is_last = tokio::select! {
                () = collect(&mut received, &mut batch) => false,
                _ = stopped.wait_for(|stopped| *stopped) => true,
            };
            // An empty batch means that the queue is closed.
            is_last |= batch.is_empty();
            self.export(batch).await;
        }
        // Close the queue, and export what is left in it.
        received.close();
        loop {
            let mut batch = Vec::new();
            if received.recv_many(&mut batch, BATCH).await == 0 {
                return;
            }
            self.export(batch).await;
        }
    }

    async fn export(&mut self, batch: Vec<FinishedRequest>) {
        let mut rest = &batch[..];
        while !rest.is_empty() {
            let (message, later) = rest.split_at(message_len(rest));
            self.send(message).await;
            rest = later;
        }
    }

    async fn send(&mut self, batch: &[FinishedRequest]) {
        let mut spans = Vec::new();
        for request in batch {
            self.instruments.record(request);
            if request.trace.is_sampled() {
                spans.extend(span::of_request(request, &self.redaction));
            }
            let size = request.content_size();
            self.content_bytes.fetch_sub(size, Ordering::AcqRel);
        }
        if spans.is_empty() {
            return;
        }
        let traces = batch.iter().filter(|request| request.trace.is_sampled());
        let traces = traces.count() as u64;
        let sent = self.spans.send(spans).await;
        // The collector does not say which spans it has rejected, so each rejected span counts as one lost
        // trace.
        let lost = sent.as_ref().err().map_or(0, |loss| loss.spans.min(traces));
        for (result, count) in [("sent", traces - lost), ("failed", lost)] {
            if count > 0 {
                self.metrics.exported(result, count);
            }
        }
        if std::mem::replace(&mut self.is_failing, sent.is_err()) == sent.is_err() {
            return;
        }
        match sent {
            Ok(()) => tracing::info!("the OpenTelemetry collector accepts traces again"),
            Err(loss) => {
                tracing::warn!(error = %loss.cause, "cannot send traces to the OpenTelemetry collector")
            }
        }
    }
}

/// Returns how many of these requests fit into the next message: at least one.
fn message_len(requests: &[FinishedRequest]) -> usize {
    let mut bytes = 0;
    let fitting = requests.iter().take_while(|request| {
        bytes += request.content_size();
        bytes <= BATCH_CONTENT
    });
    fitting.count().max(1)
}

/// Fills `batch` until it has `BATCH` requests, or until the first one has waited for `PAUSE`.
async fn collect(received: &mut mpsc::Receiver<FinishedRequest>, batch: &mut Vec<FinishedRequest>) {
    if received.recv_many(batch, BATCH).await == 0 {
        return;
    }
    let until = Instant::now() + PAUSE;
    while batch.len() < BATCH {
        let more = received.recv_many(batch, BATCH - batch.len());
        if !matches!(timeout_at(until, more).await, Ok(1..)) {
            return;
        }
    }
}
