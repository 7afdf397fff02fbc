//! Lets a request wait briefly until another node reports a free slot of a `concurrent` limit.
//!
//! A client's next request can reach this node before the news that its last one has ended elsewhere.

use std::time::Duration;

use policy::Rejection;
use tokio::time::Instant;

const MAX_WAIT: Duration = Duration::from_millis(50);
/// Counters are plain atomics, so nothing signals a change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct RemoteSlotWait {
    deadline: Option<Instant>,
}

impl RemoteSlotWait {
    /// Returns true if the request has waited and should try again.
    pub(super) async fn wait(&mut self, rejection: &Rejection) -> bool {
        // Polling would overtake the requests in a queue.
        if !rejection.is_due_to_remote_slots() || rejection.queue.is_some() {
            return false;
        }
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + MAX_WAIT);
        if now >= deadline {
            return false;
        }
        tokio::time::sleep_until(deadline.min(now + POLL_INTERVAL)).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use policy::{Enforcement, Unit};

    use super::*;
    use crate::reply::error_reply::tests::rejection;

    #[tokio::test(start_paused = true)]
    async fn only_slots_of_other_nodes_are_awaited() {
        for (unit, enforcement, local, expected) in [
            (Unit::Concurrent, Enforcement::Eventual, 0, MAX_WAIT),
            (Unit::Concurrent, Enforcement::Eventual, 1, MAX_WAIT),
            (Unit::Concurrent, Enforcement::Eventual, 2, Duration::ZERO),
            (Unit::Concurrent, Enforcement::Strict, 0, Duration::ZERO),
            (Unit::Requests, Enforcement::Eventual, 0, Duration::ZERO),
        ] {
            let full = Rejection {
                local,
                limit: 2,
                ..rejection(enforcement, unit, 2, 0)
            };
            let started = Instant::now();
            let mut slot = RemoteSlotWait::default();
            while slot.wait(&full).await {}
            assert_eq!(started.elapsed(), expected, "{full:?}");
        }
    }
}
