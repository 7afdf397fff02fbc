//! Starts what records requests besides the store of usage records.

use std::sync::Arc;

use gateway_config::{EntityService, StartupConfig};
use gateway_net::upstream::ClientPool;
use gateway_telemetry::Metrics;
use gateway_telemetry::otlp::{self, OtlpExport, RequestExporter};
use gateway_telemetry::tool_audit::ToolCallAudit;

/// Writes the calls of tools to the audit log from now on.
pub(super) fn tool_audit(entity_service: &Arc<EntityService>) -> std::io::Result<ToolCallAudit> {
    let entity_service = entity_service.clone();
    ToolCallAudit::start(move |change| entity_service.record(change))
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
        &startup.node_id,
        &clients,
        metrics,
    )?))
}
