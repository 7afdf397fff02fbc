//! Tracks the usage of a limit at the start of a partition, and the overshoot that the partition can cause.

use std::time::Duration;

use policy::Timestamp;

/// Assumed duration of requests in flight, in milliseconds.
const IN_FLIGHT_MS: u64 = 60_000;

/// The time after a partition heals by which every node knows the usage of the other sides.
const CONVERGED_AFTER: Duration = Duration::from_secs(10);

/// The usage of one limit on the nodes that are unreachable.
#[derive(Debug, Default)]
pub(crate) struct UnreachableUsage {
    /// `PartitionState::changes` at the last update.
    partition_changes: u64,
    sum: u64,
}

/// The overshoot that partitions may have caused on one limit, for as long as it is in the window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionOvershoot {
    amount: u64,
    until: Timestamp,
    /// When nodes were last unreachable.
    partitioned_at: Timestamp,
    /// The further overshoot that is added to `amount` if the unreachable nodes are declared dead.
    taken: u64,
    /// How often nodes had been declared dead (`PartitionState::deaths`) at the last update.
    deaths: u64,
}

/// The usage by epoch that all members are known to have seen. A snapshot of the usage is first a candidate.
/// It is confirmed once every member has been heard from after it was taken.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    confirmed: Option<Box<[EpochUsage]>>,
    candidate: Box<[EpochUsage]>,
    candidate_at: Option<Duration>,
}

/// An epoch, and the usage of this node or of the other nodes in it.
type EpochUsage = (i64, BaselineUsage);

/// Usage of a counter, reservations included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BaselineUsage {
    pub(crate) own: u64,
    /// The usage of all nodes, including this one.
    pub(super) all: u64,
}

impl UnreachableUsage {
    /// Sets the usage of the unreachable nodes. Returns true if the set of those nodes has changed.
    pub(crate) fn update(&mut self, partition_changes: u64, sum: u64) -> bool {
        self.sum = sum;
        std::mem::replace(&mut self.partition_changes, partition_changes) != partition_changes
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }
}

impl Baseline {
    /// Returns true if every member has been heard since the last candidate was taken. `heard` is the oldest
    /// time of last contact among the members.
    pub(crate) fn is_due(&self, heard: Duration) -> bool {
        self.candidate_at.is_none_or(|at| at < heard)
    }

    /// Takes the current usage as the next candidate for the baseline. The previous candidate becomes the
    /// confirmed baseline.
    pub(crate) fn note(
        &mut self,
        now: Duration,
        own: impl Iterator<Item = (i64, u64)>,
        others: impl Iterator<Item = (i64, u64)>,
    ) {
        let own = own.map(|(epoch, own)| (epoch, BaselineUsage { own, all: own }));
        let others = others.map(|(epoch, all)| (epoch, BaselineUsage { own: 0, all }));
        // Allocate the exact size to save memory, because every counter has a baseline.
        let totals = Vec::from_iter(own.chain(others)).as_slice().into();
        let before = std::mem::replace(&mut self.candidate, totals);
        if self.candidate_at.replace(now).is_some() {
            self.confirmed = Some(before);
        }
    }

    /// Returns the totals of the epochs that still count. Without a confirmed baseline the other
    /// nodes may not know this node's usage, so it is left out.
    pub(crate) fn live(&self, counts: impl Fn(i64) -> bool) -> BaselineUsage {
        let totals = self.confirmed.as_ref().unwrap_or(&self.candidate);
        let mut sum = BaselineUsage::default();
        for (_, usage) in totals.iter().filter(|(epoch, _)| counts(*epoch)) {
            if usage.own == 0 || self.confirmed.is_some() {
                sum.own = sum.own.saturating_add(usage.own);
                sum.all = sum.all.saturating_add(usage.all);
            }
        }
        sum
    }
}

impl PartitionOvershoot {
    pub(crate) fn is_zero(&self) -> bool {
        self.amount == 0 && self.taken == 0
    }

    /// Updates the overshoot. During a partition, `partition` has the results of `Quota::overshoot`: the
    /// possible overshoot now, and the further one if the unreachable nodes are declared dead. `of_dead` is
    /// what dead nodes may use, and `deaths` how often nodes were declared dead. The usage leaves the window
    /// at `until`, which is `None` for requests in flight, whose end is unknown.
    pub(crate) fn update(
        &mut self,
        partition: Option<(u64, u64)>,
        of_dead: Option<u64>,
        deaths: u64,
        until: Option<Timestamp>,
        now: Timestamp,
    ) {
        if let Some((unnoticed, taken)) = partition {
            self.amount = self.amount.max(unnoticed);
            self.taken = self.taken.max(taken);
        }
        let was_taken = std::mem::replace(&mut self.deaths, deaths) != deaths;
        if was_taken {
            self.amount = self.amount.saturating_add(self.taken);
        }
        if let Some(of_dead) = of_dead {
            let (of_others, _) = partition.unwrap_or_default();
            self.amount = self.amount.max(of_dead.saturating_add(of_others));
        }
        if partition.is_some() || of_dead.is_some() || was_taken {
            self.partitioned_at = now;
            self.until = until.unwrap_or(Timestamp(now.0.saturating_add(IN_FLIGHT_MS)));
        }
        if partition.is_none() || was_taken {
            self.taken = 0;
        }
    }

    /// Returns the amount that partitions add to the maximum overshoot. Once the nodes have converged, it is
    /// capped to `excess`, the amount by which the total really exceeds the limit.
    pub(crate) fn current(&mut self, excess: u64, now: Timestamp) -> u64 {
        if self.until <= now {
            self.amount = 0;
        }
        if now.since(self.partitioned_at) >= CONVERGED_AFTER {
            return self.amount.min(excess);
        }
        self.amount
    }
}
