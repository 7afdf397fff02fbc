//! Cluster time: this node's wall clock plus an offset, so that all nodes agree.
//!
//! The target is the lower median of all live clocks, so a single wrong clock follows the others.
//! Once this node counts usage, the offset changes slowly, and a step of the wall clock is removed
//! at once: cluster time never goes back. It jumps ahead only if it is far behind. Without another
//! clock to compare with, a step of the wall clock is accepted, and cluster time follows it in the
//! same way.

use std::time::Duration;

use policy::Timestamp;

use super::Now;
use super::peer_links::peer::signed;
use crate::time::CLOCK_TOLERANCE_MS;

/// Smallest difference between wall clock and monotonic clock that is a step and not drift.
pub const STEP_MS: i64 = 250;

/// The offset changes by at most a tenth of the time that passes.
const CREEP_PARTS: i64 = 10;

/// A node that is this far behind the others, for example after its machine slept, jumps ahead: the
/// windows that it counted in have ended everywhere else.
pub(crate) const LEAP_MS: i64 = 10_000;

/// The offset of this node's wall clock.
#[derive(Debug)]
pub(crate) struct ClockSync {
    offset_us: i64,
    target_ms: i64,
    /// Steps that were removed since clocks were last compared.
    unproven_ms: i64,
    /// How far the wall clock is ahead of the store's, while the target comes from that.
    ahead_of_store_ms: i64,
    /// The offset to start with if the target is far below it.
    least_start_ms: i64,
    last: Option<Now>,
    /// True until this node counts usage: before, nothing depends on its time.
    may_step: bool,
    /// The newest time by which the core has read counters.
    #[cfg(test)]
    pub(crate) newest: Timestamp,
}

impl ClockSync {
    pub(crate) fn new() -> Self {
        Self {
            offset_us: 0,
            target_ms: 0,
            unproven_ms: 0,
            ahead_of_store_ms: 0,
            least_start_ms: i64::MIN,
            last: None,
            may_step: true,
            #[cfg(test)]
            newest: Timestamp::default(),
        }
    }

    pub(crate) fn offset_ms(&self) -> i64 {
        self.offset_us / 1_000
    }

    /// Returns the offset that the other clocks call for.
    pub(crate) fn target_ms(&self) -> i64 {
        self.target_ms
    }

    /// Returns how far this node's cluster time is from its target.
    pub(crate) fn error(&self) -> Duration {
        Duration::from_millis(self.target_ms.abs_diff(self.offset_ms()))
    }

    /// Returns this node's own wall clock.
    pub(crate) fn raw(&self, now: Now) -> Timestamp {
        let raw = signed(now.wall).saturating_sub(self.offset_ms());
        Timestamp(u64::try_from(raw).unwrap_or(0))
    }

    /// Makes the offset change slowly from now on, because this node starts to count usage.
    pub(crate) fn disable_stepping(&mut self) {
        self.may_step = false;
    }

    /// Removes a step of the wall clock from `now`. Returns the corrected time, and the step in
    /// milliseconds.
    pub(crate) fn remove_clock_step(&mut self, now: Now) -> (Now, i64) {
        let step = match self.last {
            None => 0,
            Some(last) => {
                let passed = now.mono.saturating_sub(last.mono).as_millis();
                let expected =
                    signed(last.wall).saturating_add(i64::try_from(passed).unwrap_or(i64::MAX));
                signed(now.wall).saturating_sub(expected)
            }
        };
        let step = if step.abs() >= STEP_MS { step } else { 0 };
        self.offset_us = self.offset_us.saturating_sub(step.saturating_mul(1_000));
        self.target_ms = self.target_ms.saturating_sub(step);
        self.least_start_ms = self.least_start_ms.saturating_sub(step);
        self.unproven_ms = self.unproven_ms.saturating_add(step);
        let wall = signed(now.wall).saturating_sub(step);
        let corrected = Now {
            mono: now.mono,
            wall: Timestamp(u64::try_from(wall).unwrap_or(0)),
        };
        self.last = Some(corrected);
        #[cfg(test)]
        {
            self.newest = self.newest.max(corrected.wall);
        }
        (corrected, step)
    }

    /// Sets the target to the lower median of `offsets`, which are those of live peers, and 0, this
    /// node's own.
    pub(crate) fn set_target(&mut self, mut offsets: Vec<i64>) {
        offsets.push(0);
        offsets.sort_unstable();
        self.target_ms = offsets[(offsets.len() - 1) / 2];
        (self.unproven_ms, self.ahead_of_store_ms) = (0, 0);
    }

    /// Sets the target to the store's clock, which the wall clock is `ahead_ms` ahead of.
    pub(crate) fn follow_store(&mut self, ahead_ms: i64) {
        (self.target_ms, self.ahead_of_store_ms) = (-ahead_ms, ahead_ms);
    }

    pub(crate) fn set_least_start(&mut self, offset_ms: i64) {
        self.least_start_ms = offset_ms;
    }

    /// Accepts the steps that were removed, because there is no other clock to compare with.
    pub(crate) fn accept_steps(&mut self) {
        let steps = std::mem::take(&mut self.unproven_ms);
        // A step towards the store's clock leaves cluster time where it is.
        let correction = steps.clamp(-self.ahead_of_store_ms, 0);
        self.ahead_of_store_ms += correction;
        self.target_ms = self.target_ms.saturating_add(steps - correction);
    }

    /// Moves the offset towards its target, for the time that passed. Returns the change in
    /// milliseconds.
    pub(crate) fn slew(&mut self, passed: Duration) -> i64 {
        let before = self.offset_ms();
        let is_past =
            self.target_ms.saturating_add_unsigned(CLOCK_TOLERANCE_MS) < self.least_start_ms;
        let target_ms = if self.may_step && is_past {
            self.least_start_ms
        } else {
            self.target_ms
        };
        let left = target_ms
            .saturating_mul(1_000)
            .saturating_sub(self.offset_us);
        let most = i64::try_from(passed.as_micros()).unwrap_or(i64::MAX) / CREEP_PARTS;
        self.offset_us += if self.may_step || left >= LEAP_MS * 1_000 {
            left
        } else {
            left.clamp(-most, most)
        };
        let moved = self.offset_ms() - before;
        if let Some(last) = &mut self.last {
            // The next time that arrives includes the new offset.
            let wall = signed(last.wall).saturating_add(moved);
            last.wall = Timestamp(u64::try_from(wall).unwrap_or(0));
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(mono_ms: u64, wall: i64) -> Now {
        Now {
            mono: Duration::from_millis(mono_ms),
            wall: Timestamp(u64::try_from(wall).unwrap()),
        }
    }

    #[test]
    fn one_wrong_clock_follows_the_others() {
        let mut wrong = ClockSync::new();
        wrong.set_target(vec![-5_000, -5_001]);
        assert_eq!(wrong.slew(Duration::from_millis(10)), -5_000);
        assert_eq!(wrong.offset_ms(), -5_000);
        let mut right = ClockSync::new();
        right.set_target(vec![5_000, 1]);
        right.slew(Duration::from_millis(10));
        assert_eq!(right.offset_ms(), 1);
    }

    #[test]
    fn a_serving_node_only_creeps() {
        let mut clock = ClockSync::new();
        clock.disable_stepping();
        clock.set_target(vec![100, 100]);
        clock.slew(Duration::from_millis(100));
        assert_eq!(clock.offset_ms(), 10);
        assert_eq!(clock.error(), Duration::from_millis(90));
        for _ in 0..20 {
            clock.slew(Duration::from_millis(100));
        }
        assert_eq!(clock.offset_ms(), 100);
    }

    #[test]
    fn a_node_that_slept_leaps_ahead_and_never_back() {
        let ms = Duration::from_millis(10);
        for (target, offset) in [(3_600_000, 3_600_000), (9_000, 1), (-3_600_000, -1)] {
            let mut clock = ClockSync::new();
            clock.disable_stepping();
            clock.set_target(vec![target, target]);
            clock.slew(ms);
            assert_eq!(clock.offset_ms(), offset, "{target}");
        }
    }

    #[test]
    fn a_step_of_the_wall_clock_is_taken_out() {
        let mut clock = ClockSync::new();
        clock.disable_stepping();
        assert_eq!(clock.remove_clock_step(at(0, 1_000_000)).1, 0);
        let (now, step) = clock.remove_clock_step(at(10, 1_005_010));
        assert_eq!((now.wall, step), (Timestamp(1_000_010), 5_000));
        assert_eq!(clock.offset_ms(), -5_000);
        // The driver adds the offset now.
        assert_eq!(clock.remove_clock_step(at(20, 1_000_020)).1, 0);
        assert_eq!(clock.raw(at(20, 1_000_020)), Timestamp(1_005_020));
    }

    #[test]
    fn a_step_that_nobody_contradicts_is_believed() {
        let hours_6 = 6 * 3_600_000;
        for (step, offset) in [(hours_6, -5_000), (-hours_6, hours_6 - 5_000 - 1)] {
            let mut clock = ClockSync::new();
            clock.set_target(vec![-5_000, -5_000]);
            clock.slew(Duration::from_millis(10));
            clock.disable_stepping();
            clock.remove_clock_step(at(0, 2_000_000_000_000));
            assert_eq!(
                clock.remove_clock_step(at(10, 2_000_000_000_010 + step)).1,
                step
            );
            clock.slew(Duration::from_millis(10));
            assert_eq!(clock.offset_ms(), -5_000 - step, "somebody may know better");
            clock.accept_steps();
            clock.slew(Duration::from_millis(10));
            // Far ahead at once, and back only slowly.
            assert_eq!(clock.offset_ms(), offset);
            clock.accept_steps();
            clock.slew(Duration::from_millis(10));
            assert!(clock.offset_ms().abs_diff(offset) <= 1, "once");
        }
    }
}
