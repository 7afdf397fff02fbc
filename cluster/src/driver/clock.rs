//! The clock that all members agree on.
//!
//! Setting the wall clock never moves cluster time, not even before the driver has noticed the
//! change. Otherwise a jump ahead would start a new window with a fresh limit, and no window would
//! follow for as long as the jump.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use cluster_core::{Now, STEP_MS};
use policy::{Clock, Timestamp};

/// The wall clock, corrected by the offset to cluster time. Reading it takes no lock.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    wall: Arc<dyn Clock>,
    started: Instant,
    /// Milliseconds to add to the wall clock.
    offset: AtomicI64,
    /// Cluster time minus monotonic time in milliseconds, when the driver last compared them.
    /// `i64::MIN` before the first time.
    anchor: AtomicI64,
}

impl ClusterClock {
    pub(crate) fn new(wall: Arc<dyn Clock>) -> Self {
        Self {
            wall,
            started: Instant::now(),
            offset: AtomicI64::new(0),
            anchor: AtomicI64::new(i64::MIN),
        }
    }

    /// Reads both clocks. A step of the wall clock is not in the result.
    pub(crate) fn read(&self) -> Now {
        let mono = self.started.elapsed();
        let wall = self.guarded(mono);
        Now { mono, wall }
    }

    /// Gives the core a time that includes any step of the wall clock, and applies the offset that it
    /// returns. Nothing else may see such a time: a counter that is read with it begins a new window.
    pub(crate) fn drive(&self, core: impl FnOnce(Now) -> i64) {
        let now = Now {
            mono: self.started.elapsed(),
            wall: self.unguarded(),
        };
        self.follow(now, core(now));
    }

    /// Applies the offset that the core derived from `read`: adds `millis` to the wall clock.
    fn follow(&self, read: Now, millis: i64) {
        let before = self.offset.swap(millis, Ordering::AcqRel);
        let wall = signed(read.wall).saturating_add(millis.saturating_sub(before));
        let anchor = wall.saturating_sub(millis_of(read.mono));
        self.anchor.store(anchor, Ordering::Release);
    }

    fn unguarded(&self) -> Timestamp {
        let offset = self.offset.load(Ordering::Acquire);
        Timestamp(self.wall.now().0.saturating_add_signed(offset))
    }

    fn guarded(&self, mono: Duration) -> Timestamp {
        let anchor = self.anchor.load(Ordering::Acquire);
        let now = self.unguarded();
        if anchor == i64::MIN {
            return now;
        }
        let expected = anchor.saturating_add(millis_of(mono));
        if signed(now).abs_diff(expected) >= STEP_MS.unsigned_abs() {
            Timestamp(u64::try_from(expected).unwrap_or(0))
        } else {
            now
        }
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> Timestamp {
        self.guarded(self.started.elapsed())
    }
}

fn signed(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

fn millis_of(mono: Duration) -> i64 {
    i64::try_from(mono.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use policy::ManualClock;

    use super::*;

    #[test]
    fn a_wall_clock_that_is_set_moves_nothing() {
        let wall = Arc::new(ManualClock::new(Timestamp(1_000_000)));
        let clock = ClusterClock::new(Arc::clone(&wall) as Arc<dyn Clock>);
        let at = |ms| Duration::from_millis(ms);
        assert_eq!(clock.guarded(at(0)), Timestamp(1_000_000));
        let read = |ms, wall| Now {
            mono: at(ms),
            wall: Timestamp(wall),
        };
        clock.follow(read(100, 1_000_000), 0);
        wall.advance(Duration::from_millis(10));
        assert_eq!(clock.guarded(at(110)), Timestamp(1_000_010));
        // The wall clock jumps an hour ahead; the driver has not noticed yet.
        wall.advance(Duration::from_secs(3_600));
        assert_eq!(clock.guarded(at(115)), Timestamp(1_000_015));
        assert_eq!(clock.unguarded(), Timestamp(4_600_010));
        clock.follow(read(120, 4_600_010), -3_599_990);
        assert_eq!(clock.guarded(at(121)), Timestamp(1_000_020));
        // The offset changes slowly.
        clock.follow(read(130, 1_000_030), -3_599_989);
        assert_eq!(clock.guarded(at(900)), Timestamp(1_000_801));
    }

    #[test]
    fn only_the_core_sees_a_step() {
        const DAY: u64 = 86_400_000;
        let wall = Arc::new(ManualClock::new(Timestamp(0)));
        let clock = ClusterClock::new(Arc::clone(&wall) as Arc<dyn Clock>);
        clock.drive(|_| 0);
        wall.advance(Duration::from_millis(2 * DAY));
        assert!(clock.read().wall < Timestamp(DAY));
        clock.drive(|now| {
            assert_eq!(now.wall, Timestamp(2 * DAY));
            0
        });
    }
}
