//! What was used of a limit when nodes became unreachable, and since then.

use std::time::Duration;

use policy::Timestamp;

/// Assumed duration of requests in flight, in milliseconds.
const IN_FLIGHT_MS: u64 = 60_000;

/// How long after a partition every node knows what the other sides have used.
const CONVERGED_AFTER: Duration = Duration::from_secs(10);

/// What unreachable nodes have used.
#[derive(Debug, Default)]
pub(crate) struct UnreachableUsage {
    /// `PartitionState::changes` at the last update.
    partition_changes: u64,
    sum: u64,
}

/// What all sides may have used before a partition was detected, while that is in the window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionOvershoot {
    amount: u64,
    until: Timestamp,
    /// When nodes were last unreachable.
    apart_at: Timestamp,
    /// Is added to `amount` if unreachable nodes are declared dead.
    taken: u64,
    /// `PartitionState::deaths` at the last update.
    times: u64,
}

/// Totals by epoch, at a moment since which every member has been heard.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    confirmed: Option<Box<[EpochUsage]>>,
    candidate: Box<[EpochUsage]>,
    candidate_at: Option<Duration>,
}

/// An epoch, and a part of the usage in it.
type EpochUsage = (i64, BaselineUsage);

/// Usage of a counter, reservations included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BaselineUsage {
    pub(crate) own: u64,
    /// Of all nodes, this one included.
    pub(super) all: u64,
}

impl UnreachableUsage {
    /// Returns true if the set of unreachable nodes changed.
    pub(crate) fn update(&mut self, partition_changes: u64, sum: u64) -> bool {
        self.sum = sum;
        std::mem::replace(&mut self.partition_changes, partition_changes) != partition_changes
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }
}

impl Baseline {
    /// Returns true if every member has been heard since the last candidate. `heard` is when the
    /// most silent of them was heard.
    pub(crate) fn is_due(&self, heard: Duration) -> bool {
        self.candidate_at.is_none_or(|at| at < heard)
    }

    /// Makes the current totals the next candidate, and confirms the previous one.
    pub(crate) fn note(
        &mut self,
        now: Duration,
        own: impl Iterator<Item = (i64, u64)>,
        others: impl Iterator<Item = (i64, u64)>,
    ) {
        let own = own.map(|(epoch, own)| (epoch, BaselineUsage { own, all: own }));
        let others = others.map(|(epoch, all)| (epoch, BaselineUsage { own: 0, all }));
        // Every counter has a baseline, so it gets an allocation of the exact size.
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

    /// Updates the overshoot. During a partition, `partition` has both results of
    /// `Quota::overshoot`. `of_dead` is what dead nodes may use, and `times` how often nodes were
    /// declared dead. The usage leaves the window at `until`; `None` for requests in flight, whose
    /// end is unknown.
    pub(crate) fn update(
        &mut self,
        partition: Option<(u64, u64)>,
        of_dead: Option<u64>,
        times: u64,
        until: Option<Timestamp>,
        now: Timestamp,
    ) {
        if let Some((unnoticed, taken)) = partition {
            self.amount = self.amount.max(unnoticed);
            self.taken = self.taken.max(taken);
        }
        let was_taken = std::mem::replace(&mut self.times, times) != times;
        if was_taken {
            self.amount = self.amount.saturating_add(self.taken);
        }
        if let Some(of_dead) = of_dead {
            let (of_others, _) = partition.unwrap_or_default();
            self.amount = self.amount.max(of_dead.saturating_add(of_others));
        }
        if partition.is_some() || of_dead.is_some() || was_taken {
            self.apart_at = now;
            self.until = until.unwrap_or(Timestamp(now.0.saturating_add(IN_FLIGHT_MS)));
        }
        if partition.is_none() || was_taken {
            self.taken = 0;
        }
    }

    /// Returns what partitions add to the bound. Once they are over, that is no more than `excess`, by
    /// which the total exceeds the limit.
    pub(crate) fn current(&mut self, excess: u64, now: Timestamp) -> u64 {
        if self.until <= now {
            self.amount = 0;
        }
        if now.since(self.apart_at) >= CONVERGED_AFTER {
            return self.amount.min(excess);
        }
        self.amount
    }
}
