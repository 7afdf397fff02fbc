//! Bounds the load that retries add to a provider.
//!
//! Retries may be a share of the requests of about the last ten seconds, or a minimum rate if that is
//! more. Both would let retries multiply the traffic of one failing model, or light traffic. So in a
//! lasting outage, only the requests that meet the outage earn its retries, which also leaves the main
//! budget to the parts of the provider that work.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::FailureHistory;

/// The mean time for which a request or a retry counts.
const WINDOW: Duration = Duration::from_secs(10);

/// One request or retry. The counts have fractions, because they decay.
const UNIT: u64 = 1_000;

/// Retries that a lasting outage can save up.
const MAX_OUTAGE_BALANCE: u64 = 10 * UNIT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBudgetConfig {
    /// Retries for each thousand requests.
    pub ratio_permille: u32,
    /// Retries that are allowed however few requests there are.
    pub min_per_second: u32,
}

/// What one node has sent to one provider. It outlives a change of the configuration.
#[derive(Debug, Default)]
pub struct RetryBudget {
    requests: AtomicU64,
    retries: AtomicU64,
    outage_balance: AtomicU64,
}

impl RetryBudget {
    /// Counts the first attempt of a request, at a target with this history.
    pub fn deposit(&self, config: RetryBudgetConfig, history: FailureHistory) {
        if history == FailureHistory::LastingOutage {
            let earned = u64::from(config.ratio_permille);
            self.outage_balance.update(Relaxed, Relaxed, |balance| {
                (balance + earned).min(MAX_OUTAGE_BALANCE)
            });
        } else {
            self.requests.fetch_add(UNIT, Relaxed);
        }
    }

    /// Counts a retry at a target with this history. Returns false if it must not be sent.
    pub fn try_withdraw(&self, config: RetryBudgetConfig, history: FailureHistory) -> bool {
        if history == FailureHistory::LastingOutage {
            return self
                .outage_balance
                .try_update(Relaxed, Relaxed, |balance| balance.checked_sub(UNIT))
                .is_ok();
        }
        let earned = self.requests.load(Relaxed) * u64::from(config.ratio_permille) / UNIT;
        let allowed = earned.max(u64::from(config.min_per_second) * WINDOW.as_secs() * UNIT);
        let add_retry = |retries: u64| Some(retries + UNIT).filter(|total| *total <= allowed);
        self.retries.try_update(Relaxed, Relaxed, add_retry).is_ok()
    }

    /// Ages the counts by `elapsed`.
    pub(super) fn decay(&self, elapsed: Duration) {
        let factor = (-elapsed.div_duration_f64(WINDOW)).exp();
        for count in [&self.requests, &self.retries] {
            count.update(Relaxed, Relaxed, |value| (value as f64 * factor) as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FailureHistory::{LastingOutage, RecentFailure};
    use super::*;

    const DEFAULT: RetryBudgetConfig = RetryBudgetConfig {
        ratio_permille: 200,
        min_per_second: 1,
    };

    /// The retries of 1,000 requests that would each like two.
    fn retries(budget: &RetryBudget, interval_ms: u64, history: FailureHistory) -> usize {
        let request = |_| {
            budget.decay(Duration::from_millis(interval_ms));
            budget.deposit(DEFAULT, history);
            (0..2)
                .filter(|_| budget.try_withdraw(DEFAULT, history))
                .count()
        };
        (0..1_000).map(request).sum()
    }

    #[test]
    fn a_lasting_outage_gets_a_fifth_more_at_any_rate_and_spares_the_rest() {
        for interval_ms in [1, 20, 5_000] {
            let budget = RetryBudget::default();
            assert_eq!(retries(&budget, interval_ms, LastingOutage), 200);
            assert!(budget.try_withdraw(DEFAULT, RecentFailure));
        }
    }

    #[test]
    fn other_failures_get_the_ratio_or_the_minimum_rate() {
        for (interval_ms, expected) in [
            (20, 190..=202),
            (1_000, 900..=1_010),
            (5_000, 2_000..=2_000),
        ] {
            let sent = retries(&RetryBudget::default(), interval_ms, RecentFailure);
            assert!(expected.contains(&sent), "{interval_ms} ms: {sent}");
        }
    }
}
