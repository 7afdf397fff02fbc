//! The metrics of Tyr: names, help texts, labels and buckets. `docs/reference/metrics.md`
//! has the same list; a test compares names and types.
//!
//! The name of a metric contains its unit: seconds, bytes, tokens or nano-dollars
//! (10^-9 USD).
//!
//! | histogram | buckets in seconds |
//! |---|---|
//! | `tyr_request_duration_seconds` | `DURATION_BUCKETS`, 25 ms to 10 min |
//! | `tyr_time_to_first_byte_seconds` | `FIRST_BYTE_BUCKETS`, 5 ms to 60 s |
//! | `tyr_time_to_first_token_seconds` | `FIRST_TOKEN_BUCKETS`, 25 ms to 300 s |
//! | `tyr_queue_wait_seconds` | `FIRST_BYTE_BUCKETS`, 5 ms to 60 s |
//! | `tyr_overhead_seconds` | `OVERHEAD_BUCKETS`, 50 µs to 1 s |
//!
//! Label values come from the configuration ([`Metrics::configure`]) or from
//! constants. Any other provider or model is counted as `other`, a missing one as
//! `none`, so clients cannot add series. Series are kept until the process ends,
//! so counters never fall.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use cluster_core::view::ClusterView;
use cluster_store::RetainedData;
use gateway_protocol::ApiOperation;
use parking_lot::Mutex;
use policy::{CounterTable, Snapshot, Timestamp};
use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Registry, TextEncoder,
};

use crate::avoided::AvoidedMetrics;
use crate::budgets::BudgetMetrics;
use crate::cluster::ClusterMetrics;
use crate::content::ContentMetrics;
use crate::credentials::CredentialMetrics;
use crate::factory::{MetricFactory, advance_to, saturating_i64};
use crate::governance::GovernanceMetrics;
use crate::mcp::{McpMetrics, McpServerSample};
use crate::prices::PriceListMetrics;
use crate::process::ProcessMetrics;
use crate::series::ModelSeries;
use crate::shares::ShareMetrics;
use crate::sites::SiteMetrics;
use crate::teams::TeamMetrics;

/// Bounds of the request histogram, in seconds.
pub(crate) const DURATION_BUCKETS: [f64; 16] = [
    0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 180.0, 300.0, 600.0,
];
/// Bounds of the histogram of the time to the first byte, in seconds.
pub(crate) const FIRST_BYTE_BUCKETS: [f64; 16] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.3, 0.5, 0.75, 1.0, 1.5, 2.5, 5.0, 10.0, 30.0, 60.0,
];
/// Bounds of the histogram of the time to the first token, in seconds. Queues and hidden reasoning can
/// delay it by minutes.
const FIRST_TOKEN_BUCKETS: [f64; 16] = [
    0.025, 0.1, 0.2, 0.3, 0.5, 0.75, 1.0, 1.5, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0,
];
/// Bounds of the histogram of the time in Tyr itself, in seconds.
pub(crate) const OVERHEAD_BUCKETS: [f64; 17] = [
    0.000_05, 0.000_1, 0.000_15, 0.000_2, 0.000_25, 0.000_3, 0.000_4, 0.000_5, 0.000_75, 0.001,
    0.001_5, 0.002, 0.005, 0.01, 0.05, 0.1, 1.0,
];

/// The label of a provider or model that the configuration does not name.
pub const OTHER: &str = "other";
/// The label for a request that did not reach a provider or names no model.
pub const NONE: &str = "none";

/// Maximum number of (provider, model) pairs with series over the life of the
/// process; pairs configured later are counted as `other`.
const MAX_PAIRS: usize = 20_000;
const SHARDS: usize = 16;

/// The metric families in which a [`ModelSeries`] creates its series.
pub(crate) struct Families {
    pub(crate) requests: IntCounterVec,
    pub(crate) durations: HistogramVec,
    pub(crate) first_byte: HistogramVec,
    pub(crate) first_token: HistogramVec,
    /// One histogram for each endpoint, in the order of `ApiOperation::ALL`.
    pub(crate) overhead: [Histogram; ApiOperation::ALL.len()],
    pub(crate) tokens: IntCounterVec,
    pub(crate) cost: IntCounterVec,
    pub(crate) attempts: IntCounterVec,
}

/// The state of the usage records; read at each scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageStatus {
    /// The last request to the store succeeded.
    pub store_ok: bool,
    /// The database has shown corruption since the start.
    pub store_damaged: bool,
    /// The last write to the usage file succeeded.
    pub journal_ok: bool,
    /// The disk of the usage file is nearly full.
    pub is_disk_low: bool,
    /// Records made durable in the usage file since the start.
    pub written: u64,
    /// Records written to the store since the start.
    pub stored: u64,
    /// Records written by their caller because the queue was full.
    pub overflowed: u64,
    /// Records lost because disk, store and memory were full or unavailable.
    pub lost: u64,
    /// Records that are queued for the usage file.
    pub queue_depth: u64,
    /// Bytes of usage files that are not in the store yet.
    pub waiting_bytes: u64,
    /// For each of [`RetainedData::ALL`]: how long its oldest row has outlived the retention.
    pub retention_lag_seconds: [u64; RetainedData::ALL.len()],
}

type OpenConnections = Box<dyn Fn() -> usize + Send + Sync>;
type Shard = HashMap<Arc<str>, HashMap<Arc<str>, Arc<ModelSeries>>>;

/// All metrics of the process. Created once and shared by `Arc`.
pub struct Metrics {
    registry: Registry,
    families: Arc<Families>,
    shards: [Mutex<Shard>; SHARDS],
    /// Locked during a scrape, so that concurrent scrapes do not add the same increase to a counter twice.
    scrape: Mutex<()>,
    pairs: Mutex<usize>,
    refusals: IntCounterVec,
    skipped_retries: IntCounterVec,
    governance: GovernanceMetrics,
    avoided: AvoidedMetrics,
    budgets: BudgetMetrics,
    pub(crate) shares: ShareMetrics,
    credentials: CredentialMetrics,
    prices: PriceListMetrics,
    sites: SiteMetrics,
    teams: TeamMetrics,
    mcp: McpMetrics,
    content: ContentMetrics,
    /// Set if the node is part of a cluster.
    cluster: OnceLock<ClusterMetrics>,
    in_flight: IntGauge,
    queued: IntGauge,
    queue_waits: HistogramVec,
    streams: IntGauge,
    connections: IntGauge,
    open_connections: OnceLock<OpenConnections>,
    connections_refused: IntCounterVec,
    reload_successful: IntGauge,
    reload_at: Gauge,
    reload_success_at: Gauge,
    revision: IntGauge,
    usage_written: IntCounter,
    usage_stored: IntCounter,
    usage_overflowed: IntCounter,
    usage_lost: IntCounter,
    usage_queue_depth: IntGauge,
    usage_waiting: IntGauge,
    retention_lag: IntGaugeVec,
    store_up: IntGauge,
    journal_up: IntGauge,
    ready: IntGauge,
    degraded: IntGaugeVec,
    conditions: IntGaugeVec,
    admin_auth_failures: IntCounter,
    panics: IntCounter,
    certificates: GaugeVec,
    log_lines_dropped: IntCounter,
    traces: IntCounterVec,
    process: ProcessMetrics,
}

/// Increments a gauge until it is dropped.
#[derive(Debug)]
#[must_use = "the gauge is decremented when this is dropped"]
pub struct GaugeGuard(IntGauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        GaugeGuard(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Registers all families.
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub fn new() -> Self {
        let registry = Registry::new();
        let make = MetricFactory::new(registry.clone());
        make.build_info();
        let metrics = Metrics {
            families: Arc::new(Families::new(&make)),
            shards: Default::default(),
            scrape: Mutex::new(()),
            pairs: Mutex::new(0),
            skipped_retries: make.counters("tyr_upstream_retries_skipped_total", "Retries that were not sent. `reason` is `retry_budget`, or `limit` if a rate limit or budget had no room.", &["provider", "reason"]),
            refusals: make.counters("tyr_refusals_total", "Requests refused by Tyr itself.", &["reason"]),
            governance: GovernanceMetrics::new(&make),
            avoided: AvoidedMetrics::new(&make),
            budgets: BudgetMetrics::new(&make),
            shares: ShareMetrics::new(&make),
            credentials: CredentialMetrics::new(&make),
            prices: PriceListMetrics::new(&make),
            sites: SiteMetrics::new(&make),
            teams: TeamMetrics::new(&make),
            content: ContentMetrics::new(&make),
            mcp: McpMetrics::new(&make),
            cluster: OnceLock::new(),
            in_flight: make.gauge("tyr_in_flight_requests", "Requests being served."),
            queued: make.gauge("tyr_queued_requests", "Requests that wait for a limit, or for the capacity of a provider."),
            queue_waits: make.histograms("tyr_queue_wait_seconds", "Time that requests have waited in queues. `outcome` is `admitted`, `refused` or `client_gone`. Buckets from 5 ms to 60 s.", &["outcome"], &FIRST_BYTE_BUCKETS),
            streams: make.gauge("tyr_streams", "Streamed responses being relayed."),
            connections: make.gauge("tyr_connections", "Client connections open on the data port."),
            open_connections: OnceLock::new(),
            connections_refused: make.counters("tyr_connections_refused_total", "Client connections refused, or closed because of an invalid request head or a flood of HTTP/2 frames (`http2_flood`).", &["reason"]),
            reload_successful: make.gauge("tyr_config_last_reload_successful", "1 when the last load of the configuration was accepted, else 0: the old one stays in use."),
            reload_at: make.real_gauge("tyr_config_last_reload_timestamp_seconds", "Unix time of the last load of the configuration, accepted or not."),
            reload_success_at: make.real_gauge("tyr_config_last_reload_success_timestamp_seconds", "Unix time of the last accepted load of the configuration."),
            revision: make.gauge("tyr_config_revision", "Revision of the configuration in use."),
            usage_written: make.counter("tyr_usage_records_written_total", "Usage records made durable in the usage file."),
            usage_stored: make.counter("tyr_usage_records_stored_total", "Usage records written to the store, including those of earlier runs."),
            usage_overflowed: make.counter("tyr_usage_records_overflowed_total", "Usage records that were written directly because the queue was full. None is lost."),
            usage_lost: make.counter("tyr_usage_records_lost_total", "Usage records lost because disk, store and memory were all full or unreachable."),
            usage_queue_depth: make.gauge("tyr_usage_queue_depth", "Usage records waiting for the usage file."),
            usage_waiting: make.gauge("tyr_usage_waiting_bytes", "Bytes of usage files that are not in the store yet."),
            retention_lag: make.gauges("tyr_retention_lag_seconds", "How long the oldest row has outlived its retention; below a minute while purging keeps up. `data` is `usage`, `daily_sums`, `audit` or `content`.", &["data"]),
            store_up: make.gauge("tyr_store_up", "1 when the last request to the store succeeded, else 0."),
            journal_up: make.gauge("tyr_usage_file_up", "1 when the last write to the usage file succeeded, else 0."),
            ready: make.gauge("tyr_ready", "1 when /readyz returns 200, else 0."),
            degraded: make.gauges("tyr_degraded", "1 while the node is degraded for this reason, else 0; the reasons are those of `/readyz`.", &["reason"]),
            conditions: make.gauges("tyr_conditions", "Number of current conditions, as in `GET /api/status`. Each node also counts those that other nodes observe, so aggregate with `max`. `provider` is empty for other types.", &["type", "reason", "provider"]),
            admin_auth_failures: make.counter("tyr_admin_auth_failures_total", "Requests to the admin API with an invalid token."),
            certificates: make.real_gauges("tyr_certificate_expiry_timestamp_seconds", "Unix time at which a certificate of `server.tls`, `server.admin_tls` or `cluster.tls` expires.", &["file"]),
            panics: make.counter("tyr_panics_total", "Panics caught; each ended one request at most."),
            log_lines_dropped: make.counter("tyr_log_lines_dropped_total", "Log lines dropped because the reader of standard output stalled."),
            traces: make.counters("tyr_traces_total", "Traces for the OpenTelemetry collector, by result: sent, failed or dropped.", &["result"]),
            process: ProcessMetrics::new(&make),
            registry,
        };
        for (provider, model) in [(OTHER, OTHER), (NONE, OTHER), (NONE, NONE)] {
            metrics.add_pair(&provider.into(), &model.into());
        }
        metrics
    }

    /// Registers the (provider, model) pairs of a configuration as label values.
    /// Call it before the configuration is in use. Pairs are never removed.
    pub fn configure<'a>(&self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) {
        for (provider, model) in pairs {
            let (provider, model) = (Arc::from(provider), Arc::from(model));
            self.add_pair(&provider, &OTHER.into());
            self.add_pair(&NONE.into(), &model);
            self.add_pair(&provider, &model);
        }
    }

    /// Returns the series of a provider and model. Names that [`Metrics::configure`] has not registered
    /// count as `other` and empty names as `none`, so names from clients are safe to pass. A lookup costs
    /// two hashes and a short lock.
    pub fn series(&self, provider: &str, model: &str) -> Arc<ModelSeries> {
        let or_none = |name| if str::is_empty(name) { NONE } else { name };
        let (provider, model) = (or_none(provider), or_none(model));
        self.find(provider, model)
            .or_else(|| self.find(provider, OTHER))
            .or_else(|| self.find(OTHER, OTHER))
            .expect("`new` adds the pair (other, other) and none is removed")
    }

    /// Counts one attempt at a provider.
    pub fn attempt(&self, provider: &str, outcome: &'static str) {
        self.series(provider, OTHER).attempt(outcome);
    }

    /// Counts a retry that was due and was not sent.
    pub fn skipped_retry(&self, provider: &str, reason: &'static str) {
        self.skipped_retries
            .with_label_values(&[provider, reason])
            .inc();
    }

    /// Counts one request that Tyr itself refused.
    pub fn refusal(&self, reason: &'static str) {
        self.refusals.with_label_values(&[reason]).inc();
    }

    /// Counts traces that were sent to the OpenTelemetry collector, or lost.
    pub fn exported(&self, result: &'static str, traces: u64) {
        self.traces.with_label_values(&[result]).inc_by(traces);
    }

    pub fn sites(&self) -> &SiteMetrics {
        &self.sites
    }

    /// Traffic and cost by team.
    pub fn teams(&self) -> &TeamMetrics {
        &self.teams
    }

    /// Metrics of the price list.
    pub fn prices(&self) -> &PriceListMetrics {
        &self.prices
    }

    /// Metrics of limits and routing rules.
    pub fn governance(&self) -> &GovernanceMetrics {
        &self.governance
    }

    /// Metrics of provider credentials.
    pub fn credentials(&self) -> &CredentialMetrics {
        &self.credentials
    }

    /// Counts one request in flight until the guard is dropped.
    pub fn in_flight(&self) -> GaugeGuard {
        GaugeGuard::new(&self.in_flight)
    }

    /// Counts one request as waiting for a limit until the guard is dropped.
    pub fn queued(&self) -> GaugeGuard {
        GaugeGuard::new(&self.queued)
    }

    /// Records the end of a request's wait in queues.
    pub fn queue_wait(&self, outcome: &'static str, time: std::time::Duration) {
        let histogram = self.queue_waits.with_label_values(&[outcome]);
        histogram.observe(time.as_secs_f64());
    }

    /// Requests in flight now.
    pub fn in_flight_now(&self) -> u64 {
        u64::try_from(self.in_flight.get()).unwrap_or(0)
    }

    /// Counts one streamed response until the guard is dropped.
    pub fn stream(&self) -> GaugeGuard {
        GaugeGuard::new(&self.streams)
    }

    /// Sets the function that counts open client connections at each scrape. Only
    /// the first call has an effect.
    pub fn watch_connections(&self, open: impl Fn() -> usize + Send + Sync + 'static) {
        let _ = self.open_connections.set(Box::new(open));
    }

    /// Counts one client connection refused, or closed for an invalid head.
    pub fn connection_refused(&self, reason: &'static str) {
        self.connections_refused.with_label_values(&[reason]).inc();
    }

    /// Records when the certificate in a file of the configuration expires.
    pub fn certificate_expires(&self, file: &str, at: Timestamp) {
        let gauge = self.certificates.with_label_values(&[file]);
        gauge.set(at.0 as f64 / 1_000.0);
    }

    /// Records a load of the configuration: `Ok` with the revision now in use.
    pub fn reload(&self, outcome: Result<u64, ()>, now: Timestamp) {
        let seconds = now.0 as f64 / 1_000.0;
        self.reload_at.set(seconds);
        self.reload_successful.set(i64::from(outcome.is_ok()));
        if let Ok(revision) = outcome {
            self.reload_success_at.set(seconds);
            self.revision.set(saturating_i64(revision));
        }
    }

    /// Counts one panic. The hook of `telemetry::count_panics` calls it.
    pub fn panic(&self) {
        self.panics.inc();
    }

    /// Counts one request to the admin API with an invalid token.
    pub fn admin_auth_failure(&self) {
        self.admin_auth_failures.inc();
    }

    /// Updates the metrics of usage records. Call it before [`Metrics::render`].
    pub fn observe_usage(&self, status: UsageStatus) {
        let _one_at_a_time = self.scrape.lock();
        advance_to(&self.usage_written, status.written);
        advance_to(&self.usage_stored, status.stored);
        advance_to(&self.usage_overflowed, status.overflowed);
        advance_to(&self.usage_lost, status.lost);
        self.usage_queue_depth
            .set(saturating_i64(status.queue_depth));
        self.usage_waiting.set(saturating_i64(status.waiting_bytes));
        for (data, lag) in RetainedData::ALL
            .into_iter()
            .zip(status.retention_lag_seconds)
        {
            self.retention_lag
                .with_label_values(&[data.as_str()])
                .set(saturating_i64(lag));
        }
        self.store_up.set(i64::from(status.store_ok));
        self.journal_up.set(i64::from(status.journal_ok));
    }

    /// Updates the metrics of the cluster. Call it before [`Metrics::render`]. A
    /// node without a cluster has none of these metrics.
    pub fn observe_cluster(&self, view: &ClusterView) {
        let _one_at_a_time = self.scrape.lock();
        let make = || ClusterMetrics::new(&MetricFactory::new(self.registry.clone()));
        self.cluster.get_or_init(make).observe(view);
    }

    pub fn content(&self) -> &ContentMetrics {
        &self.content
    }

    /// Updates the metrics of MCP servers. Call it before [`Metrics::render`].
    pub fn observe_mcp_servers<'a>(&self, servers: impl Iterator<Item = McpServerSample<'a>>) {
        let _one_at_a_time = self.scrape.lock();
        self.mcp.observe(servers);
    }

    /// Updates the metrics of budgets and fair shares. Call it before [`Metrics::render`].
    pub fn observe_budgets(
        &self,
        snapshot: &Snapshot,
        counters: &CounterTable,
        now: Timestamp,
        shows_names: bool,
    ) {
        let _one_at_a_time = self.scrape.lock();
        self.budgets.refresh(snapshot, counters, now, shows_names);
        self.shares.refresh(snapshot, shows_names);
    }

    /// Updates the metrics of provider health. Each item of `avoided` has a provider, a credential and a
    /// reason. Each item of `loads` has the labels of an endpoint or credential, and its fraction of the
    /// load. Call it before [`Metrics::render`].
    pub fn observe_upstreams<'a>(
        &self,
        avoided: impl Iterator<Item = [&'a str; 3]>,
        loads: impl Iterator<Item = ([&'a str; 3], f64)>,
    ) {
        let _one_at_a_time = self.scrape.lock();
        self.avoided.refresh(avoided, loads);
    }

    /// Updates readiness, and every `degraded` reason with its current state.
    pub fn observe_readiness<'a>(
        &self,
        ready: bool,
        reasons: impl IntoIterator<Item = (&'a str, bool)>,
    ) {
        self.ready.set(i64::from(ready));
        for (reason, holds) in reasons {
            let gauge = self.degraded.with_label_values(&[reason]);
            gauge.set(i64::from(holds));
        }
    }

    /// Replaces the counts of conditions, which are the problems that `GET /api/status` lists. Each item has
    /// the type, reason and provider of one condition.
    pub fn observe_conditions<'a>(&self, conditions: impl IntoIterator<Item = [&'a str; 3]>) {
        let _one_at_a_time = self.scrape.lock();
        self.conditions.reset();
        for labels in conditions {
            self.conditions.with_label_values(&labels).inc();
        }
    }

    /// All metrics in the Prometheus text format 0.0.4.
    pub fn render(&self) -> String {
        let _one_at_a_time = self.scrape.lock();
        self.process.observe();
        advance_to(&self.log_lines_dropped, crate::dropped_lines());
        if let Some(open) = self.open_connections.get() {
            self.connections.set(saturating_i64(open() as u64));
        }
        let mut text = String::with_capacity(64 * 1024);
        if let Err(error) = TextEncoder::new().encode_utf8(&self.registry.gather(), &mut text) {
            tracing::error!(%error, "cannot encode the metrics");
        }
        text
    }

    fn find(&self, provider: &str, model: &str) -> Option<Arc<ModelSeries>> {
        let shard = self.shards[shard_of(model)].lock();
        Some(Arc::clone(shard.get(provider)?.get(model)?))
    }

    fn add_pair(&self, provider: &Arc<str>, model: &Arc<str>) {
        if self.find(provider, model).is_some() {
            return;
        }
        let mut pairs = self.pairs.lock();
        if *pairs >= MAX_PAIRS {
            tracing::warn!(%provider, %model, "too many models for metrics: this one is counted under the label `other`");
            return;
        }
        *pairs += 1;
        let series = ModelSeries::new(
            Arc::clone(&self.families),
            Arc::clone(provider),
            Arc::clone(model),
        );
        self.shards[shard_of(model)]
            .lock()
            .entry(Arc::clone(provider))
            .or_default()
            .entry(Arc::clone(model))
            .or_insert_with(|| Arc::new(series));
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Families {
    #[rustfmt::skip] // one metric a line: this is the table of names
    fn new(make: &MetricFactory) -> Self {
        let overhead = make.histograms("tyr_overhead_seconds", "Time a request spent in Tyr itself, without waiting for the client or the provider. Buckets from 50 µs to 1 s.", &["endpoint"], &OVERHEAD_BUCKETS);
        Families {
            requests: make.counters("tyr_requests_total", "Completed requests. `status` is the code sent to the client (`other`: none was sent), `end` the reason, as in the usage record: `success`, `upstream_error`, `client_gone`, `timeout`, `refused`, `shutdown`, `panic`.", &["endpoint", "provider", "model", "status", "end"]),
            durations: make.histograms("tyr_request_duration_seconds", "Time from the first byte of the request to the last byte of the response. `status` is the class: `2xx`, `4xx`, … Buckets from 25 ms to 10 min.", &["endpoint", "provider", "model", "status", "end"], &DURATION_BUCKETS),
            first_byte: make.histograms("tyr_time_to_first_byte_seconds", "Time from the first byte of the request to the first byte of the response. Buckets from 5 ms to 60 s.", &["endpoint", "provider", "model"], &FIRST_BYTE_BUCKETS),
            first_token: make.histograms("tyr_time_to_first_token_seconds", "Time from the first byte of the request to the first generated output of a stream. Buckets from 25 ms to 300 s.", &["endpoint", "provider", "model"], &FIRST_TOKEN_BUCKETS),
            overhead: ApiOperation::ALL.map(|endpoint| overhead.with_label_values(&[endpoint.as_str()])),
            tokens: make.counters("tyr_tokens_total", "Tokens, reported or estimated. `kind` is `input`, `cache_read`, `cache_write`, `cache_write_1h`, `output`, `reasoning`, `audio_input`, `image_input`, `image_cache_read`, `audio_output`, `image_output`, `video_input` or `video_output`; the kinds are disjoint.", &["provider", "model", "kind"]),
            cost: make.counters("tyr_cost_nano_usd_total", "Cost in nano-dollars; divide by 1e9 for dollars.", &["provider", "model"]),
            attempts: make.counters("tyr_upstream_attempts_total", "Attempts at a provider that have ended, retries included.", &["provider", "outcome"]),
        }
    }
}

/// Selects a shard by FNV-1a. The maps inside the shards use random keys, so
/// chosen names can cause contention on a lock and nothing else.
fn shard_of(model: &str) -> usize {
    let hash = model.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    (hash % SHARDS as u64) as usize
}
