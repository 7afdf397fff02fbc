//! The state of one counter in the core.

use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterId, Timestamp, Unit};

use crate::cell::Amounts;
use crate::core::limits::limit_state::LimitState;
use crate::core::partition::usage::Baseline;

/// One counter that this node or another one uses.
#[derive(Debug, Default)]
pub(crate) struct TrackedCounter {
    /// The local counter; `None` if this version cannot parse its ID, and only forwards its cells.
    pub(super) counter: Option<Arc<Counter>>,
    /// Usage of other nodes as the counter has it, sorted by epoch. Most counters have one epoch, for
    /// which a map would allocate room for eleven.
    remote_usage: Vec<(i64, u128)>,
    /// The part of `remote_usage` that requests in flight have reserved.
    held: u128,
    /// The sum of the open claims of all nodes.
    claimed: u128,
    /// The number of cells of this counter, from all origins.
    pub(super) cells: usize,
    /// True if the counter has changed on this node since it was last published.
    pub(super) dirty: bool,
    pub(super) published_at: Option<Duration>,
    /// This node's own total when the counter was last published.
    pub(super) published: u64,
    /// The usage that all members are known to have seen, from which partition quotas are computed.
    pub(super) baseline: Baseline,
    pub(super) limited: Option<Box<LimitState>>,
}

impl TrackedCounter {
    pub(crate) fn new(counter: Option<Arc<Counter>>) -> Self {
        Self {
            counter,
            ..Self::default()
        }
    }

    pub(crate) fn counter(&self) -> Option<&Arc<Counter>> {
        self.counter.as_ref()
    }

    /// Returns the amount of the counter's limit; `None` if this node has not checked a request against it
    /// yet.
    pub(crate) fn limit(&self) -> Option<u64> {
        match self.limit_state() {
            Some(state) => Some(state.limit()),
            None => Some(self.counter.as_ref()?.last_limit()?.0),
        }
    }

    /// Frees the evaluation state of the limit. The next evaluation creates it again.
    pub(crate) fn drop_limit_state(&mut self) {
        self.limited = None;
    }

    /// Returns the evaluation state of the limit; `None` if the limit is unknown or the state was freed as
    /// idle.
    pub(crate) fn limit_state(&self) -> Option<&LimitState> {
        self.limited.as_deref()
    }

    #[cfg(test)]
    pub(crate) fn set_limit_state(&mut self, limited: LimitState) {
        self.limited = Some(Box::new(limited));
    }

    pub(crate) fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// Updates the usage of other nodes in an epoch.
    pub(crate) fn update_remote(&mut self, epoch: i64, from: u64, to: u64, now: Timestamp) {
        let found = self.remote_usage.binary_search_by_key(&epoch, |it| it.0);
        let place = found.unwrap_or_else(|place| {
            self.remote_usage.reserve_exact(1);
            self.remote_usage.insert(place, (epoch, 0));
            place
        });
        let remote_usage = &mut self.remote_usage[place].1;
        let before = clamped(*remote_usage);
        *remote_usage = (*remote_usage + u128::from(to)).saturating_sub(u128::from(from));
        let after = clamped(*remote_usage);
        if *remote_usage == 0 {
            self.remote_usage.remove(place);
        }
        if let Some(counter) = self.counter.as_ref().filter(|_| before != after) {
            counter.change_remote(epoch, before, after, now);
        }
    }

    /// Replaces what one cell of another node adds to the counter.
    pub(crate) fn replace_remote(
        &mut self,
        epoch: i64,
        from: Amounts,
        to: Amounts,
        now: Timestamp,
    ) {
        // Raise the reserved part first and lower it last, so that admission never mistakes it for settled
        // usage.
        let most = from.held.max(to.held);
        self.update_remote_held(from.held, most);
        self.update_remote(epoch, from.total(), to.total(), now);
        self.update_remote_held(most, to.held);
    }

    /// Returns true if requests have ended on a `concurrent` limit that other nodes wait for, or still
    /// consider full.
    pub(super) fn frees_last_slot(&self, now: Timestamp) -> bool {
        let slots = self
            .counter
            .as_ref()
            .filter(|it| it.id().unit == Unit::Concurrent);
        slots.zip(self.limit()).is_some_and(|(counter, limit)| {
            let ended = self.published.saturating_sub(counter.own_total(now));
            let was_full = counter.total(now).saturating_add(ended) >= limit;
            ended > 0 && (was_full || counter.is_awaited_elsewhere())
        })
    }

    /// Updates the reservations of other nodes.
    pub(crate) fn update_remote_held(&mut self, from: u64, to: u64) {
        if from == to {
            return;
        }
        self.held = (self.held + u128::from(to)).saturating_sub(u128::from(from));
        if let Some(counter) = &self.counter {
            counter.set_remote_held(clamped(self.held));
        }
    }

    pub(super) fn change_claimed(&mut self, from: u64, to: u64) {
        self.claimed = (self.claimed + u128::from(to)).saturating_sub(u128::from(from));
        if let Some(counter) = &self.counter {
            counter.set_claimed(clamped(self.claimed));
        }
    }

    /// Makes the current usage the next baseline. `own` is this node's usage by epoch.
    pub(super) fn note_baseline(&mut self, now: Duration, own: impl Iterator<Item = (i64, u64)>) {
        let others = self.remote_usage.iter();
        let others = others.map(|(epoch, usage)| (*epoch, clamped(*usage)));
        self.baseline.note(now, own, others);
    }

    pub(crate) fn counter_id(&self) -> Option<&CounterId> {
        self.counter.as_ref().map(|counter| counter.id())
    }

    /// Returns the evaluation state of the counter's limit, and creates it if needed. Returns `None` if this
    /// node has not checked a request against the limit yet.
    pub(crate) fn limited(&mut self) -> Option<&mut LimitState> {
        let (limit, enforcement) = self.counter.as_ref()?.last_limit()?;
        let limited = self
            .limited
            .get_or_insert_with(|| Box::new(LimitState::new(limit, enforcement)));
        limited.set_limit(limit, enforcement);
        Some(limited)
    }

    /// Resets the counter to the default quota, because the core stops evaluating it until it is used again.
    pub(crate) fn reset_quota(&self) {
        if let Some(counter) = &self.counter {
            counter.unset_quota();
        }
    }

    /// Returns true if there are no cells, no claims and no changes to publish.
    pub(crate) fn is_idle(&self) -> bool {
        self.cells == 0 && self.claimed == 0 && !self.dirty
    }
}

fn clamped(sum: u128) -> u64 {
    u64::try_from(sum).unwrap_or(u64::MAX)
}
