//! The services that all requests share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use cluster::Recorder;
use gateway_config::live::LiveConfig;
use gateway_mcp::McpServerPool;
use gateway_net::edge::TrustedProxies;
use gateway_telemetry::metrics::Metrics;
use gateway_telemetry::otlp::RequestExporter;
use gateway_telemetry::readiness::Readiness;
use gateway_telemetry::tool_audit::ToolCallAudit;
use policy::{Clock, UsagePredictor};
use tokio::sync::watch;

use crate::endpoints::object_directory::ObjectDirectory;
use crate::intake::overload::Overload;
use crate::limits::tokenizer::TokenCounter;
use crate::limits::wait_queue::WaitQueues;
use crate::settlement::pending_jobs::PendingJobs;

/// The services that all requests share.
#[derive(Debug)]
pub struct Services {
    /// The current configuration. A request keeps the one it began with.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// Writes usage records.
    pub recorder: Recorder,
    pub refusals: Arc<cluster_store::RefusalLog>,
    /// Counters and histograms; also knows how many requests are in flight.
    pub metrics: Arc<Metrics>,
    /// Whether the node is ready, catching up or draining.
    pub readiness: Arc<Readiness>,
    /// Makes requests wait after the process was frozen. Present only in broker mode.
    pub freezes: Option<Arc<crate::FreezeDetector>>,
    /// Predicts the usage of requests from earlier ones.
    pub predictor: Arc<UsagePredictor>,
    /// Distinguishes conversations from bulk jobs that share a prompt, for load balancing.
    pub conversations: crate::ConversationRates,
    /// Counts the tokens of prompts when a strict limit is nearly used up.
    pub tokens: TokenCounter,
    /// Bytes of request bodies in memory.
    pub held_bytes: AtomicU64,
    /// Requests that wait for a limit.
    pub queues: WaitQueues,
    /// Obtains leases, the parts of strict limits that this node may use. Present only in a cluster.
    pub leases: Option<cluster::LeaseClient>,
    /// Asks the peers before a request exceeds this node's part of an eventual limit, in a cluster.
    pub claims: Option<cluster::ClaimClient>,
    /// The link to the hub, if this node is an edge site.
    pub site: Option<Arc<cluster::site::Site>>,
    /// The objects that providers keep for virtual keys.
    pub objects: ObjectDirectory,
    /// Batches and background responses that await settlement.
    pub jobs: PendingJobs,
    /// The connections to MCP servers.
    pub mcp: Arc<McpServerPool>,
    /// Writes calls of MCP tools to the audit log.
    pub tool_audit: ToolCallAudit,
    pub cache: crate::ResponseCache,
    pub verdicts: crate::VerdictCache,
    pub clean_messages: Arc<gateway_content::body::CleanMessages>,
    pub refused_parameters: crate::RefusedParameters,
    pub content_log: crate::content::content_log::ContentLog,
    /// Bounds the number of requests that continue after their clients have disconnected.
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
