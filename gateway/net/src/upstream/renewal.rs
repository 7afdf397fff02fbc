//! Decides when a credential or a token is fetched again.
//!
//! A credential is renewed shortly before it expires, and a failed fetch is retried with backoff and jitter.
//! Only one fetch runs at a time.
//!
//! For example, a token that lasts 60 minutes is renewed after 50, and a token that lasts 4 minutes after 3.

use std::time::{Duration, Instant};

use policy::Backoff;
use rand::RngExt;
use serde_json::Value;

/// A credential is renewed this long before it expires, or after three quarters of a shorter life.
const RENEWAL_LEAD: Duration = Duration::from_secs(600);
/// Credentials that do not expire are read again after this time.
const REREAD_INTERVAL: Duration = Duration::from_secs(3_600);
/// Shortest and longest pause after a failure.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// The minimum time from a successful fetch to the next scheduled fetch, however short the lifetime.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(5);
/// A failure that goes on is reported again after this time.
const WARN_EVERY: Duration = Duration::from_secs(300);

/// Reads a number of seconds in a token response. Microsoft Entra ID writes some of them as strings.
pub fn token_seconds(value: &Value) -> Option<f64> {
    let seconds = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    seconds.filter(|seconds| *seconds >= 0.0)
}

/// The schedule for fetching one credential, with its count of consecutive failures.
#[derive(Debug)]
pub struct Renewal {
    /// When the next fetch is due, or `None` while a fetch runs.
    due: Option<Instant>,
    began: Option<Instant>,
    failures: u32,
    warned: Option<Instant>,
}

impl Renewal {
    /// Creates a schedule whose first fetch is due at once.
    pub fn starting(now: Instant) -> Self {
        Renewal {
            due: Some(now),
            began: None,
            failures: 0,
            warned: None,
        }
    }

    /// Returns true if the caller must begin a fetch. `is_wanted` can request a fetch before it is due, but
    /// no sooner than `pause` after the last fetch began.
    pub fn take_due(
        &mut self,
        now: Instant,
        pause: Duration,
        is_wanted: impl FnOnce() -> bool,
    ) -> bool {
        let Some(due) = self.due else { return false };
        let retry_delay_elapsed = self.began.is_none_or(|began| now >= began + pause);
        if now < due && !(retry_delay_elapsed && is_wanted()) {
            return false;
        }
        (self.due, self.began) = (None, Some(now));
        true
    }

    /// Returns true if a fetch is due or running.
    pub fn is_pending(&self, now: Instant) -> bool {
        self.due.is_none_or(|due| due <= now)
    }

    /// Schedules the next fetch after a success. `lifetime` is how long the credential is valid from `now`.
    pub fn succeeded(&mut self, now: Instant, lifetime: Option<Duration>) {
        let wait = lifetime.map_or(REREAD_INTERVAL, |lifetime| {
            lifetime - RENEWAL_LEAD.min(lifetime / 4)
        });
        self.due = Some(now + wait.max(MIN_FETCH_INTERVAL));
        (self.failures, self.warned) = (0, None);
    }

    /// Schedules a retry after a failed fetch. Returns true if the failure should be logged.
    pub fn failed(&mut self, now: Instant) -> bool {
        let pause = BACKOFF.after(self.failures);
        // Jitter keeps nodes that failed together from retrying at the same moment.
        let jitter = rand::rng().random_range(0.75..=1.0);
        self.due = Some(now + pause.mul_f64(jitter));
        self.failures = self.failures.saturating_add(1);
        let is_new = self.warned.is_none_or(|warned| now >= warned + WARN_EVERY);
        if is_new {
            self.warned = Some(now);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_credential_is_renewed_well_before_it_expires() {
        for (lifetime, wait) in [
            (Some(43_200), 42_600),
            (Some(3_600), 3_000),
            (Some(900), 675),
            (Some(60), 45),
            (Some(0), 5),
            (None, 3_600),
        ] {
            let now = Instant::now();
            let mut renewal = Renewal::starting(now);
            assert!(renewal.take_due(now, seconds(1), || false));
            assert!(
                !renewal.take_due(now + seconds(9), seconds(1), || true),
                "it runs"
            );
            renewal.succeeded(now, lifetime.map(seconds));
            let due = now + seconds(wait);
            let mut is_due = |at| renewal.take_due(at, seconds(1), || false);
            assert!(!is_due(due - seconds(1)), "{lifetime:?}");
            assert!(is_due(due), "{lifetime:?}");
        }
    }

    #[test]
    fn failures_are_repeated_with_pauses_and_reported_now_and_then() {
        let start = Instant::now();
        let mut renewal = Renewal::starting(start);
        let (mut now, mut reported) = (start, Vec::new());
        for longest in [1, 2, 4, 8, 16, 32, 60, 60, 60, 60, 60, 60] {
            assert!(renewal.take_due(now, seconds(1), || false));
            if renewal.failed(now) {
                reported.push((now - start).as_secs());
            }
            assert!(!renewal.take_due(now + seconds(longest) / 2, seconds(99), || true));
            now += seconds(longest);
        }
        assert_eq!(reported, [0, 303]);
        renewal.succeeded(now, None);
        assert!(renewal.failed(now), "a new failure");
    }

    #[test]
    fn a_reason_counts_after_a_pause() {
        let now = Instant::now();
        let mut renewal = Renewal::starting(now);
        assert!(renewal.take_due(now, seconds(10), || true));
        renewal.succeeded(now, Some(seconds(3_600)));
        assert!(!renewal.take_due(now + seconds(9), seconds(10), || true));
        assert!(!renewal.take_due(now + seconds(10), seconds(10), || false));
        assert!(renewal.take_due(now + seconds(10), seconds(10), || true));
    }
}
