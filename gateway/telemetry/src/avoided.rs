//! The metrics of the health of providers and credentials.

use prometheus::{GaugeVec, IntGaugeVec};

use crate::factory::MetricFactory;

/// Maximum number of series in one scrape.
const MAX_SHOWN: usize = 1_000;

/// The gauges of avoided providers and credentials, and of their load.
#[derive(Debug)]
pub(crate) struct AvoidedMetrics {
    avoided: IntGaugeVec,
    load: GaugeVec,
}

impl AvoidedMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let labels = ["provider", "credential", "reason"];
        let help = "1 while requests avoid a credential, or an endpoint if `credential` is empty, for at least one model. \
             `reason` is `rate_limited`, `credential_refused`, `model_not_found`, `overloaded`, \
             `unreachable` or `errors`.";
        AvoidedMetrics {
            avoided: make.gauges("tyr_upstream_avoided", help, &labels),
            load: make.real_gauges(
                "tyr_upstream_load",
                "The share of its usual requests that an endpoint or a credential gets because \
                 of its health, from 0 to 1. One of the two labels is empty.",
                &["provider", "endpoint", "credential"],
            ),
        }
    }

    /// Replaces all series. `all`: provider, credential and reason of each cooldown; `loads`:
    /// provider, endpoint or credential, and its part of the load.
    pub(crate) fn refresh<'a>(
        &self,
        all: impl Iterator<Item = [&'a str; 3]>,
        loads: impl Iterator<Item = ([&'a str; 3], f64)>,
    ) {
        self.avoided.reset();
        for labels in all.take(MAX_SHOWN) {
            self.avoided.with_label_values(&labels).set(1);
        }
        self.load.reset();
        for (labels, load) in loads.take(MAX_SHOWN) {
            self.load.with_label_values(&labels).set(load);
        }
    }
}
