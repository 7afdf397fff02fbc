//! Sizes reports so that they do not delay leases.
//!
//! A claim waits behind whatever the site has already written to the link. So only one report is in
//! flight, and it should occupy the link for less than a second. As in delay-based congestion control,
//! the smallest reports measure the round-trip time, and any further time counts as transmission.

use std::time::Duration;

const BYTES_MIN: usize = 2 << 10;
const BYTES_MAX: usize = 192 << 10;
const TRANSMISSION_TARGET: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct ReportSize {
    bytes: usize,
    round_trip: Duration,
}

impl ReportSize {
    pub(super) const SMALLEST: Self = Self {
        bytes: BYTES_MIN,
        round_trip: Duration::MAX,
    };

    /// The next report ends with the record that reaches this size.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn on_acknowledgement(&mut self, sent_bytes: usize, elapsed: Duration) {
        if self.bytes == BYTES_MIN || elapsed < self.round_trip {
            self.round_trip = elapsed;
        }
        let transmission = (elapsed - self.round_trip).max(Duration::from_millis(1));
        let affordable = sent_bytes as f64 * TRANSMISSION_TARGET.div_duration_f64(transmission);
        // A size that is not used decays, because the link may have become slower since.
        let ceiling = (sent_bytes * 2).max(self.bytes / 2);
        self.bytes = (affordable as usize)
            .min(ceiling)
            .clamp(BYTES_MIN, BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_bandwidth_whatever_the_delay() {
        for round_trip in [0.01, 0.6, 2.0] {
            let mut size = ReportSize::SMALLEST;
            for (bytes_per_second, expected) in [
                (8e3, 5_000..=8_000),
                (1e7, BYTES_MAX..=BYTES_MAX),
                (8e3, 5_000..=8_000),
            ] {
                for _ in 0..10 {
                    let seconds = round_trip + size.bytes() as f64 / bytes_per_second;
                    size.on_acknowledgement(size.bytes(), Duration::from_secs_f64(seconds));
                }
                assert!(expected.contains(&size.bytes()), "{size:?}");
            }
        }
    }
}
