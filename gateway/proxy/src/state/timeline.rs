//! Records where the time of a request goes.
//!
//! A request is in exactly one phase at a time, like a stopwatch with laps, so the steps always add up
//! to its duration. The header `server-timing`, the usage record, the access log and the trace all
//! read these steps.
//!
//! A stream may change between two phases with every event. So the time of a phase is added to its
//! earlier step since the latest attempt began, which bounds the number of steps.

use std::fmt;
use std::time::{Duration, Instant};

use cluster_store::{Phase, TimelineStep};
use gateway_net::clock;
use parking_lot::Mutex;

/// Further attempts share the steps of the last of these. A usage record lists as many.
const MAX_ATTEMPTS: usize = 16;

/// The steps of a request that has one attempt and no waits.
const USUAL_STEPS: usize = 4;

/// The timeline of one request. Only its own task uses it, so the lock is never contended.
#[derive(Debug, Default)]
pub(crate) struct Timeline(Mutex<Laps>);

#[derive(Debug, Default)]
struct Laps {
    steps: Vec<(Phase, Duration)>,
    current: Phase,
    /// When `current` began; `None` if the timeline belongs to no request.
    since: Option<Instant>,
    attempts: usize,
    /// The index of the latest attempt's step.
    latest_attempt: usize,
}

/// Returns to the previous phase when it is dropped.
#[must_use]
pub(crate) struct PhaseGuard<'a> {
    timeline: &'a Timeline,
    previous: Phase,
}

impl Timeline {
    pub(crate) fn new(started: Instant) -> Self {
        Self(Mutex::new(Laps {
            steps: Vec::with_capacity(USUAL_STEPS),
            since: Some(started),
            ..Laps::default()
        }))
    }

    /// Changes the phase, and returns the previous one.
    pub(crate) fn enter(&self, phase: Phase) -> Phase {
        self.enter_at(phase, clock::monotonic())
    }

    pub(crate) fn enter_at(&self, phase: Phase, now: Instant) -> Phase {
        self.0.lock().enter(phase, now)
    }

    pub(crate) fn during(&self, phase: Phase) -> PhaseGuard<'_> {
        PhaseGuard {
            timeline: self,
            previous: self.enter(phase),
        }
    }

    /// Assigns the time since `began` to a phase that turns out only afterwards.
    pub(crate) fn assign(&self, phase: Phase, began: Instant) {
        let mut laps = self.0.lock();
        let previous = laps.enter(phase, began);
        laps.enter(previous, clock::monotonic());
    }

    /// Enters [`Phase::Provider`] with a step of its own.
    pub(crate) fn begin_attempt(&self, now: Instant) {
        let mut laps = self.0.lock();
        laps.enter(Phase::Provider, now);
        if laps.attempts < MAX_ATTEMPTS {
            laps.attempts += 1;
            laps.latest_attempt = laps.steps.len();
            laps.steps.push((Phase::Provider, Duration::ZERO));
        }
    }

    /// Returns the time of each phase until `now`.
    pub(crate) fn totals(&self, now: Instant) -> PhaseTotals {
        let mut laps = self.0.lock();
        laps.end_lap(now);
        let mut totals = PhaseTotals::default();
        for (phase, time) in &laps.steps {
            totals.times[*phase as usize] += *time;
            if phase.is_overhead() {
                totals.overhead += *time;
            }
        }
        totals
    }

    /// Returns the steps that [`Self::totals`] has added up. Those under a millisecond are left out,
    /// and the longest gets what rounding has lost of `duration_ms`.
    pub(crate) fn steps(&self, duration_ms: u64) -> Vec<TimelineStep> {
        let laps = self.0.lock();
        let mut steps = Vec::with_capacity(laps.steps.len());
        let mut left = duration_ms;
        for &(phase, time) in &laps.steps {
            let ms = u64::try_from(time.as_millis()).unwrap_or(left).min(left);
            left -= ms;
            if ms > 0 || phase == Phase::Provider {
                steps.push(TimelineStep { phase, ms });
            }
        }
        if let Some(longest) = steps.iter_mut().max_by_key(|step| step.ms) {
            longest.ms += left;
        }
        steps
    }
}

/// The time of each phase of a request.
#[derive(Debug, Default)]
pub(crate) struct PhaseTotals {
    times: [Duration; Phase::ALL.len()],
    /// The sum of the phases that are Tyr's.
    pub(crate) overhead: Duration,
}

impl PhaseTotals {
    pub(crate) fn of(&self, phase: Phase) -> Duration {
        self.times[phase as usize]
    }
}

/// The milliseconds of each phase that a finished request has.
#[derive(Default)]
pub(crate) struct Phases([Option<u64>; Phase::ALL.len()]);

impl Phases {
    pub(crate) fn new(steps: &[TimelineStep]) -> Self {
        let mut phases = Self::default();
        for step in steps {
            *phases.0[step.phase as usize].get_or_insert(0) += step.ms;
        }
        phases
    }

    pub(crate) fn of(&self, phase: Phase) -> Option<u64> {
        self.0[phase as usize]
    }

    pub(crate) fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let phases = Phase::ALL.into_iter();
        phases.filter_map(|phase| Some((phase.as_str(), self.of(phase)?)))
    }
}

impl fmt::Debug for Phases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.named()).finish()
    }
}

impl Laps {
    fn enter(&mut self, phase: Phase, now: Instant) -> Phase {
        self.end_lap(now);
        std::mem::replace(&mut self.current, phase)
    }

    fn end_lap(&mut self, now: Instant) {
        let Some(since) = self.since.filter(|since| *since < now) else {
            return;
        };
        self.since = Some(now);
        let mut steps = self.steps[self.latest_attempt..].iter_mut();
        match steps.find(|(phase, _)| *phase == self.current) {
            Some((_, time)) => *time += now - since,
            None => self.steps.push((self.current, now - since)),
        }
    }
}

impl Clone for Timeline {
    /// A further call of a request begins now.
    fn clone(&self) -> Self {
        Self::new(clock::monotonic())
    }
}

impl Drop for PhaseGuard<'_> {
    fn drop(&mut self) {
        self.timeline.enter(self.previous);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_steps_are_bounded_and_add_up_to_the_duration(
            laps in prop::collection::vec((0..=Phase::ALL.len(), 0..5_000_u64), 1..500),
        ) {
            let started = Instant::now();
            let (timeline, mut now, mut attempts) = (Timeline::new(started), started, 1);
            timeline.begin_attempt(now);
            for (phase, micros) in laps {
                match Phase::ALL.get(phase) {
                    Some(phase) => _ = timeline.enter_at(*phase, now),
                    None => {
                        timeline.begin_attempt(now);
                        attempts += 1;
                    }
                }
                now += Duration::from_micros(micros);
            }
            let totals = timeline.totals(now);
            let sum: Duration = Phase::ALL.into_iter().map(|phase| totals.of(phase)).sum();
            prop_assert_eq!(sum, now - started);
            let duration_ms = u64::try_from(sum.as_millis()).unwrap();
            let steps = timeline.steps(duration_ms);
            prop_assert_eq!(steps.iter().map(|step| step.ms).sum::<u64>(), duration_ms);
            prop_assert!(steps.len() <= MAX_ATTEMPTS * Phase::ALL.len());
            let of_attempts = steps.iter().filter(|step| step.phase == Phase::Provider);
            prop_assert_eq!(of_attempts.count(), attempts.min(MAX_ATTEMPTS));
        }
    }
}
