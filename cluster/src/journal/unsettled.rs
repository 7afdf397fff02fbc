//! Finds the start of the oldest request whose usage record may still come.
//!
//! Requests are counted by the minute in which they began, in a ring of atomic counters. That costs a request
//! two atomic additions and no lock. A minute is exact enough, because the result decides only when a day ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use policy::Timestamp;

const MINUTE_MS: u64 = 60_000;

/// The ring covers 34 hours, which is longer than any request runs.
const MINUTES: u64 = 2_048;

/// A request is counted a moment after its start, and its start includes its wait in the socket.
const MARGIN_MS: u64 = 5_000;

/// The number of unsettled requests that began in each minute.
#[derive(Debug)]
pub(super) struct UnsettledRequests(Vec<AtomicU32>);

/// Counts one request until it is dropped. Drop it after the request's last record.
#[derive(Debug)]
pub struct UnsettledRequest {
    all: Arc<UnsettledRequests>,
    minute: u64,
}

impl Default for UnsettledRequests {
    fn default() -> Self {
        Self(Vec::from_iter((0..MINUTES).map(|_| AtomicU32::new(0))))
    }
}

impl UnsettledRequests {
    pub(super) fn begin(self: &Arc<Self>, started_at: Timestamp) -> UnsettledRequest {
        let minute = started_at.0 / MINUTE_MS;
        self.counter(minute).fetch_add(1, Ordering::SeqCst);
        UnsettledRequest {
            all: Arc::clone(self),
            minute,
        }
    }

    /// Returns a time before which every request has passed its records to the journal.
    pub(super) fn settled_until(&self, now: Timestamp) -> Timestamp {
        // The next minute may begin during the search, and must not pass for the oldest one.
        let current = now.0 / MINUTE_MS;
        let mut minutes = current.saturating_sub(MINUTES - 2)..=current;
        let oldest = minutes.find(|minute| self.counter(*minute).load(Ordering::SeqCst) > 0);
        let until = oldest.map_or(now.0, |minute| minute * MINUTE_MS);
        Timestamp(until.saturating_sub(MARGIN_MS))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|count| count.load(Ordering::SeqCst) == 0)
    }

    fn counter(&self, minute: u64) -> &AtomicU32 {
        &self.0[(minute % MINUTES) as usize]
    }
}

impl Drop for UnsettledRequest {
    fn drop(&mut self) {
        let counter = self.all.counter(self.minute);
        counter.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_request_holds_the_time_back_until_it_is_settled() {
        let at = |minute: u64| Timestamp((29_000_000 + minute) * MINUTE_MS);
        let before = |minute| Timestamp(at(minute).0 - MARGIN_MS);
        let all = Arc::<UnsettledRequests>::default();
        let [first, second] = [Timestamp(at(3).0 + 59_999), at(50)].map(|it| all.begin(it));
        assert_eq!(all.settled_until(at(600)), before(3));
        drop(first);
        assert_eq!(all.settled_until(at(600)), before(50));
        drop(second);
        let _later = all.begin(at(601));
        assert_eq!(all.settled_until(at(600)), before(600));
    }
}
