//! All counters of a node by identity.
//!
//! The table keeps counters across reloads: the limits of a new snapshot use the
//! same `Arc<Counter>`. Nothing here takes a lock, because the counters of end
//! users are created on the request path.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::counter::change_tracker::ChangeTracker;
use crate::counter::{Bound, Cell, Counter, CounterId, LimitSource, SealWitness};
use crate::fair::FairRegistry;
use crate::limit::{Enforcement, Limit};
use crate::node_refusal::StrictPause;
use crate::scope::ScopeKind;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub struct CounterTable {
    counters: papaya::HashMap<ById, ()>,
    /// Queues the counters that have changed, for the other nodes; `None` if changes are not tracked.
    tracker: Option<Arc<ChangeTracker>>,
    limits: OnceLock<Box<dyn LimitSource>>,
    pub(crate) fair: FairRegistry,
    /// The number of nodes in the cluster; 0 without a cluster.
    nodes: AtomicU64,
    is_disk_full: AtomicBool,
    /// One bit for each [`StrictPause`] that applies.
    strict_pauses: AtomicU8,
    /// How many of the counters belong to end users, whichever node has seen them.
    user_counters: AtomicUsize,
    /// When a new end user last exceeded the bound on tracked users, in milliseconds since 1970; 0 if never.
    users_overflowed_at: AtomicU64,
}

/// A counter that is hashed and compared by its identity, so that the identity
/// is not stored twice.
#[derive(Debug)]
struct ById(Arc<Counter>);

impl Borrow<CounterId> for ById {
    fn borrow(&self) -> &CounterId {
        self.0.id()
    }
}

impl Hash for ById {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id().hash(state);
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

impl Eq for ById {}

impl CounterTable {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty table for a cluster node. It tracks changed counters, and its strict limits need
    /// leases.
    #[must_use]
    pub fn tracking() -> Self {
        let mut table = Self::new();
        table.tracker = Some(Arc::default());
        table
    }

    /// Creates an empty table for an edge site. It tracks changed counters, and only strict budgets need
    /// leases.
    #[must_use]
    pub fn for_site() -> Self {
        let mut table = Self::new();
        table.tracker = Some(Arc::new(ChangeTracker::for_site()));
        table
    }

    /// Takes at most `most` counters that have changed since they were last
    /// taken, the longest waiting first. Counters that change meanwhile are left
    /// for the next call. Empty if the table does not track changes.
    #[must_use]
    pub fn take_changed(&self, most: usize) -> Vec<Arc<Counter>> {
        let tracker = self.tracker.as_ref();
        tracker.map_or_else(Vec::new, |tracker| tracker.take(most))
    }

    /// Returns true if a counter has grown enough since the last call that peers should get its usage at
    /// once.
    #[must_use]
    pub fn take_urgent(&self) -> bool {
        let tracker = self.tracker.as_ref();
        tracker.is_some_and(|tracker| tracker.take_urgent())
    }

    /// While leases are suspended, strict limits admit requests by the known usage of all nodes, as
    /// eventual limits do.
    pub fn suspend_leases(&self, suspended: bool) {
        if let Some(tracker) = &self.tracker {
            tracker.suspend_leases(suspended);
        }
    }

    /// Sets whether a request must ask the peers before it exceeds this node's part of an eventual limit.
    pub fn require_claims(&self, is_required: bool) {
        if let Some(tracker) = &self.tracker {
            tracker.set_claiming_nodes(if is_required { self.nodes().max(2) } else { 0 });
        }
    }

    /// Sets whether an edge site asks its hub before it admits a request on a counter whose fleet-wide usage
    /// it has not heard lately.
    pub fn require_fleet_usage(&self, is_required: bool) {
        if let Some(tracker) = &self.tracker {
            tracker.set_asks_hub(is_required);
        }
    }

    /// Sets the default quota, which is the most that this node may use of a limit during a partition, as the
    /// fraction `parts / of` of the limit. It applies to counters without a `NodeAllowance`. If `parts`
    /// equals `of`, the default, there are no quotas. It has no effect on a table that does not track
    /// changes.
    pub fn set_quota(&self, parts: u64, of: u64) {
        if let Some(tracker) = &self.tracker {
            tracker.quota_part.set(parts, of);
        }
    }

    /// Sets the number of nodes that share the limits.
    pub fn set_nodes(&self, nodes: u64) {
        self.nodes.store(nodes, Ordering::Relaxed);
    }

    /// The number of nodes that share the limits, at least 1.
    #[must_use]
    pub fn nodes(&self) -> u64 {
        self.nodes.load(Ordering::Relaxed).max(1)
    }

    /// Sets whether the disk is full. While it is, strict budgets admit nothing, because a restart would
    /// forget the usage.
    pub fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.store(is_full, Ordering::Relaxed);
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    /// Starts or ends a pause, during which strict limits admit nothing. Returns true if that is a change.
    pub fn pause_strict_limits(&self, pause: StrictPause, is_paused: bool) -> bool {
        let before = if is_paused {
            self.strict_pauses.fetch_or(pause.bit(), Ordering::Relaxed)
        } else {
            self.strict_pauses
                .fetch_and(!pause.bit(), Ordering::Relaxed)
        };
        (before & pause.bit() != 0) != is_paused
    }

    /// Returns why strict limits admit nothing, if they are paused.
    #[must_use]
    pub fn strict_pause(&self) -> Option<StrictPause> {
        let bits = self.strict_pauses.load(Ordering::Relaxed);
        StrictPause::ALL
            .into_iter()
            .find(|pause| bits & pause.bit() != 0)
    }

    /// Returns the number of counters that belong to end users.
    #[must_use]
    pub fn user_counters(&self) -> usize {
        self.user_counters.load(Ordering::Relaxed)
    }

    pub(crate) fn note_user_overflow(&self, now: Timestamp) {
        self.users_overflowed_at.store(now.0, Ordering::Relaxed);
    }

    /// Returns when a new end user was last put into the shared scope `(others)` because too many were
    /// tracked.
    #[must_use]
    pub fn users_overflowed_at(&self) -> Option<Timestamp> {
        let at = self.users_overflowed_at.load(Ordering::Relaxed);
        (at > 0).then_some(Timestamp(at))
    }

    /// Sets when other nodes became unreachable, for the messages of refusals.
    pub fn set_unreachable_since(&self, since: Option<Timestamp>) {
        if let Some(tracker) = &self.tracker {
            tracker.set_unreachable_since(since);
        }
    }

    /// Sets who records broken seals. Call this before the first [`Counter::seal`]. Only the first call has an
    /// effect.
    pub fn set_seal_witness(&self, witness: Arc<dyn SealWitness>) {
        if let Some(tracker) = &self.tracker {
            let _ = tracker.seal_witness.set(witness);
        }
    }

    /// Sets where limits are looked up. Only the first call has an effect.
    pub fn set_limit_source(&self, source: Box<dyn LimitSource>) {
        let _ = self.limits.set(source);
    }

    /// Returns a counter's configured limit. If a request has set [`Counter::last_limit`], this updates it,
    /// so a changed limit applies before the next request.
    pub fn refresh_limit(&self, counter: &Counter, now: Timestamp) -> Option<(u64, Enforcement)> {
        let bound = self.configured_bound(counter, now)?;
        if counter.last_limit().is_some() {
            counter.record_bound(bound);
        }
        Some((bound.amount, bound.enforcement))
    }

    /// Sets [`Counter::last_limit`] from the configuration, even before the first request.
    pub fn load_limit(&self, counter: &Counter, now: Timestamp) {
        if let Some(bound) = self.configured_bound(counter, now) {
            counter.record_bound(bound);
        }
    }

    fn configured_bound(&self, counter: &Counter, now: Timestamp) -> Option<Bound> {
        Some(self.configured_limit(counter.id(), now)?.bound(now))
    }

    pub(crate) fn configured_limit(&self, id: &CounterId, now: Timestamp) -> Option<Limit> {
        self.limits.get()?.limit(id, now)
    }

    /// Returns the counter with this ID, and creates it at zero if it does not exist.
    #[must_use]
    pub fn counter(&self, id: &CounterId) -> Arc<Counter> {
        let counters = self.counters.pin();
        loop {
            let found = match counters.get_key_value(id) {
                Some((found, ())) => Arc::clone(&found.0),
                None => {
                    let made = Counter::with_tracker(id, self.tracker.as_ref());
                    if counters.try_insert(ById(Arc::clone(&made)), ()).is_err() {
                        continue;
                    }
                    if id.scope == ScopeKind::User {
                        self.user_counters.fetch_add(1, Ordering::Relaxed);
                    }
                    made
                }
            };
            if found.keep_alive() {
                return found;
            }
            // Another thread has just evicted the counter. Only counters at zero are evicted, so a new one
            // can replace it.
            self.remove(&found);
        }
    }

    /// Returns the counter with this ID for reading. If it does not exist, returns a temporary counter at
    /// zero.
    pub(crate) fn seen_counter(&self, id: &CounterId) -> Arc<Counter> {
        self.find(id)
            .unwrap_or_else(|| Counter::with_tracker(id, self.tracker.as_ref()))
    }

    /// The counter of this identity, if there is one.
    #[must_use]
    pub fn find(&self, id: &CounterId) -> Option<Arc<Counter>> {
        let counters = self.counters.pin();
        let found = counters
            .get_key_value(id)
            .map(|(found, ())| Arc::clone(&found.0));
        found.filter(|found| found.keep_alive())
    }

    /// Returns true if there is a counter with this identity that is not at zero.
    pub(crate) fn is_counting(&self, id: &CounterId, now: Timestamp) -> bool {
        let counters = self.counters.pin();
        counters
            .get_key_value(id)
            .is_some_and(|(counter, ())| !counter.0.is_idle(now))
    }

    /// Restores settled amounts. A cell whose window has passed is ignored. A cell
    /// of a future window, written when the clock was ahead, counts until that
    /// window ends. Returns the number of cells whose counter ID is invalid in
    /// this version.
    pub fn restore(&self, cells: &[Cell]) -> usize {
        self.each_cell(cells, |counter, cell| {
            counter.restore(cell.epoch, cell.amount);
        })
    }

    /// Raises settled amounts to at least those of `cells`. This is idempotent;
    /// otherwise it works like `restore`.
    pub fn raise(&self, cells: &[Cell]) -> usize {
        self.each_cell(cells, |counter, cell| {
            counter.raise(cell.epoch, cell.amount);
        })
    }

    /// The settled amounts that are in their window at `now`, without
    /// reservations, sorted by counter and epoch. Amounts that are settled during
    /// the call may be missing.
    #[must_use]
    pub fn cells(&self, now: Timestamp) -> Vec<Cell> {
        let mut cells = Vec::new();
        for (counter, ()) in &self.counters.pin() {
            counter.0.cells(now, &mut cells);
        }
        cells
            .sort_by(|left, right| (&left.counter, left.epoch).cmp(&(&right.counter, right.epoch)));
        cells
    }

    /// All counters, sorted by identity.
    #[must_use]
    pub fn counters(&self) -> Vec<(CounterId, Arc<Counter>)> {
        let mut counters: Vec<_> = self
            .counters
            .pin()
            .iter()
            .map(|(counter, ())| (counter.0.id().clone(), Arc::clone(&counter.0)))
            .filter(|(_, counter)| counter.keep_alive())
            .collect();
        counters.sort_by(|left, right| left.0.cmp(&right.0));
        counters
    }

    /// The identities of the counters that `wanted` selects, in no order.
    #[must_use]
    pub fn ids(&self, wanted: impl Fn(&CounterId) -> bool) -> Vec<CounterId> {
        let counters = self.counters.pin();
        let ids = counters.keys().map(|ById(counter)| counter.id());
        ids.filter(|id| wanted(id)).cloned().collect()
    }

    /// Drops counters that no limit uses and that are at zero at `now`.
    pub fn drop_idle(&self, now: Timestamp) {
        let counters = self.counters.pin();
        for (ById(counter), ()) in &counters {
            if Arc::strong_count(counter) == 1 && Counter::try_end(counter, now) {
                self.remove(counter);
            }
        }
    }

    /// Removes this instance of the counter. Does nothing if another thread has already removed or replaced
    /// it.
    fn remove(&self, counter: &Arc<Counter>) {
        let counters = self.counters.pin();
        let removed =
            counters.remove_if(counter.id(), |present, ()| Arc::ptr_eq(&present.0, counter));
        if matches!(removed, Ok(Some(_))) && counter.id().scope == ScopeKind::User {
            self.user_counters.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn each_cell(&self, cells: &[Cell], put: impl Fn(&Counter, &Cell)) -> usize {
        let mut unknown = 0;
        for cell in cells {
            match cell.counter.parse::<CounterId>() {
                Ok(id) => put(&self.counter(&id), cell),
                Err(_) => unknown += 1,
            }
        }
        unknown
    }
}

impl Drop for CounterTable {
    fn drop(&mut self) {
        if let Some(tracker) = &self.tracker {
            tracker.close();
        }
    }
}

#[cfg(test)]
mod tests;
