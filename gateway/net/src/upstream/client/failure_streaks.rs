//! The consecutive failures of each model at one address.
//!
//! A server error, a timeout or a closed connection may be the fault of the address or of the model,
//! and one failure does not show which. So failures eject an address only for their own model. A
//! broken address soon loses every model, and a broken model leaves the others where they are.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::upstream::SendProgress;

/// Consecutive failures that eject an address, and for how long: the defaults of Envoy's outlier
/// detection.
const FAILURES_MAX: u32 = 5;
const EJECTION_TIME: Duration = Duration::from_secs(30);
/// Beyond this many failing models, the oldest streak is forgotten.
const STREAKS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct FailureStreaks {
    /// Spares requests the lock while nothing fails.
    has_streaks: AtomicBool,
    streaks: Mutex<VecDeque<Streak>>,
}

#[derive(Debug)]
struct Streak {
    /// `None` stands for all requests without a model.
    model: Option<Arc<str>>,
    failures: u32,
    last_failure: Instant,
    has_drained: bool,
}

impl FailureStreaks {
    pub(super) fn record_success(&self, request: &SendProgress) {
        if self.has_streaks.load(Relaxed) {
            let mut streaks = self.streaks.lock();
            streaks.retain(|streak| streak.model != request.model);
            self.has_streaks.store(!streaks.is_empty(), Relaxed);
        }
    }

    pub(super) fn record_failure(&self, request: &SendProgress) {
        let mut streaks = self.streaks.lock();
        if let Some(streak) = streak_of(&mut streaks, request) {
            streak.failures = streak.failures.saturating_add(1);
            streak.last_failure = Instant::now();
            return;
        }
        streaks.truncate(STREAKS_MAX - 1);
        streaks.push_front(Streak {
            model: request.model.clone(),
            failures: 1,
            last_failure: Instant::now(),
            has_drained: false,
        });
        self.has_streaks.store(true, Relaxed);
    }

    /// Returns true if requests for this model should prefer another address.
    pub(super) fn is_ejected(&self, request: &SendProgress) -> bool {
        self.has_streaks.load(Relaxed)
            && streak_of(&mut self.streaks.lock(), request).is_some_and(|streak| {
                streak.failures >= FAILURES_MAX && streak.last_failure.elapsed() < EJECTION_TIME
            })
    }

    /// Returns true once per streak. If the model still fails after a drain, stale connections were
    /// not the cause.
    pub(super) fn claim_drain(&self, request: &SendProgress) -> bool {
        streak_of(&mut self.streaks.lock(), request)
            .is_none_or(|streak| !std::mem::replace(&mut streak.has_drained, true))
    }
}

fn streak_of<'a>(
    streaks: &'a mut VecDeque<Streak>,
    request: &SendProgress,
) -> Option<&'a mut Streak> {
    streaks
        .iter_mut()
        .find(|streak| streak.model == request.model)
}
