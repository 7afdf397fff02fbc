//! The time of a site, which is that of its hub.
//!
//! A machine at the edge may start with any time, and a wrong one would select the lease of another
//! period. So each response to a lease call corrects this clock, and in between it advances with the
//! monotonic one. Only a process that has not reached its hub yet has to believe the machine.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use policy::{Clock, Timestamp};

const UNSYNCHRONIZED: i64 = i64::MIN;
/// A smaller change of the offset is not worth a report.
const OFFSET_STEP_MS: u64 = 500;

/// Reading it takes no lock.
#[derive(Debug)]
pub(super) struct SiteClock {
    machine: Arc<dyn Clock>,
    started: Instant,
    /// The hub's time at `started`, in milliseconds.
    anchor: AtomicI64,
    /// How far the machine was ahead of the hub at the last contact, in milliseconds.
    offset: AtomicI64,
    /// The times at which the site may be offline, as of its start.
    plausible: RangeInclusive<Timestamp>,
}

impl SiteClock {
    pub(super) fn new(
        machine: Arc<dyn Clock>,
        offset_ms: i64,
        plausible: RangeInclusive<Timestamp>,
    ) -> Self {
        Self {
            machine,
            started: Instant::now(),
            anchor: AtomicI64::new(UNSYNCHRONIZED),
            offset: AtomicI64::new(offset_ms),
            plausible,
        }
    }

    /// The hub has read `hub_time` within the last `round_trip`. Moves the clock only as far as that
    /// proves it wrong, and returns by how many milliseconds.
    pub(super) fn synchronize(&self, hub_time: Timestamp, round_trip: Duration) -> i64 {
        let before = self.now();
        let after = before.clamp(hub_time, hub_time.plus(round_trip));
        self.anchor
            .store(difference(after, self.uptime()), Ordering::Relaxed);
        difference(after, before)
    }

    /// Compares the machine with the hub.
    pub(super) fn measure_offset(&self) {
        let before = self.now();
        let machine = self.machine.now();
        // A pause of this thread must not look like an offset.
        let offset = difference(machine, machine.clamp(before, self.now().max(before)));
        if offset.abs_diff(self.offset_ms()) >= OFFSET_STEP_MS {
            self.offset.store(offset, Ordering::Relaxed);
        }
    }

    pub(super) fn offset_ms(&self) -> i64 {
        self.offset.load(Ordering::Relaxed)
    }

    /// The earliest time that the machine's clock allows. Unlike `now`, it includes a suspension.
    pub(super) fn earliest_machine_time(&self) -> Timestamp {
        Timestamp(
            self.machine
                .now()
                .0
                .saturating_sub_signed(self.offset_ms().max(0)),
        )
    }

    fn uptime(&self) -> Timestamp {
        Timestamp(0).plus(self.started.elapsed())
    }
}

impl Clock for SiteClock {
    fn now(&self) -> Timestamp {
        let anchor = self.anchor.load(Ordering::Relaxed);
        if anchor != UNSYNCHRONIZED {
            return Timestamp(self.uptime().0.saturating_add_signed(anchor));
        }
        let machine = self.machine.now();
        let corrected = Timestamp(machine.0.saturating_sub_signed(self.offset_ms()));
        let was_set_right =
            !self.plausible.contains(&corrected) && self.plausible.contains(&machine);
        if was_set_right { machine } else { corrected }
    }
}

fn difference(left: Timestamp, right: Timestamp) -> i64 {
    left.0.cast_signed().saturating_sub(right.0.cast_signed())
}

#[cfg(test)]
mod tests {
    use policy::ManualClock;

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// The last contact was at hour 100, and the site may be offline for a day.
    fn start(machine_hour: u64, offset_hours: i64) -> (Arc<ManualClock>, SiteClock) {
        let machine = Arc::new(ManualClock::new(Timestamp(machine_hour * HOUR)));
        let clock = SiteClock::new(
            machine.clone(),
            offset_hours * HOUR.cast_signed(),
            Timestamp(100 * HOUR)..=Timestamp(124 * HOUR),
        );
        (machine, clock)
    }

    #[test]
    fn a_start_offline_applies_the_last_offset_unless_the_machine_was_set_right() {
        for (machine, offset, expected) in [
            (110, 0, 110),
            (113, 3, 110),
            (20, -90, 110),
            (110, 72, 110),
            (110, -90, 110),
            (200, 3, 197),
        ] {
            assert_eq!(
                start(machine, offset).1.now().0 / HOUR,
                expected,
                "{machine}, {offset}"
            );
        }
    }

    #[test]
    fn after_a_contact_only_the_hub_moves_the_time() {
        let (machine, clock) = start(172, 0);
        assert_eq!(
            clock.synchronize(Timestamp(100 * HOUR), Duration::ZERO),
            -72 * HOUR.cast_signed()
        );
        for hour in [0, 500] {
            machine.set(Timestamp(hour * HOUR));
            assert_eq!(clock.now().0 / HOUR, 100);
        }
        clock.measure_offset();
        assert!(clock.offset_ms() > 399 * HOUR.cast_signed());
        let slow_response = Duration::from_millis(2 * HOUR);
        assert_eq!(clock.synchronize(Timestamp(99 * HOUR), slow_response), 0);
    }
}
