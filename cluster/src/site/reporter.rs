//! Sends the usage records and the health of a site to its hub.
//!
//! Records wait in an outbox on the disk. Each report takes the oldest ones, and its response removes
//! them. A broken link or a restart therefore repeats at most one report, and the hub counts a repeated
//! record once. Without records, a report is due when the site's state changes, and as a heartbeat.
//!
//! A report that empties the outbox also has the latest counts of refusals. If they went ahead of the
//! records, the hub would see only the refused part of the traffic.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use cluster_store::StoreError;
use cluster_store::site::SiteStore;
use policy::Timestamp;
use serde_json::json;
use tokio::time::timeout;
use tonic::Status;

use super::lease_driver::LinkEvent;
use super::link::Link;
use super::link_state::CallKind;
use super::report_size::ReportSize;
use super::{HEARTBEAT_INTERVAL, RECORDS_MAX, wire};
use crate::log_throttle::LogThrottle;

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Less than the JSON of any record.
const RECORD_BYTES_MIN: usize = 256;
/// The typical size of one count of refusals.
const REFUSAL_BYTES: usize = 64;
/// Older refusals are not sent, because a watch compares with the five minutes before its apply.
const REFUSALS_SENT_FOR_MS: u64 = 300_000;

/// The records of one report.
#[derive(Default)]
struct Batch {
    records: Vec<String>,
    ids: Vec<String>,
    refusals: Vec<wire::RefusalTotal>,
    bytes: usize,
    empties_outbox: bool,
}

impl Batch {
    fn read(store: &SiteStore, target_bytes: usize) -> Result<Self, StoreError> {
        let count = (target_bytes / RECORD_BYTES_MIN).min(RECORDS_MAX);
        let unsent = store.unsent(count)?;
        let mut batch = Self {
            empties_outbox: unsent.len() < count,
            ..Self::default()
        };
        for record in unsent {
            if batch.bytes >= target_bytes {
                batch.empties_outbox = false;
                break;
            }
            let text = json!(record).to_string();
            batch.bytes += text.len();
            batch.records.push(text);
            batch.ids.push(record.request_id);
        }
        Ok(batch)
    }
}

pub(super) struct Reporter<'a> {
    link: &'a Link,
    size: ReportSize,
    /// The ids of records that the hub has stored, and that are still in the outbox.
    acknowledged: Vec<String>,
    /// The recent counts that the hub has.
    sent_refusals: HashSet<wire::RefusalTotal>,
    /// The last acknowledged report, without its records.
    last_report: wire::ReportRequest,
    heartbeat_at: Instant,
    disk_errors: LogThrottle,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(link: &'a Link) -> Self {
        Self {
            link,
            size: ReportSize::SMALLEST,
            acknowledged: Vec::new(),
            sent_refusals: HashSet::new(),
            last_report: wire::ReportRequest::default(),
            heartbeat_at: Instant::now(),
            disk_errors: LogThrottle::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let hub = &self.link.context.site.hub;
        loop {
            hub.ready(CallKind::Report).await;
            if !hub.state().works(CallKind::Report) {
                self.size = ReportSize::SMALLEST;
                self.heartbeat_at = Instant::now();
            }
            // With a failing disk, the hub still gets the site's health.
            let batch = self.next_batch().await.unwrap_or_else(|status| {
                self.log_disk_error(&status);
                Batch::default()
            });
            let has_backlog = !batch.empties_outbox && !batch.ids.is_empty();
            self.send_if_due(batch).await;
            if let Err(status) = self.remove_acknowledged().await {
                self.log_disk_error(&status);
            }
            if has_backlog || !hub.state().works(CallKind::Report) {
                continue;
            }
            if timeout(REPORT_EVERY, self.link.report_now.notified())
                .await
                .is_ok()
            {
                self.heartbeat_at = Instant::now();
            }
        }
    }

    async fn next_batch(&mut self) -> Result<Batch, Status> {
        // First, so that no record brings an erased name back to the hub.
        self.apply_erasures().await?;
        self.remove_acknowledged().await?;
        let bytes = self.size.bytes();
        let mut batch = self
            .link
            .blocking(move |context| Batch::read(&context.store, bytes))
            .await?;
        if batch.empties_outbox {
            batch.refusals = self.unsent_refusals().await?;
            batch
                .refusals
                .truncate((bytes / REFUSAL_BYTES).min(RECORDS_MAX));
        }
        Ok(batch)
    }

    async fn unsent_refusals(&mut self) -> Result<Vec<wire::RefusalTotal>, Status> {
        let now = self.link.context.site.clock().now();
        let since = Timestamp(now.0.saturating_sub(REFUSALS_SENT_FOR_MS));
        self.sent_refusals.retain(|total| total.began_ms >= since.0);
        let mut totals = self
            .link
            .blocking(move |context| context.store.refusal_totals(since))
            .await?;
        totals.retain(|total| !self.sent_refusals.contains(total));
        Ok(totals)
    }

    async fn apply_erasures(&self) -> Result<(), Status> {
        let erasures = self.link.erasures.take();
        let attempt = erasures.clone();
        self.link
            .blocking(|context| attempt.apply(&context.store, &context.content))
            .await
            .inspect_err(|_| self.link.erasures.borrow_mut().put_back(erasures))
    }

    async fn remove_acknowledged(&mut self) -> Result<(), Status> {
        if !self.acknowledged.is_empty() {
            let ids = self.acknowledged.clone();
            self.link
                .blocking(move |context| context.store.mark_sent(&ids))
                .await?;
            self.acknowledged.clear();
        }
        Ok(())
    }

    async fn send_if_due(&mut self, batch: Batch) {
        let report = self.report_after(&batch);
        let sent_at = Instant::now();
        let is_empty = batch.records.is_empty() && batch.refusals.is_empty();
        if is_empty && report == self.last_report && sent_at < self.heartbeat_at {
            return;
        }
        let hub = &self.link.context.site.hub;
        let was_down = hub.state().is_down(CallKind::Report, sent_at);
        let request = wire::ReportRequest {
            records: batch.records,
            refusals: batch.refusals.clone(),
            ..report.clone()
        };
        let Some(response) = hub.report(request).await else {
            return;
        };
        self.size.on_acknowledgement(batch.bytes, sent_at.elapsed());
        self.acknowledged.extend(batch.ids);
        self.sent_refusals.extend(batch.refusals);
        self.last_report = report;
        self.heartbeat_at = sent_at + HEARTBEAT_INTERVAL;
        self.link.notify(LinkEvent::Usage(response.usage)).await;
        if was_down {
            self.link.notify(LinkEvent::Connected).await;
        }
    }

    /// Returns the state of the site once the hub has this batch.
    fn report_after(&self, batch: &Batch) -> wire::ReportRequest {
        let context = &self.link.context;
        let status = context.site.status();
        let mut health = context.site.health();
        health.unsent_records = if batch.empties_outbox {
            0
        } else {
            health.unsent_records.saturating_sub(batch.ids.len() as u64)
        };
        wire::ReportRequest {
            installation: context.installation,
            records: Vec::new(),
            refusals: Vec::new(),
            allowance_left_nano_usd: status.allowance_left,
            version: status.version,
            health: Some(health),
        }
    }

    fn log_disk_error(&mut self, status: &Status) {
        if self.disk_errors.allow(Instant::now()).is_some() {
            tracing::error!(
                error = status.message(),
                "cannot send the usage records of the site"
            );
        }
    }
}
