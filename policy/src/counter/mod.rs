//! The lock-free counters behind the limits, their identities, and the table
//! that keeps them across reloads.
//!
//! Under any interleaving of threads, `reserve` never lets the sum of settled
//! and reserved amounts exceed the ceiling. `settle` always counts the real
//! usage, even beyond the ceiling.
//!
//! For example, a limit of 100 has 90 settled, and two threads each reserve 8. Exactly one succeeds. If its
//! request then uses 15, the counter shows 105 and refuses further requests.

mod change_tracker;
mod cluster;
mod eviction;
mod gauge;
mod id;
mod limit_source;
mod period;
mod remote;
mod sliding;
mod standing_claims;
mod table;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use once_cell::race::OnceBox;

pub use cluster::{GrowthMark, Lease, LimitMode, NodeAllowance, OwnCell, SealWitness};
pub use id::{CounterId, CounterIdError};
pub use limit_source::LimitSource;
pub(crate) use standing_claims::FleetService;
pub use standing_claims::{
    MAX_STANDING_CLAIMS, NodeClaims, RecentService, Seniority, StandingClaim,
};
pub use table::CounterTable;

use crate::fair::FairGate;
use crate::limit::Enforcement;
use crate::limit::discount::Discounts;
use crate::scope::Unit;
use crate::time::Timestamp;
use crate::window::WindowKind;
use change_tracker::{ChangeTracker, TrackerHandle};
use cluster::ClusterState;
use eviction::EvictionGuard;
use gauge::Gauge;
use period::{PeriodCount, Periodic};
use sliding::{Booked, Sliding};
use standing_claims::StandingClaims;

/// The retry delay for limits of requests in flight, where the end of a request
/// cannot be predicted.
const CONCURRENT_RETRY: Duration = Duration::from_secs(1);

/// How far another thread's clock reading may be ahead before `rewind` treats the window as wrong.
const REWIND_TOLERANCE: Duration = Duration::from_secs(5);

/// Counts the settled and reserved usage of a limit. All limits with the same `CounterId` share one counter.
#[derive(Debug)]
pub struct Counter {
    id: CounterId,
    /// The text form of `id`, cached because every charge carries it.
    text: Arc<str>,
    /// Reports changes to the table's tracker; `None` if changes are not tracked.
    tracker_handle: Option<TrackerHandle>,
    /// Usage and allowances from the cluster. Most counters never need it.
    cluster: OnceBox<ClusterState>,
    /// What each team or key has used of its share, if the limit is divided into fair shares.
    pub(crate) fair_gate: OnceBox<FairGate>,
    /// The room that waiting requests need.
    standing_claims: OnceBox<StandingClaims>,
    /// The sum of the discounts: the parts of their worst cases that running requests have not reserved.
    pub(crate) discounts: Discounts,
    /// The last limit that admission compared with.
    last_bound: LastBound,
    /// Keeps the table from dropping a counter that is in use.
    eviction: EvictionGuard,
    count: Count,
}

/// The amount and enforcement of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) amount: u64,
    pub(crate) enforcement: Enforcement,
}

/// A `Bound` in one word: the amount, capped to 2^63 - 2, and a bit for strict
/// enforcement. All ones = none yet.
#[derive(Debug)]
struct LastBound(AtomicU64);

#[derive(Debug)]
enum Count {
    Sliding(Box<Sliding>),
    Period(Periodic),
    Gauge(Gauge),
}

/// An amount reserved on a counter. It must be ended with `settle` or `release`.
#[must_use]
#[derive(Debug)]
pub(crate) enum CounterReservation {
    Sliding(Booked),
    Period(Arc<PeriodCount>, u64),
    Gauge(u64),
}

/// The usage of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Level {
    /// Settled amount of all nodes.
    pub(crate) used: u64,
    /// Reserved amount of all nodes.
    pub(crate) reserved: u64,
    /// This node's part of `used + reserved`.
    pub(crate) own: u64,
    /// When `used` and `reserved` return to 0, if no other request arrives.
    pub(crate) resets_at: Timestamp,
}

/// A stored amount of one counter in one period or sub-window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    /// The counter's `CounterId`, in its text form.
    pub counter: String,
    /// Index of the period, or of the sub-window (a thirtieth of the length).
    pub epoch: i64,
    /// Settled requests, tokens or nano-dollars.
    pub amount: u64,
    /// When the amount leaves the window.
    pub expires_at: Timestamp,
}

/// A settled amount to add to the cell of the same counter and epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    /// The counter's `CounterId`, in its text form.
    pub counter: Arc<str>,
    /// Index of the period or sub-window in which the amount counts.
    pub epoch: i64,
    /// Requests, tokens or nano-dollars, not zero.
    pub amount: u64,
    /// When the amount leaves the window.
    pub expires_at: Timestamp,
}

impl CounterReservation {
    /// Returns the reserved amount, including any part that has left the window.
    pub(crate) fn amount(&self) -> u64 {
        match self {
            Self::Sliding(booked) => booked.amount,
            Self::Period(_, amount) | Self::Gauge(amount) => *amount,
        }
    }

    /// Returns the period or sub-window that the reservation counts in; `None` for requests in flight.
    pub(crate) fn epoch(&self) -> Option<i64> {
        match self {
            Self::Sliding(booked) => Some(booked.index),
            Self::Period(count, _) => Some(count.epoch()),
            Self::Gauge(_) => None,
        }
    }
}

#[cfg(test)]
impl From<u64> for Bound {
    fn from(amount: u64) -> Self {
        Self {
            amount,
            enforcement: Enforcement::Eventual,
        }
    }
}

impl LastBound {
    const NONE: u64 = u64::MAX;

    fn set(&self, bound: Bound) {
        let strict = u64::from(bound.enforcement == Enforcement::Strict);
        let word = bound.amount.min(u64::MAX / 2 - 1) << 1 | strict;
        // Skip the write if the bound is unchanged, because a write is expensive while many threads read.
        if self.0.load(Ordering::Relaxed) != word {
            self.0.store(word, Ordering::Relaxed);
        }
    }

    fn bound(&self) -> Option<Bound> {
        let word = self.0.load(Ordering::Relaxed);
        (word != Self::NONE).then_some(Bound {
            amount: word >> 1,
            enforcement: if word & 1 == 1 {
                Enforcement::Strict
            } else {
                Enforcement::Eventual
            },
        })
    }
}

impl Counter {
    #[cfg(test)]
    pub(crate) fn new(id: &CounterId) -> Self {
        Self::with(id, None)
    }

    /// A counter at zero that reports its changes to `tracker`, if any.
    fn with_tracker(id: &CounterId, tracker: Option<&Arc<ChangeTracker>>) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let tracker_handle = |tracker| TrackerHandle::new(Arc::clone(tracker), Weak::clone(me));
            Self::with(id, tracker.map(tracker_handle))
        })
    }

    fn with(id: &CounterId, tracker_handle: Option<TrackerHandle>) -> Self {
        let count = match (id.length(), id.window) {
            (None, _) => Count::Gauge(Gauge::default()),
            (Some(period), WindowKind::Sliding) => {
                Count::Sliding(Box::new(Sliding::new(period.longest(), false)))
            }
            (Some(period), WindowKind::Smooth) => {
                Count::Sliding(Box::new(Sliding::new(period.longest(), true)))
            }
            (Some(period), WindowKind::Fixed | WindowKind::Calendar) => {
                Count::Period(Periodic::new(period))
            }
        };
        Self {
            id: id.clone(),
            text: id.to_string().into(),
            tracker_handle,
            cluster: OnceBox::new(),
            fair_gate: OnceBox::new(),
            standing_claims: OnceBox::new(),
            discounts: Discounts::default(),
            last_bound: LastBound(AtomicU64::new(LastBound::NONE)),
            eviction: EvictionGuard::default(),
            count,
        }
    }

    #[must_use]
    pub fn id(&self) -> &CounterId {
        &self.id
    }

    /// Returns the counter's ID as text, in the form that `Cell::counter` and `Charge::counter` have.
    #[must_use]
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// Reserves `amount` unless the counter would exceed `limit`. An amount of 0
    /// always succeeds.
    pub(crate) fn reserve(
        &self,
        amount: u64,
        limit: impl Into<Bound>,
        now: Timestamp,
    ) -> Option<CounterReservation> {
        let bound = limit.into();
        self.record_bound(bound);
        let mut own = self.reservable(bound, now);
        let reservation = loop {
            let taken = match &self.count {
                Count::Sliding(sliding) => sliding
                    .reserve(amount, own, now)
                    .map(CounterReservation::Sliding),
                Count::Period(periodic) => periodic
                    .reserve(amount, own, now)
                    .map(|count| CounterReservation::Period(count, amount)),
                Count::Gauge(gauge) => gauge
                    .reserve(amount, own)
                    .then_some(CounterReservation::Gauge(amount)),
            };
            match taken {
                Some(reservation) => break reservation,
                None => own = self.swept_ceiling(bound, own, now)?,
            }
        };
        if amount > 0 {
            self.changed(0, amount);
            if self.exceeds_lease(bound, now) {
                self.release(reservation, now);
                return None;
            }
        }
        Some(reservation)
    }

    /// Reserves `amount`, even beyond every limit.
    pub(crate) fn force_reserve(&self, amount: u64, now: Timestamp) -> CounterReservation {
        let reservation = match &self.count {
            Count::Sliding(sliding) => {
                CounterReservation::Sliding(sliding.force_reserve(amount, now))
            }
            Count::Period(periodic) => {
                let (count, amount) = periodic.force_reserve(amount, now);
                CounterReservation::Period(count, amount)
            }
            Count::Gauge(gauge) => {
                gauge.add(amount);
                CounterReservation::Gauge(amount)
            }
        };
        if amount > 0 {
            self.changed(0, reservation.amount());
        }
        reservation
    }

    /// Returns true if `reserve` would succeed, assuming that any needed lease is granted.
    pub(crate) fn fits(&self, amount: u64, limit: impl Into<Bound>, now: Timestamp) -> bool {
        let own = self.own_ceiling(limit.into(), now);
        amount == 0
            || match &self.count {
                Count::Sliding(sliding) => sliding.fits_at(amount, own, None, now) <= now,
                Count::Period(periodic) => periodic.fits_at(amount, own, now) <= now,
                Count::Gauge(gauge) => gauge.count().saturating_add(amount) <= own,
            }
    }

    /// The part of a reservation that is still in the window.
    pub(crate) fn current_amount(&self, reservation: &CounterReservation, now: Timestamp) -> u64 {
        match (&self.count, reservation) {
            (Count::Sliding(sliding), CounterReservation::Sliding(booked)) => {
                sliding.current_amount(*booked, now)
            }
            (_, reservation) => reservation.amount(),
        }
    }

    /// Raises a reservation to at least `to`, even beyond every limit. In a
    /// sliding window, it moves to the current sub-window, even if it had already
    /// left the window.
    pub(crate) fn top_up(&self, reservation: &mut CounterReservation, to: u64, now: Timestamp) {
        if to > self.current_amount(reservation, now) {
            self.resize(reservation, to, u64::MAX, now);
        }
    }

    /// Like `top_up`, but returns false and keeps the reserved amount if the
    /// counter would exceed `limit`.
    pub(crate) fn top_up_within(
        &self,
        reservation: &mut CounterReservation,
        to: u64,
        limit: impl Into<Bound>,
        now: Timestamp,
    ) -> bool {
        let bound = limit.into();
        let before = self.current_amount(reservation, now);
        if to <= before {
            return true;
        }
        self.record_bound(bound);
        if self.is_leased(bound) && self.has_ended(reservation, now)
            || !self.resize(reservation, to, self.reservable(bound, now), now)
        {
            return false;
        }
        let is_covered = !self.exceeds_lease(bound, now);
        if !is_covered {
            self.set(reservation, before, now);
        }
        is_covered
    }

    /// Returns true if the reservation belongs to a period that has ended. No lease covers such a period.
    pub(crate) fn has_ended(&self, reservation: &CounterReservation, now: Timestamp) -> bool {
        matches!(reservation, CounterReservation::Period(count, _) if count.epoch() < self.period(now))
    }

    /// Sets a reservation to `to`, even beyond every limit.
    pub(crate) fn set(&self, reservation: &mut CounterReservation, to: u64, now: Timestamp) {
        self.resize(reservation, to, u64::MAX, now);
    }

    fn resize(
        &self,
        reservation: &mut CounterReservation,
        to: u64,
        ceiling: u64,
        now: Timestamp,
    ) -> bool {
        let before = self.shared_amount(reservation, now);
        let fits = match (&self.count, &mut *reservation) {
            (Count::Sliding(sliding), CounterReservation::Sliding(booked)) => {
                sliding.resize(booked, to, ceiling, now)
            }
            (_, CounterReservation::Period(count, amount)) => count.resize(amount, to, ceiling),
            (Count::Gauge(_), CounterReservation::Gauge(_)) => true,
            _ => unreachable!("the reservation belongs to another counter"),
        };
        // Even a refused change may have moved the reservation.
        self.changed(before, self.shared_amount(reservation, now));
        fits
    }

    pub(crate) fn release(&self, reservation: CounterReservation, now: Timestamp) {
        let held = self.shared_amount(&reservation, now);
        match (&self.count, reservation) {
            (Count::Sliding(sliding), CounterReservation::Sliding(booked)) => {
                sliding.release(booked, now)
            }
            (_, CounterReservation::Period(count, amount)) => count.settle(amount, 0),
            (Count::Gauge(gauge), CounterReservation::Gauge(amount)) => gauge.release(amount),
            _ => unreachable!("the reservation belongs to another counter"),
        }
        self.changed(held, 0);
    }

    /// Replaces a reservation by the real usage, and returns the charge to store.
    pub(crate) fn settle(
        &self,
        reservation: CounterReservation,
        used: u64,
        now: Timestamp,
    ) -> Option<Charge> {
        if used == 0 {
            self.release(reservation, now);
            return None;
        }
        let held = self.shared_amount(&reservation, now);
        let booked = match (&self.count, reservation) {
            (Count::Sliding(sliding), CounterReservation::Sliding(booked)) => {
                let booked = if self.is_booked_at_admission() {
                    sliding.keep(booked, now)
                } else {
                    Some(sliding.settle(booked, used, now))
                };
                booked.map(|booked| (booked.index, booked.amount, sliding.leaves_at(booked.index)))
            }
            (Count::Period(periodic), CounterReservation::Period(count, held)) => {
                count.settle(held, used);
                Some((count.epoch(), used, periodic.end(&count)))
            }
            (Count::Gauge(gauge), CounterReservation::Gauge(amount)) => {
                gauge.release(amount);
                None
            }
            _ => unreachable!("the reservation belongs to another counter"),
        };
        self.changed(held, booked.map_or(0, |(_, amount, _)| amount));
        booked.map(|(epoch, amount, expires_at)| Charge {
            counter: Arc::clone(&self.text),
            epoch,
            amount,
            expires_at,
        })
    }

    /// Returns true if usage counts from the admission, as requests do. Tokens and money count from the
    /// settlement.
    fn is_booked_at_admission(&self) -> bool {
        self.id.unit == Unit::Requests
    }

    /// Returns the settled and reserved amounts of all nodes.
    pub(crate) fn level(&self, now: Timestamp) -> Level {
        let (used, reserved, resets_at) = match &self.count {
            Count::Sliding(sliding) => sliding.level(now),
            Count::Period(periodic) => periodic.level(now),
            Count::Gauge(gauge) => (gauge.count(), 0, now),
        };
        let own = used.saturating_add(reserved);
        let level = Level {
            used,
            reserved,
            own,
            resets_at,
        };
        match self.cluster.get() {
            Some(_) => self.with_remote(level, now),
            None => level,
        }
    }

    /// The time until `amount` fits `limit`, if no other request arrives.
    pub(crate) fn retry_after(
        &self,
        amount: u64,
        limit: impl Into<Bound>,
        now: Timestamp,
    ) -> Duration {
        let bound = limit.into();
        let fits_at = match &self.count {
            Count::Sliding(sliding) => {
                let others = self.cluster.get().and_then(|cluster| cluster.others());
                sliding.fits_at(amount, self.shared_ceiling(bound), others, now)
            }
            Count::Period(periodic) => periodic.fits_at(amount, self.own_ceiling(bound, now), now),
            Count::Gauge(_) => return CONCURRENT_RETRY,
        };
        fits_at.since(now)
    }

    /// Moves the counter back to the window of `now` if a wrong clock has moved it ahead, and returns true if
    /// so. The counter loses its lease and the earlier usage of that window.
    pub fn rewind(&self, now: Timestamp) -> bool {
        let latest = now.plus(REWIND_TOLERANCE);
        match &self.count {
            Count::Sliding(sliding) => {
                if let Some(others) = self.cluster.get().and_then(|cluster| cluster.others()) {
                    others.rewind(now, latest);
                }
                sliding.rewind(now, latest)
            }
            Count::Period(periodic) if periodic.present(now) > self.id.epoch(latest) => {
                // The lease of the earlier period would let requests spend it a second time.
                self.set_lease(None);
                periodic.rewind(now);
                true
            }
            Count::Period(_) | Count::Gauge(_) => false,
        }
    }

    /// Adds a stored amount to an epoch, as after a restart.
    pub(crate) fn restore(&self, epoch: i64, amount: u64) {
        match &self.count {
            Count::Sliding(sliding) => sliding.restore(epoch, amount),
            Count::Period(periodic) => periodic.restore(epoch, amount),
            Count::Gauge(_) => {}
        }
        self.changed(0, 0);
    }

    /// Makes the settled amount of an epoch at least `amount`.
    pub fn raise(&self, epoch: i64, amount: u64) {
        match &self.count {
            Count::Sliding(sliding) => sliding.raise_settled(epoch, amount),
            Count::Period(periodic) => periodic.raise_settled(epoch, amount),
            Count::Gauge(_) => {}
        }
        self.changed(0, 0);
    }

    /// Adds the settled amounts that still count at `now` to `cells`.
    pub(crate) fn cells(&self, now: Timestamp, cells: &mut Vec<Cell>) {
        let mut push = |epoch, amount, expires_at| {
            cells.push(Cell {
                counter: self.text.to_string(),
                epoch,
                amount,
                expires_at,
            });
        };
        match &self.count {
            Count::Sliding(sliding) => sliding.settled(now, push),
            Count::Period(periodic) => {
                if let Some((epoch, amount, expires_at)) = periodic.settled(now) {
                    push(epoch, amount, expires_at);
                }
            }
            Count::Gauge(_) => {}
        }
    }

    /// Protects the counter from eviction. Call this after taking a reference from the table. Returns false
    /// if the table has already dropped the counter.
    pub(crate) fn keep_alive(&self) -> bool {
        self.eviction.keep()
    }

    /// Marks the counter as dropped if it is idle and only the table refers to
    /// it. Returns true if it did.
    pub(crate) fn try_end(counter: &Arc<Self>, now: Timestamp) -> bool {
        counter
            .eviction
            .end(|| Arc::strong_count(counter) > 1 || !counter.is_idle(now))
    }

    /// Returns true if no node has settled or reserved amounts at `now`.
    pub(crate) fn is_idle(&self, now: Timestamp) -> bool {
        let own = match &self.count {
            Count::Sliding(sliding) => sliding.is_idle(now),
            Count::Period(periodic) => periodic.is_idle(now),
            Count::Gauge(gauge) => gauge.count() == 0,
        };
        own && self.remote_total(now) == 0
    }

    /// The largest limit that can be counted.
    fn countable(&self) -> u64 {
        match &self.count {
            Count::Sliding(_) => sliding::MAX_VALUE,
            Count::Period(_) | Count::Gauge(_) => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests;
