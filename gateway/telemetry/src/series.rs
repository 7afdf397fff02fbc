//! The metric series of one (provider, model).
//!
//! Labels are resolved once, so a request only adds to counters: it needs no
//! hashing, lock or allocation. A series is created with its first observation,
//! so an unused model adds no line to a scrape. `Metrics` keeps every
//! `ModelSeries` for the life of the process, so counters never fall on a reload.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gateway_protocol::ApiOperation;
use policy::{NanoUsd, Usage};
use prometheus::{Histogram, HistogramVec, IntCounter};

use crate::metrics::Families;

/// End reasons whose series are cached; others are looked up by name.
const COMMON_ENDS: [&str; 7] = [
    "success",
    "upstream_error",
    "client_gone",
    "timeout",
    "refused",
    "shutdown",
    "panic",
];
/// The values of the label `status` in histograms: 1xx to 5xx, and `other` for any other number.
const CLASSES: [&str; 6] = ["other", "1xx", "2xx", "3xx", "4xx", "5xx"];
/// The token kinds in the order of [`kinds`].
pub(crate) const TOKEN_KINDS: [&str; 13] = [
    "input",
    "cache_read",
    "cache_write",
    "cache_write_1h",
    "output",
    "reasoning",
    "audio_input",
    "image_input",
    "image_cache_read",
    "audio_output",
    "image_output",
    "video_input",
    "video_output",
];

/// How one request ended.
#[derive(Clone, Copy, Debug)]
pub struct FinishedRequest {
    pub endpoint: ApiOperation,
    /// The HTTP status sent to the client; 0 when nothing was sent.
    pub status: u16,
    /// Why the request ended, as in the usage record.
    pub end: &'static str,
    /// From the first byte of the request to the last byte of the response.
    pub total: Duration,
    /// From the first byte of the request to the first byte of the response.
    pub first_byte: Option<Duration>,
    /// From the first byte of the request to the first generated output of a stream.
    pub first_token: Option<Duration>,
    /// Time spent in Tyr itself: `total` without the time of waiting for client
    /// and provider; `None` if the request was refused before it was measured.
    pub overhead: Option<Duration>,
}

/// The metrics of one model of one provider.
pub struct ModelSeries {
    provider: Arc<str>,
    model: Arc<str>,
    families: Arc<Families>,
    endpoints: [OnceLock<Box<EndpointSeries>>; ApiOperation::ALL.len()],
    tokens: [OnceLock<IntCounter>; TOKEN_KINDS.len()],
    cost: OnceLock<IntCounter>,
}

#[derive(Default)]
struct EndpointSeries {
    durations: [[OnceLock<Histogram>; COMMON_ENDS.len()]; CLASSES.len()],
    first_byte: OnceLock<Histogram>,
    first_token: OnceLock<Histogram>,
    /// The cached counter for the status 200 with `success`, which nearly every request increments.
    succeeded: OnceLock<IntCounter>,
}

impl ModelSeries {
    pub(crate) fn new(families: Arc<Families>, provider: Arc<str>, model: Arc<str>) -> Self {
        ModelSeries {
            provider,
            model,
            families,
            endpoints: Default::default(),
            tokens: Default::default(),
            cost: OnceLock::new(),
        }
    }

    /// The value of the label `provider`.
    pub fn provider(&self) -> &str {
        &self.provider
    }

    /// The value of the label `model`.
    pub fn model(&self) -> &str {
        &self.model
    }

    /// Returns true if the model had a request since this process started.
    pub fn has_requests(&self) -> bool {
        self.endpoints.iter().any(|series| series.get().is_some())
    }

    /// Counts one completed request.
    pub fn request(&self, finished: &FinishedRequest) {
        let index = position(finished.endpoint);
        let series = self.endpoints[index].get_or_init(Box::default);
        self.count(series, finished);
        self.duration(series, finished)
            .observe(finished.total.as_secs_f64());
        let observe = |histogram: &OnceLock<Histogram>, family: &HistogramVec, time: Duration| {
            let histogram = histogram.get_or_init(|| {
                let [provider, model, endpoint] = self.labels(finished.endpoint);
                family.with_label_values(&[endpoint, provider, model])
            });
            histogram.observe(time.as_secs_f64());
        };
        if let Some(time) = finished.first_byte {
            observe(&series.first_byte, &self.families.first_byte, time);
        }
        if let Some(time) = finished.first_token {
            observe(&series.first_token, &self.families.first_token, time);
        }
        if let Some(overhead) = finished.overhead {
            self.families.overhead[index].observe(overhead.as_secs_f64());
        }
    }

    /// Adds tokens by kind, as the provider reported or as estimated.
    ///
    /// Virtual keys are not a label, because a million of them would be a million
    /// series; the usage records have their figures.
    pub fn tokens(&self, usage: &Usage) {
        for ((kind, amount), counter) in TOKEN_KINDS.iter().zip(kinds(usage)).zip(&self.tokens) {
            if amount > 0 {
                let labels = [&*self.provider, &*self.model, kind];
                counter
                    .get_or_init(|| self.families.tokens.with_label_values(&labels))
                    .inc_by(amount);
            }
        }
    }

    /// Adds cost in nano-dollars.
    pub fn cost(&self, cost: NanoUsd) {
        if cost.0 > 0 {
            let labels = [&*self.provider, &*self.model];
            self.cost
                .get_or_init(|| self.families.cost.with_label_values(&labels))
                .inc_by(cost.0);
        }
    }

    /// Counts one attempt at the provider.
    pub fn attempt(&self, outcome: &'static str) {
        let labels = [&*self.provider, outcome];
        self.families.attempts.with_label_values(&labels).inc();
    }

    fn labels(&self, endpoint: ApiOperation) -> [&str; 3] {
        [&self.provider, &self.model, endpoint.as_str()]
    }

    fn count(&self, series: &EndpointSeries, finished: &FinishedRequest) {
        let [provider, model, endpoint] = self.labels(finished.endpoint);
        let mut digits = [0; 3];
        let status = status_text(finished.status, &mut digits);
        let child = || {
            let labels = [endpoint, provider, model, status, finished.end];
            self.families.requests.with_label_values(&labels)
        };
        if finished.status == 200 && finished.end == COMMON_ENDS[0] {
            series.succeeded.get_or_init(child).inc();
        } else {
            child().inc();
        }
    }

    fn duration(&self, series: &EndpointSeries, finished: &FinishedRequest) -> Histogram {
        let [provider, model, endpoint] = self.labels(finished.endpoint);
        let class = class(finished.status);
        let child = || {
            let labels = [endpoint, provider, model, CLASSES[class], finished.end];
            self.families.durations.with_label_values(&labels)
        };
        match COMMON_ENDS.iter().position(|end| *end == finished.end) {
            Some(end) => series.durations[class][end].get_or_init(child).clone(),
            None => child(),
        }
    }
}

impl fmt::Debug for ModelSeries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModelSeries")
            .field("provider", &self.provider)
            .field("model", &self.model)
            .finish_non_exhaustive()
    }
}

/// The index of `endpoint` in `ApiOperation::ALL`.
pub(crate) fn position(endpoint: ApiOperation) -> usize {
    endpoint as usize
}

fn class(status: u16) -> usize {
    match status {
        100..=599 => usize::from(status / 100),
        _ => 0,
    }
}

/// The status as a label of three digits, or `other` if it is not a status.
fn status_text(status: u16, digits: &mut [u8; 3]) -> &str {
    if class(status) == 0 {
        return "other";
    }
    for (place, divisor) in digits.iter_mut().zip([100, 10, 1]) {
        // The cast is lossless, because the value is a single digit.
        *place = b'0' + (status / divisor % 10) as u8;
    }
    std::str::from_utf8(digits).unwrap_or("other")
}

pub(crate) fn kinds(usage: &Usage) -> [u64; TOKEN_KINDS.len()] {
    let [
        tokens @ ..,
        _searches,
        _images,
        _seconds,
        _characters,
        _rerank,
        _file_searches,
        _containers,
    ] = usage.to_array();
    tokens
}
