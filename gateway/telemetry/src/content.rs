//! The metrics of guardrails, the response cache and the content log.

use prometheus::{IntCounterVec, IntGauge};

use crate::factory::MetricFactory;
use crate::metrics::GaugeGuard;

#[derive(Debug)]
pub struct ContentMetrics {
    checks: IntCounterVec,
    lookups: IntCounterVec,
    waiting: IntGauge,
    logged: IntCounterVec,
}

impl ContentMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        Self {
            checks: make.counters(
                "tyr_guardrail_checks_total",
                "Checks of guardrails: `passed`, `masked`, `logged`, `blocked`, `failed` or `dropped`. The check `restore` has `restored`, `secret_restored`, `kept` or `blocked`.",
                &["guardrail", "check", "outcome"],
            ),
            lookups: make.counters(
                "tyr_cache_requests_total",
                "Requests of keys with a cache: `hit`, `collapsed`, `miss` or `bypass`.",
                &["outcome"],
            ),
            waiting: make.gauge(
                "tyr_cache_waiting_requests",
                "Requests that wait for the response to an identical one.",
            ),
            logged: make.counters(
                "tyr_content_log_total",
                "Requests whose content was stored or dropped.",
                &["outcome"],
            ),
        }
    }

    pub fn guardrail_checked(&self, guardrail: &str, check: &'static str, outcome: &'static str) {
        self.checks
            .with_label_values(&[guardrail, check, outcome])
            .inc();
    }

    pub fn cache_request(&self, outcome: &'static str) {
        self.lookups.with_label_values(&[outcome]).inc();
    }

    pub fn cache_wait(&self) -> GaugeGuard {
        GaugeGuard::new(&self.waiting)
    }

    pub fn content_logged(&self, is_stored: bool, requests: usize) {
        self.logged
            .with_label_values(&[if is_stored { "stored" } else { "dropped" }])
            .inc_by(requests as u64);
    }
}
