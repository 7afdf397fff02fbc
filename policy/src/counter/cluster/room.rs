//! How much of a limit is free, and when more becomes free. Fair shares plan with both.

use crate::counter::{Bound, Count, Counter};
use crate::time::Timestamp;

/// The part of a limit that this node competes for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// The limit, or this node's quota during a partition.
    pub(crate) amount: u64,
    pub(crate) free: u64,
    pub(crate) is_quota: bool,
}

impl Counter {
    pub(crate) fn room(&self, bound: Bound, now: Timestamp) -> Room {
        let is_quota = self.quota(bound).is_some();
        let (amount, taken) = if is_quota {
            (self.own_ceiling(bound, now), self.own_total(now))
        } else {
            (bound.amount.min(self.countable()), self.total(now))
        };
        Room {
            amount,
            free: amount.saturating_sub(taken),
            is_quota,
        }
    }

    /// Returns when each part of the usage of `room` leaves the window, earliest first.
    pub(crate) fn expiries(&self, room: Room, now: Timestamp) -> Vec<(Timestamp, u64)> {
        if let Count::Sliding(sliding) = &self.count {
            let others = self.cluster.get().and_then(|cluster| cluster.others());
            return sliding.expiries(others.filter(|_| !room.is_quota), now);
        }
        let end = self.id.expires_at(self.period(now));
        Vec::from_iter(end.map(|end| (end, room.amount - room.free)))
    }
}
