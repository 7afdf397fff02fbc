//! Metrics of the price list.

use policy::Timestamp;
use prometheus::{Gauge, GaugeVec, IntCounterVec, IntGauge};

use crate::factory::{MetricFactory, saturating_i64};

/// Counters and gauges of the price list.
#[derive(Debug)]
pub struct PriceListMetrics {
    fetches: IntCounterVec,
    fetched_at: Gauge,
    models: IntGauge,
    unpriced: IntGauge,
    delisted: IntGauge,
    retirements: GaugeVec,
}

impl PriceListMetrics {
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let new = PriceListMetrics {
            fetches: make.counters("tyr_catalogue_fetches_total", "Fetches of the price list. `outcome` is `fetched`, `unchanged` or `failed`. In a cluster one node fetches it for all; `failed` then also counts a list that this node cannot read.", &["outcome"]),
            fetched_at: make.real_gauge("tyr_catalogue_fetched_timestamp_seconds", "Unix time at which the price list in use was last confirmed by its source; 0 without a `catalogue` section."),
            models: make.gauge("tyr_catalogue_models", "Models with a price in the fetched price list; 0 without a `catalogue` section."),
            unpriced: make.gauge("tyr_catalogue_unpriced_models", "Configured models that are not served because their price is unknown."),
            delisted: make.gauge("tyr_catalogue_delisted_models", "Models that the price list has dropped, which are served at their last known price."),
            retirements: make.real_gauges("tyr_model_retirement_timestamp_seconds", "Unix time at which the vendor of a model retires it, by the price list. Only for models with an entry in the configuration, and others that had requests since the node started.", &["provider", "model"]),
        };
        for outcome in ["fetched", "unchanged", "failed"] {
            new.fetches.with_label_values(&[outcome]);
        }
        new
    }

    /// Counts one fetch of the list.
    pub fn fetch(&self, outcome: &'static str) {
        self.fetches.with_label_values(&[outcome]).inc();
    }

    /// Records the size and age of the list in use.
    pub fn set_list(&self, models: usize, fetched_at: Timestamp) {
        self.models.set(saturating_i64(models as u64));
        self.fetched_at.set(fetched_at.0 as f64 / 1_000.0);
    }

    /// Replaces the retirements by those of the running configuration: provider, model
    /// and time. Call it before a scrape.
    pub fn set_retirements<'a>(&self, all: impl Iterator<Item = ([&'a str; 2], Timestamp)>) {
        self.retirements.reset();
        for (labels, at) in all {
            let gauge = self.retirements.with_label_values(&labels);
            gauge.set(at.0 as f64 / 1_000.0);
        }
    }

    /// Records how many models are served at their last known price.
    pub fn set_delisted(&self, models: usize) {
        self.delisted.set(saturating_i64(models as u64));
    }

    /// Records how many configured models have no known price.
    pub fn configure(&self, unpriced: usize) {
        self.unpriced.set(saturating_i64(unpriced as u64));
    }
}
