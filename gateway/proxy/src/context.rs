//! The state of one request, from its head to its settlement.
//!
//! `Drop` settles what is still reserved, because Pingora does not call its
//! `logging` phase for a request whose task is dropped at the end of a drain.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use cluster::Recorder;
use gateway_config::live::LiveConfig;
use gateway_mcp::McpServerPool;
use gateway_net::clock;
use gateway_net::edge::TrustedProxies;
use gateway_protocol::{ClientProtocol, Endpoint};
use gateway_telemetry::metrics::{GaugeGuard, Metrics};
use gateway_telemetry::otlp::RequestExporter;
use gateway_telemetry::readiness::Readiness;
use gateway_telemetry::tool_audit::ToolCallAudit;
use policy::{Clock, OutputLengthPredictor, Timestamp, VirtualKey};
use tokio::sync::watch;

use crate::cors::CrossOrigin;
use crate::error_reply::ErrorReply;
use crate::held_bytes::{self, HeldBytes};
use crate::jobs::PendingJobs;
use crate::object_directory::ObjectDirectory;
use crate::origin::Origin;
use crate::overload::Overload;
use crate::settle::RequestAccount;
use crate::tokenizer::TokenCounter;
use crate::wait_queue::WaitQueues;
use crate::websocket::Socket;

/// Retry delay for a request that was shed.
pub(crate) const SHED_RETRY: Duration = Duration::from_secs(1);

/// The services that all requests share.
#[derive(Debug)]
pub struct Services {
    /// The current configuration. A request keeps the one it began with.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// Writes usage records.
    pub recorder: Recorder,
    /// Counters and histograms; also knows how many requests are in flight.
    pub metrics: Arc<Metrics>,
    /// Whether the node is ready, catching up or draining.
    pub readiness: Arc<Readiness>,
    /// Predicts the length of responses from earlier ones.
    pub predictor: Arc<OutputLengthPredictor>,
    /// Counts the tokens of prompts when a strict limit is nearly used up.
    pub tokens: TokenCounter,
    /// Bytes of request bodies in memory.
    pub held_bytes: AtomicU64,
    /// Requests that wait for a limit.
    pub queues: WaitQueues,
    /// The leases of strict limits, in a cluster.
    pub leases: Option<cluster::LeaseClient>,
    /// The objects that providers keep for virtual keys.
    pub objects: ObjectDirectory,
    /// What providers still work on.
    pub jobs: PendingJobs,
    /// The connections to MCP servers.
    pub mcp: Arc<McpServerPool>,
    /// Writes their calls to the audit log.
    pub tool_audit: ToolCallAudit,
    /// What shows an overload.
    pub overload: Overload,
    /// Proxies that may report the address of a client.
    pub trusted_proxies: TrustedProxies,
    /// Takes finished requests for OpenTelemetry, if there is a collector.
    pub exporter: Option<RequestExporter>,
    /// Becomes `true` when the requests that still run must end.
    pub cut: watch::Receiver<bool>,
    /// Becomes `true` when idle connections must end.
    pub leaving: watch::Receiver<bool>,
}

/// One request, from its head to its end.
pub struct RequestContext {
    pub(crate) services: Arc<Services>,
    /// The configuration this request began with.
    pub(crate) live: Arc<LiveConfig>,
    pub(crate) started: Instant,
    pub(crate) started_at: Timestamp,
    pub(crate) origin: Arc<Origin>,
    /// The endpoint that the path names.
    pub(crate) endpoint: Option<Endpoint>,
    /// The virtual key, once it is known.
    pub(crate) key: Option<Arc<VirtualKey>>,
    /// The end user, if the request names one.
    pub(crate) user: Option<Arc<str>>,
    /// The version of the prompt that the request uses, as `greeting@3`.
    pub(crate) prompt: Option<Arc<str>>,
    /// The requested model of a refused request.
    pub(crate) refused_model: Option<String>,
    pub(crate) protocol: ClientProtocol,
    /// Whether a web page may read the response.
    pub(crate) cross_origin: CrossOrigin,
    /// Open from admission to settlement.
    pub(crate) account: Option<RequestAccount>,
    /// Bytes of the body that count as held.
    held_bytes: HeldBytes,
    /// Counts the request as in flight until its account is settled.
    in_flight: Option<GaugeGuard>,
    /// The request belongs to another one, whose client gets no tools of the gateway a second time.
    pub(crate) is_round: bool,
    /// The connection, once the request has opened a WebSocket.
    pub(crate) socket: Option<Socket>,
}

impl RequestContext {
    pub(crate) fn new(services: &Arc<Services>) -> Self {
        RequestContext {
            live: services.live.load_full(),
            started: clock::monotonic(),
            started_at: services.clock.now(),
            origin: Arc::default(),
            endpoint: None,
            key: None,
            user: None,
            prompt: None,
            refused_model: None,
            protocol: ClientProtocol::OpenAi,
            cross_origin: CrossOrigin::default(),
            account: None,
            held_bytes: HeldBytes::new(services),
            in_flight: Some(services.metrics.in_flight()),
            is_round: false,
            socket: None,
            services: services.clone(),
        }
    }

    /// Takes the WebSocket that the request has opened. The request has ended with that.
    pub(crate) fn take_socket(&mut self) -> Option<Socket> {
        let socket = self.socket.take()?;
        self.in_flight = None;
        Some(socket)
    }

    /// Ends the count of this request as in flight. It stays open as long as its client likes.
    pub(crate) fn stop_counting(&mut self) {
        self.in_flight = None;
    }

    /// Counts bytes of the body as held until a provider has answered. Refuses the
    /// request if all requests together would hold more than `max_held_bodies`.
    pub(crate) fn hold_bytes(&mut self, bytes: usize) -> Result<(), ErrorReply> {
        match self.held_bytes.add(bytes) {
            true => Ok(()),
            false => Err(held_bytes::refusal()),
        }
    }

    /// Ends the count of the body as held.
    pub(crate) fn release_bytes(&mut self) {
        self.held_bytes.release();
    }
}

impl Drop for RequestContext {
    fn drop(&mut self) {
        if let Some(mut account) = self.account.take() {
            account.abandon();
        }
    }
}

impl std::fmt::Debug for RequestContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestContext")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}
