//! Lets a fair limit follow what a provider's headers say is left of its quota.
//!
//! Other programs may use the same account, and no counter shows their usage. The headers state
//! neither a period nor how they count, so nothing is derived from them but a proportion: within the
//! last part of the quota, the shares shrink with what is left. They settle where Tyr uses what the
//! others leave, and the provider still has room for tenants that are not paced.
//!
//! Every node sees the same account in its own responses, so nodes exchange nothing.
//!
//! For example, a limit and the provider's quota are both 1,000 tokens a minute. The shares are whole while
//! the headers report at least 200 remaining, half at 100, and never below 5 %.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::limit::Limit;
use crate::model::ModelId;
use crate::scope::Unit;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::token_count::TokenCount;

/// The shares shrink when less than the quota divided by this number is left. A smaller threshold would make
/// them oscillate with the response latency. A larger one would slow a limit that has the provider account to
/// itself.
const LAST_PARTS: u64 = 5;

/// The reading that allows the full shares. A reading is the part of the fair shares that a response's quota
/// headers allow, in thousandths.
const WHOLE: u64 = 1_000;

/// The smallest reading, in thousandths. Some requests must still pass to bring new headers.
const LEAST: u64 = 50;

/// A reading is valid for the window divided by this number, and at least for `SHORTEST_LIFETIME`.
const LIFETIME_PARTS: u32 = 4;
const SHORTEST_LIFETIME: Duration = Duration::from_secs(1);

/// Headers describe quotas of about a minute, which say nothing about a longer limit.
const LONGEST_WINDOW: Duration = Duration::from_secs(60);

/// The maximum number of `QuotaSource`s for which one limit remembers the latest quota headers.
const MAX_SOURCES: usize = 1_024;

/// What a response says about one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLevel {
    /// The size of the quota, if the response states it. It is never 0.
    pub limit: Option<u64>,
    pub remaining: Option<u64>,
}

/// What a response says about the quotas of its account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLevels {
    pub requests: QuotaLevel,
    pub tokens: QuotaLevel,
    /// Anthropic has separate quotas for input and output tokens.
    pub input_tokens: QuotaLevel,
    pub output_tokens: QuotaLevel,
}

/// Where a request went. Each source may have a quota of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct QuotaSource {
    pub model: ModelId,
    /// The indexes of the endpoint and the credential in the provider's lists.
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
    /// Returns the part of the fair shares of `limit` that the provider's remaining quota allows, in
    /// thousandths.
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
        // Compare with the limit if it is smaller: a small remainder of a daily quota may still cover it.
        let size = quota.min(limit.amount_at(now)).max(1);
        (remaining.saturating_mul(LAST_PARTS * WHOLE) / size).clamp(LEAST, WHOLE)
    }
}

impl Snapshot {
    /// Passes the quota headers of a response to the fair limits of its provider and model. `sent_at` returns
    /// when the request was sent, which is when providers read their quota.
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

    /// Removes expired readings, and returns the fraction of the shares that the remaining readings allow.
    /// The source with the most room decides, because requests can go to that source.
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
