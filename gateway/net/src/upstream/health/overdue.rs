//! Notices a model that hangs, while its requests still wait.
//!
//! A timeout may take ten minutes, and a circuit breaker learns only of attempts that have ended. So
//! an attempt that has waited for some seconds is listed here, and a success of its model clears the
//! list. A list that grows old is reported to operators. It keeps no request away, because the model
//! may only be slow.
//!
//! For example, 3 attempts wait for one model and the oldest began 30 s ago, so the model is reported. If an
//! overdue attempt of that model has earlier succeeded after 40 s, the report needs a wait of 80 s.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A model hangs if this many attempts wait, and the oldest has waited for both [`HANGS_AFTER`] and twice the
/// model's longest successful wait.
const MIN_ATTEMPTS: usize = 3;
const HANGS_AFTER: Duration = Duration::from_secs(30);

/// Once this many models are tracked, the models without waiting attempts are forgotten.
const MAX_MODELS: usize = 1_000;

/// The attempts at one endpoint that have waited long, by model.
#[derive(Debug, Default)]
pub(crate) struct OverdueAttempts {
    /// False while no attempt is overdue, which lets successful attempts skip the lock.
    has_any: AtomicBool,
    models: Mutex<HashMap<Arc<str>, ModelWaits>>,
}

#[derive(Debug, Default)]
struct ModelWaits {
    /// The start times of the attempts that have become overdue since the model's last success.
    began: BTreeSet<Instant>,
    longest_success: Duration,
    /// True once the model is reported as hanging. Stays true until no overdue attempt is left.
    hangs: bool,
}

/// A model that responds to no request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hang {
    pub model: Arc<str>,
    pub since: Instant,
    pub attempts: usize,
}

impl OverdueAttempts {
    pub(super) fn add(&self, model: &Arc<str>, began: Instant) {
        let mut models = self.models.lock();
        if models.len() >= MAX_MODELS {
            models.retain(|_, waits| !waits.began.is_empty());
        }
        models.entry(model.clone()).or_default().began.insert(began);
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Removes an attempt that has failed or was cancelled.
    pub(super) fn remove(&self, model: &str, began: Instant) {
        self.update(model, |waits| {
            waits.began.remove(&began);
        });
    }

    /// Clears a model's overdue attempts after a success. `overdue_for` is the wait of the successful
    /// attempt, if that attempt was overdue.
    pub(super) fn note_success(&self, model: &str, overdue_for: Option<Duration>) {
        if overdue_for.is_some() || self.has_any.load(Ordering::Relaxed) {
            self.update(model, |waits| {
                waits.began.clear();
                waits.longest_success = waits.longest_success.max(overdue_for.unwrap_or_default());
            });
        }
    }

    /// Removes an attempt whose stream has begun, without a verdict on the model's other attempts.
    pub(super) fn end_wait(&self, model: &str, began: Instant, waited: Duration) {
        self.update(model, |waits| {
            waits.began.remove(&began);
            waits.longest_success = waits.longest_success.max(waited);
        });
    }

    pub(super) fn has_waiting(&self, model: &str) -> bool {
        let is_waiting = |waits: &ModelWaits| !waits.began.is_empty();
        self.has_any.load(Ordering::Relaxed)
            && self.models.lock().get(model).is_some_and(is_waiting)
    }

    /// Returns true if the model has had no success since the attempt that `began` then became overdue, and
    /// that attempt has waited twice as long as any that succeeded.
    pub(super) fn is_unusual(&self, model: &str, began: Instant, now: Instant) -> bool {
        self.models.lock().get(model).is_some_and(|waits| {
            waits.began.contains(&began) && began + 2 * waits.longest_success <= now
        })
    }

    fn update(&self, model: &str, change: impl FnOnce(&mut ModelWaits)) {
        if let Some(waits) = self.models.lock().get_mut(model) {
            change(waits);
            waits.hangs &= !waits.began.is_empty();
        }
    }

    /// Returns the models that hang. A background task calls this about once a second.
    pub(super) fn hangs(&self, now: Instant) -> Vec<Hang> {
        let mut models = self.models.lock();
        let has_any = models.values().any(|waits| !waits.began.is_empty());
        self.has_any.store(has_any, Ordering::Relaxed);
        let hangs = models.iter_mut().filter_map(|(model, waits)| {
            let (since, attempts) = (*waits.began.first()?, waits.began.len());
            let patience = HANGS_AFTER.max(2 * waits.longest_success);
            waits.hangs |= attempts >= MIN_ATTEMPTS && since + patience <= now;
            waits.hangs.then(|| Hang {
                model: model.clone(),
                since,
                attempts,
            })
        });
        hangs.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_hangs_if_several_attempts_wait_longer_than_is_usual() {
        let (overdue, model, start) = (OverdueAttempts::default(), Arc::from("m"), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let hangs_at = |seconds| !overdue.hangs(at(seconds)).is_empty();
        (0..2).for_each(|began| overdue.add(&model, at(began)));
        assert!(!hangs_at(500), "two requests may just be long ones");
        overdue.add(&model, at(2));
        assert!(!hangs_at(29) && hangs_at(30));
        overdue.remove(&model, at(0));
        assert!(hangs_at(31), "a client that gives up is no recovery");
        overdue.note_success("another model", None);
        assert!(hangs_at(31));

        overdue.note_success(&model, Some(Duration::from_secs(50)));
        assert!(!hangs_at(500));
        (100..103).for_each(|began| overdue.add(&model, at(began)));
        assert!(
            !hangs_at(199) && hangs_at(200),
            "the model is known to be slow"
        );
    }
}
