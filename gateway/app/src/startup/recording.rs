//! Starts what records requests besides the store of usage records.

use std::sync::Arc;

use cluster::Node;
use cluster_store::RefusalLog;
use gateway_config::StartupConfig;
use gateway_entities::EntityService;
use gateway_net::upstream::ClientPool;
use gateway_proxy::content_log::ContentLog;
use gateway_telemetry::Metrics;
use gateway_telemetry::otlp::{self, OtlpExport, RequestExporter};
use gateway_telemetry::tool_audit::ToolCallAudit;

/// Starts the thread that writes tool calls to the audit log.
pub(super) fn tool_audit(entity_service: &Arc<EntityService>) -> std::io::Result<ToolCallAudit> {
    let entity_service = entity_service.clone();
    ToolCallAudit::start(move |change| entity_service.record(change))
}

pub(super) fn content_log(
    node: &Node,
    startup: &StartupConfig,
    metrics: &Arc<Metrics>,
) -> std::io::Result<ContentLog> {
    let queue_bytes = startup.memory.content_queue();
    ContentLog::start(node.usage_log(), queue_bytes, metrics.clone())
}

pub(super) fn refusal_log(
    node: &Node,
    startup: &StartupConfig,
    clock: &Arc<dyn policy::Clock>,
) -> std::io::Result<Arc<RefusalLog>> {
    RefusalLog::start(
        node.usage_log(),
        node.node_key(),
        &startup.node_id,
        clock.clone(),
    )
}

/// Starts to export traces and metrics, if there is a collector.
pub(super) fn start_otlp(
    startup: &StartupConfig,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<Option<(RequestExporter, OtlpExport)>> {
    let Some(settings) = &startup.otlp else {
        return Ok(None);
    };
    let clients = ClientPool::new();
    Ok(Some(otlp::start(
        settings,
        startup.memory.trace_queue() as usize,
        &startup.node_id,
        &clients,
        metrics,
    )?))
}
