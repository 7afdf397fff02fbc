//! Lets a fair limit follow what a provider's headers say is left of its quota.
//!
//! Other programs may use the same account, and no counter shows their usage. The headers state
//! neither a period nor how they count, so nothing is derived from them but a proportion: within the
//! last part of the quota, the shares shrink with what is left. They settle where Tyr uses what the
//! others leave, and the provider still has room for tenants that are not paced.
//!
//! Every node sees the same account in its own responses, so nodes exchange nothing.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::limit::Limit;
use crate::model::ModelId;
use crate::scope::Unit;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::token_count::TokenCount;

/// The shares shrink when less than one part in this many is left. With a smaller part, they would
/// oscillate at the latency of responses. A larger one would slow a limit that has its account to itself.
const LAST_PARTS: u64 = 5;

/// The whole of the shares, in the unit of a reading.
const WHOLE: u64 = 1_000;

/// The shares keep this much, so that requests still bring new headers.
const LEAST: u64 = 50;

/// A reading counts for one part in this many of the window, but at least for `SHORTEST_LIFETIME`.
const LIFETIME_PARTS: u32 = 4;
const SHORTEST_LIFETIME: Duration = Duration::from_secs(1);

/// Headers describe quotas of about a minute, which say nothing about a longer limit.
const LONGEST_WINDOW: Duration = Duration::from_secs(60);

/// Most sources whose readings one limit keeps.
const MAX_SOURCES: usize = 1_024;

/// What a response says about one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLevel {
    /// Never 0.
    pub limit: Option<u64>,
    pub remaining: Option<u64>,
}

/// What a response says about the quotas of its account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLevels {
    pub requests: QuotaLevel,
    pub tokens: QuotaLevel,
    /// Anthropic limits both separately.
    pub input_tokens: QuotaLevel,
    pub output_tokens: QuotaLevel,
}

/// Where a request went. Each source may have a quota of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct QuotaSource {
    pub model: ModelId,
    /// The places among those of the provider.
    pub endpoint: usize,
    pub credential: usize,
}

/// The latest reading of each source: the time of its request in milliseconds, times `WHOLE + 1`,
/// plus the part of the shares that it allows. So the later of two readings is the larger number.
#[derive(Debug, Default)]
pub(super) struct QuotaReadings(papaya::HashMap<QuotaSource, AtomicU64>);

impl QuotaLevel {
    /// Returns the limit and what remains of it, if the response has both.
    #[must_use]
    pub fn known(self) -> Option<(u64, u64)> {
        self.limit.zip(self.remaining)
    }
}

impl QuotaLevels {
    /// Returns the thousandths of the shares of `limit` that its quota allows.
    fn allowed_part(&self, limit: &Limit, now: Timestamp) -> u64 {
        let (first, second) = match (limit.id.unit, limit.count) {
            (Unit::Requests, _) => (self.requests, self.requests),
            (_, TokenCount::Input | TokenCount::Provider) => (self.input_tokens, self.tokens),
            (_, TokenCount::Output) => (self.output_tokens, self.tokens),
            (_, TokenCount::Uncached | TokenCount::All) => (self.tokens, self.input_tokens),
        };
        let Some((quota, remaining)) = first.known().or(second.known()) else {
            return WHOLE;
        };
        // A small rest of a much larger quota, such as a daily one, still covers the limit.
        let size = quota.min(limit.amount_at(now)).max(1);
        (remaining.saturating_mul(LAST_PARTS * WHOLE) / size).clamp(LEAST, WHOLE)
    }
}

impl Snapshot {
    /// Shows the headers of a response to the fair limits of its provider and model. `sent_at`
    /// returns the time of the request, at which providers read their quota.
    pub fn note_quota_levels(
        &self,
        source: QuotaSource,
        levels: &QuotaLevels,
        sent_at: impl Fn() -> Timestamp,
    ) {
        let model = self.model(source.model);
        let scopes = self
            .provider(model.provider)
            .scope
            .iter()
            .chain(&model.scope);
        for limit in scopes.flat_map(|scope| &scope.limits) {
            if limit.fair
                && limit
                    .id
                    .period
                    .is_some_and(|it| it.longest() <= LONGEST_WINDOW)
                && limit
                    .models
                    .as_ref()
                    .is_none_or(|it| it.covers(self, model))
            {
                let sent_at = sent_at();
                let part = levels.allowed_part(limit, sent_at);
                limit.fair_gate().quota.note(source, part, sent_at);
            }
        }
    }
}

impl QuotaReadings {
    fn note(&self, source: QuotaSource, part: u64, sent_at: Timestamp) {
        let readings = self.0.pin();
        if readings.len() < MAX_SOURCES || readings.contains_key(&source) {
            let reading = sent_at
                .millis()
                .saturating_mul(WHOLE + 1)
                .saturating_add(part);
            readings
                .get_or_insert_with(source, || AtomicU64::new(reading))
                .fetch_max(reading, Relaxed);
        }
    }

    /// Forgets old readings, and returns the fraction of the shares that the others allow. The source
    /// with the most room decides, because the limit also covers requests that can go there.
    pub(super) fn allowed_fraction(&self, window: Duration, now: Timestamp) -> f64 {
        let lifetime = (window / LIFETIME_PARTS).max(SHORTEST_LIFETIME);
        let mut most = None;
        self.0.pin().retain(|_, reading| {
            let reading = reading.load(Relaxed);
            let age = Duration::from_millis(now.millis().abs_diff(reading / (WHOLE + 1)));
            if age < lifetime {
                most = most.max(Some(reading % (WHOLE + 1)));
            }
            age < lifetime
        });
        most.unwrap_or(WHOLE) as f64 / WHOLE as f64
    }
}
