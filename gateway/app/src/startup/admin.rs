//! What the admin port reads and calls, wired to the node.

use std::collections::HashMap;
use std::net::TcpListener;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::cluster::{EntityLog, StatusSnapshot};
use anyhow::Context;
use cluster_store::audit::AuditRow;
use cluster_store::sessions::SessionLog;
use cluster_store::{
    Completeness, DailyUsage, Latencies, ReconciliationQuery, RefusalSummary, RequestFilter,
    StoredUsage, SummaryQuery, UsageCoverage, UsageLog, UsageRecord, UsageSummary,
};
use gateway_admin::{
    AdminServer, AdminState, AuditReader, AuditUnavailable, AuditedChange, ReloadProblem,
    SessionSigner, UsagePage, UsageReader, UsageUnavailable,
};
use gateway_config::Problem;
use gateway_net::edge::TlsIdentity;
use gateway_telemetry::metrics::UsageStatus;
use policy::Timestamp;
use serde_json::json;
use tokio::sync::watch;

use super::NodeComponents;

/// Bound ports of the admin API and of health checks.
pub(super) struct AdminListeners {
    pub(super) admin: TcpListener,
    pub(super) health: Option<TcpListener>,
}

pub(super) fn state(parts: &NodeComponents) -> AdminState {
    let (reloader, previewer) = (parts.reloader.clone(), parts.reloader.clone());
    let certificates = parts.tls.all();
    let status = parts.node.status();
    let pending = parts.store_pending.clone();
    AdminState {
        live: parts.live.clone(),
        metrics: parts.metrics.clone(),
        clock: parts.clock.clone(),
        readiness: parts.readiness.clone(),
        conditions: parts.conditions.clone(),
        reload: Arc::new(move || {
            let reloaded = reloader.reload();
            crate::config_watcher::reload_tls(&certificates);
            match reloaded {
                Ok(reloaded) => Ok(gateway_admin::ReloadResponse {
                    revision: reloaded.revision,
                    warnings: reloaded.warnings.iter().map(reload_problem).collect(),
                }),
                Err(problems) => Err(problems.iter().map(reload_problem).collect()),
            }
        }),
        preview: Arc::new(move |files| previewer.preview(files)),
        services: Some(parts.services.clone()),
        store_status: Arc::new(move || {
            let mut status = usage_status(&status.snapshot());
            status.store_ok &= !pending.load(Ordering::Acquire);
            status
        }),
        predictor: parts.services.predictor.clone(),
        node: parts.node_id.clone(),
        data_dir: parts.startup.data_dir.as_path().into(),
        entities: parts.entity_service.clone(),
        audit: Arc::new(AuditLogReader(parts.node.entities())),
        cluster: parts
            .cluster
            .clone()
            .map(|handle| Arc::new(handle) as Arc<dyn gateway_admin::ClusterBackend>),
        usage: Some(Arc::new(UsageLogReader::new(&parts.node))),
        budgets: Some(parts.budgets.clone()),
        export: parts.export.clone(),
        prices: parts.prices.board.clone(),
        local_signer: SessionSigner::new(None),
        mcp: parts.services.mcp.clone(),
        hub: parts.sites.hub.clone(),
        has_tls: parts.tls.admin.is_some(),
    }
}

pub(super) fn serve(
    parts: &NodeComponents,
    ports: AdminListeners,
    closed: watch::Receiver<bool>,
) -> anyhow::Result<Vec<AdminServer>> {
    let admin_tls = parts.tls.admin.as_ref();
    let admin_tls = admin_tls.map(TlsIdentity::http1_config).transpose();
    let admin_tls = admin_tls.context("server.admin_tls")?;
    let state = state(parts);
    let mut served = Vec::with_capacity(2);
    if let Some(health) = ports.health {
        let router = gateway_admin::health_router(state.clone());
        let health = gateway_admin::serve("tyr-health", health, router, None, closed.clone());
        served.push(health.context("server.health_listen")?);
    }
    let router = gateway_admin::router(state);
    let admin = gateway_admin::serve("tyr-admin", ports.admin, router, admin_tls, closed);
    served.push(admin.context("server.admin_listen")?);
    Ok(served)
}

fn reload_problem(problem: &Problem) -> ReloadProblem {
    ReloadProblem {
        file: problem.file.display().to_string(),
        line: problem.line,
        path: problem.path.clone(),
        message: problem.message.clone(),
    }
}

fn usage_status(status: &StatusSnapshot) -> UsageStatus {
    UsageStatus {
        store_ok: status.store_ok,
        store_damaged: status.store_damaged,
        journal_ok: status.journal_ok,
        is_disk_low: status.is_disk_low,
        written: status.records_written,
        stored: status.records_stored,
        overflowed: status.records_overflowed,
        lost: status.records_lost,
        queue_depth: status.queue_depth,
        waiting_bytes: status.waiting_bytes,
        retention_lag_seconds: status.retention_lag_seconds,
    }
}

/// Reads usage records for the admin port.
pub(super) struct UsageLogReader {
    log: UsageLog,
    recorder: cluster::Recorder,
    marks: cluster::Marks,
}

impl UsageLogReader {
    pub(super) fn new(node: &cluster::Node) -> Self {
        Self {
            log: node.usage_log(),
            recorder: node.recorder(),
            marks: node.marks(),
        }
    }

    /// Flushes this node's batched usage records, and returns the log, so that a read includes them.
    fn current(&self) -> &UsageLog {
        self.recorder.flush_paced();
        &self.log
    }
}

impl UsageReader for UsageLogReader {
    fn key_usage(
        &self,
        query: cluster_store::KeyUsageQuery<'_>,
    ) -> Result<HashMap<String, u64>, UsageUnavailable> {
        Ok(self.current().key_usage(query)?)
    }

    fn record(&self, request_id: &str) -> Result<Option<serde_json::Value>, UsageUnavailable> {
        Ok(self
            .current()
            .usage(request_id)?
            .map(|record| json!(record.public())))
    }

    fn sessions(&self) -> Result<SessionLog, UsageUnavailable> {
        Ok(SessionLog::new(self.current().clone()))
    }

    fn recent(&self, filter: &RequestFilter, limit: u32) -> Result<UsagePage, UsageUnavailable> {
        let page = self.current().search(filter, limit)?;
        Ok(UsagePage {
            records: page
                .records
                .into_iter()
                .map(|record| json!(record.public()))
                .collect(),
            next: page.next,
        })
    }

    fn oldest(
        &self,
        period: &Range<Timestamp>,
        after: Option<&str>,
    ) -> Result<Vec<UsageRecord>, UsageUnavailable> {
        Ok(self.current().oldest(period, after)?)
    }

    fn traffic(
        &self,
        period: &Range<Timestamp>,
    ) -> Result<cluster_store::Traffic, UsageUnavailable> {
        Ok(self.current().traffic(period)?)
    }

    fn latencies(
        &self,
        periods: &[Range<Timestamp>],
        now: Timestamp,
    ) -> Result<Latencies, UsageUnavailable> {
        Ok(self.current().latencies(periods, now)?)
    }

    fn completeness(&self) -> Result<Completeness, UsageUnavailable> {
        Ok(self.marks.read()?)
    }

    fn forget(&self, name: &str) -> Result<bool, UsageUnavailable> {
        Ok(self.marks.forget(name)? > 0)
    }

    fn refusals(&self, query: &SummaryQuery) -> Result<Option<RefusalSummary>, UsageUnavailable> {
        Ok(self.log.refusals(query)?)
    }

    fn budget_refusals(&self, since: Timestamp) -> Result<Vec<UsageRecord>, UsageUnavailable> {
        Ok(self.log.budget_refusals(since)?)
    }

    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, UsageUnavailable> {
        Ok(self.current().reconcile(query)?)
    }

    fn day(&self, day: Timestamp) -> Result<DailyUsage, UsageUnavailable> {
        Ok(self.current().day(day)?)
    }

    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: cluster_store::RowSink<'_>,
    ) -> Result<UsageSummary, UsageUnavailable> {
        Ok(self.current().summarise_into(query, sink)?)
    }

    fn coverage(&self, query: &SummaryQuery) -> Result<UsageCoverage, UsageUnavailable> {
        Ok(self.log.coverage(query)?)
    }

    fn records_from(&self) -> Result<Option<Timestamp>, UsageUnavailable> {
        Ok(self.log.records_from()?)
    }

    fn kept_for(&self) -> Option<Duration> {
        self.log.kept_for()
    }
}

/// Reads the audit log for the admin port.
struct AuditLogReader(EntityLog);

impl AuditReader for AuditLogReader {
    fn last(&self) -> Result<u64, AuditUnavailable> {
        self.0.last_audit_seq().map_err(|error| AuditUnavailable {
            reason: error.to_string(),
        })
    }

    fn after(&self, after: u64, most: usize) -> Result<Vec<AuditedChange>, AuditUnavailable> {
        let most = u32::try_from(most).unwrap_or(u32::MAX);
        let rows = self.0.audit(after, most);
        let rows = rows.map_err(|error| AuditUnavailable {
            reason: error.to_string(),
        })?;
        Ok(rows.into_iter().map(audited).collect())
    }
}

fn audited(row: AuditRow) -> AuditedChange {
    // Stored bodies are JSON; anything else is shown as text.
    let body =
        |text: String| serde_json::from_str(&text).unwrap_or(serde_json::Value::String(text));
    AuditedChange {
        seq: row.seq,
        at: row.change.at.to_rfc3339(),
        actor: row.change.actor,
        peer: row.change.peer,
        action: row.change.action,
        kind: row.change.kind,
        name: row.change.name,
        before: row.change.before.map(body),
        after: row.change.after.map(body),
        revision: (row.revision > 0).then_some(row.revision),
        hash: hex::encode(row.hash),
        key_id: row.key_id,
    }
}
