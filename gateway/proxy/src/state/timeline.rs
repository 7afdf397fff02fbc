//! Records where the time of a request goes.
//!
//! A request is in exactly one phase at a time, like a stopwatch with laps, so the steps always add up to its
//! duration. The header `server-timing`, the usage record, the access log and the trace all read these steps.
//!
//! A stream may change between two phases with every event. So the time of a phase is added to its
//! earlier step since the latest attempt began, which bounds the number of steps.
//!
//! Example: a request spends 2 ms in processing, waits 300 ms for the provider, and then alternates
//! between 900 ms of generation and 40 ms of guardrails over 100 events. That makes 4 steps, and they add
//! up to 1,242 ms.

use std::fmt;
use std::time::{Duration, Instant};

use cluster_store::{Phase, TimelineStep};
use gateway_net::clock;
use parking_lot::Mutex;
use policy::push_digits;

/// The most attempts that get their own steps, as in a usage record. Later attempts extend the last one.
const MAX_ATTEMPTS: usize = 16;

/// The initial capacity, which has room for the steps of a request with one attempt.
const USUAL_STEPS: usize = 8;

const MILLISECOND: u64 = 1_000_000;

/// The timeline of one request. Only its own task uses it, so the lock is never contended.
#[derive(Debug, Default)]
pub(crate) struct Timeline(Mutex<Laps>);

#[derive(Debug, Default)]
struct Laps {
    /// Each step's phase, and its duration in nanoseconds.
    steps: Vec<(Phase, u64)>,
    /// The nanoseconds spent in the phases that count as Tyr's own time.
    overhead: u64,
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

    /// Assigns the time since `began` to `phase` retroactively, and then returns to the current phase.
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
            laps.steps.push((Phase::Provider, 0));
        }
    }

    /// Returns Tyr's own time until `now`.
    pub(crate) fn overhead(&self, now: Instant) -> Duration {
        let mut laps = self.0.lock();
        laps.end_lap(now);
        Duration::from_nanos(laps.overhead)
    }

    /// Returns the header `server-timing`: Tyr's own time until `now`, followed by the phases.
    pub(crate) fn server_timing(&self, now: Instant) -> String {
        let mut laps = self.0.lock();
        laps.end_lap(now);
        let mut totals = [0; Phase::ALL.len()];
        for &(phase, time) in &laps.steps {
            totals[phase as usize] += time;
        }
        let mut text = String::with_capacity(64);
        let mut add = |separator: &str, name: &str, time: u64| {
            let (ms, micros) = (time / MILLISECOND, time % MILLISECOND / 1_000);
            // Every response has this header, and `write!` is slow with padding.
            text.extend([separator, name, ";dur="]);
            push_digits(&mut text, ms, ms.max(1).ilog10() + 1);
            text.push('.');
            push_digits(&mut text, micros, 3);
        };
        add("", "tyr", laps.overhead);
        for &(phase, _) in &laps.steps {
            let time = totals[phase as usize];
            totals[phase as usize] = 0;
            // Show `processing` and `read` only from 1 ms, because every request has some. Omit
            // `processing` if it equals `tyr`.
            let is_shown = match phase {
                Phase::Processing => time >= MILLISECOND && time != laps.overhead,
                Phase::Read => time >= MILLISECOND,
                _ => time > 0,
            };
            if is_shown {
                add(", ", phase.as_str(), time);
            }
        }
        text
    }

    /// Returns the steps up to the last call of [`Self::overhead`], without most steps under a
    /// millisecond. The longest step absorbs the rounding, so that they add up to `duration_ms`.
    pub(crate) fn steps(&self, duration_ms: u64) -> Vec<TimelineStep> {
        let laps = self.0.lock();
        let mut steps = Vec::with_capacity(laps.steps.len());
        let mut left = duration_ms;
        for &(phase, time) in &laps.steps {
            let ms = (time / MILLISECOND).min(left);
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
        let lap = u64::try_from((now - since).as_nanos()).unwrap_or_default();
        if self.current.is_overhead() {
            self.overhead += lap;
        }
        let mut steps = self.steps[self.latest_attempt..].iter_mut();
        match steps.find(|(phase, _)| *phase == self.current) {
            Some((_, time)) => *time += lap,
            None => self.steps.push((self.current, lap)),
        }
    }
}

impl Clone for Timeline {
    /// Returns an empty timeline that starts now, because each further call of a request is timed separately.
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
            let (header, sum) = (timeline.server_timing(now), now - started);
            let of_providers = timeline.0.lock().steps.iter().filter(|it| !it.0.is_overhead()).map(|it| it.1).sum();
            prop_assert_eq!(timeline.overhead(now) + Duration::from_nanos(of_providers), sum);
            prop_assert!(header.starts_with("tyr;dur=") && header.matches("queue").count() <= 1);
            let duration_ms = u64::try_from(sum.as_millis()).unwrap();
            let steps = timeline.steps(duration_ms);
            prop_assert_eq!(steps.iter().map(|step| step.ms).sum::<u64>(), duration_ms);
            prop_assert!(steps.len() <= MAX_ATTEMPTS * Phase::ALL.len());
            let of_attempts = steps.iter().filter(|step| step.phase == Phase::Provider);
            prop_assert_eq!(of_attempts.count(), attempts.min(MAX_ATTEMPTS));
        }
    }
}
