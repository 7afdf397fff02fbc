//! Lock-free counting over a sliding window.
//!
//! The window is split into 30 sub-windows. The current one and the 30 previous
//! ones count in full, so no interval of the window's length ever exceeds the
//! limit. Admission compares `total`; the slots of the `ring` record when each
//! part of it expires.
//!
//! A sub-window can count up to 2^40 - 1. `Counter` caps larger limits to this
//! value, and usage beyond it is not counted.
//!
//! For example, a window of one minute has sub-windows of 2 s. Usage booked at 0:01 is in the sub-window from
//! 0:00 to 0:02, and stops counting at 1:02.

mod ring;
mod slots;

use std::time::Duration;

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicU64, Ordering};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicU64, Ordering};

use crate::time::Timestamp;
pub(super) use ring::{MAX_VALUE, PREVIOUS, index_of, leaves_at, sub_window_ms};
use ring::{Ring, amount_for, amount_in, pack};
use slots::Slots;

/// The number of slot groups. Their 32 slots hold the current sub-window, 30 previous ones and a spare.
const GROUPS: usize = 4;

/// Other nodes' usage, which can also be in future sub-windows.
pub(super) type RemoteWindow = Ring<{ 2 * GROUPS }>;

/// A count over the last `30 * sub_window_ms` milliseconds.
#[derive(Debug)]
pub(super) struct Sliding {
    /// Settled and reserved amounts.
    ring: Ring<GROUPS>,
    /// Sum of open reservations, only for reports. It includes reservations that
    /// have left the window.
    held: AtomicU64,
    /// The settled part of each slot of `ring`, packed like that slot. It is updated after the ring and never
    /// exceeds the ring's amount.
    settled: Slots<GROUPS>,
}

/// An amount in the sub-window it was booked in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Booked {
    pub(super) index: i64,
    pub(super) amount: u64,
}

impl Sliding {
    pub(super) fn new(length: Duration, smooth: bool) -> Self {
        Self {
            ring: Ring::new(length, smooth),
            held: AtomicU64::new(0),
            settled: Slots::new(),
        }
    }

    /// Sums the `(sub-window, amount)` pairs that are still in the window at `now`.
    pub(super) fn in_window(&self, amounts: &[(i64, u64)], now: Timestamp) -> u64 {
        let newest = self.ring.advance(now);
        let counted = amounts.iter().map(|(index, amount)| match newest - index {
            ..PREVIOUS => *amount,
            PREVIOUS => amount - self.ring.passed_part_of(*amount, newest, now),
            _ => 0,
        });
        counted.fold(0, u64::saturating_add)
    }

    /// Reserves `amount` unless the window would exceed `ceiling`. An amount of 0
    /// always succeeds. While another thread advances the window, a refusal may
    /// still include amounts that this thread is removing.
    pub(super) fn reserve(&self, amount: u64, ceiling: u64, now: Timestamp) -> Option<Booked> {
        self.ring.advance(now);
        if amount == 0 {
            return Some(Booked {
                index: self.ring.newest(),
                amount,
            });
        }
        if !self.ring.take(amount, ceiling, now) {
            // The thread that advanced the window may not have swept it yet. A
            // refusal must not be based on expired amounts.
            self.ring.sweep();
            if !self.ring.take(amount, ceiling, now) {
                return None;
            }
        }
        let booked = self.ring.book(amount);
        self.held.fetch_add(booked.amount, Ordering::AcqRel);
        Some(booked)
    }

    /// Reserves `amount` without checking any ceiling.
    pub(super) fn force_reserve(&self, amount: u64, now: Timestamp) -> Booked {
        self.ring.advance(now);
        let amount = amount.min(MAX_VALUE);
        self.ring.total.fetch_add(amount, Ordering::AcqRel);
        let booked = self.ring.book(amount);
        self.held.fetch_add(booked.amount, Ordering::AcqRel);
        booked
    }

    /// The part of a reservation that is still in the window.
    pub(super) fn current_amount(&self, reservation: Booked, now: Timestamp) -> u64 {
        let live = self.ring.advance(now) - reservation.index <= PREVIOUS;
        if live { reservation.amount } else { 0 }
    }

    /// Changes a reservation to `to` and moves it to the current sub-window.
    /// Returns false if the window would exceed `ceiling`; then the reservation is
    /// moved too, but keeps the amount that was still in the window.
    pub(super) fn resize(
        &self,
        reservation: &mut Booked,
        to: u64,
        ceiling: u64,
        now: Timestamp,
    ) -> bool {
        self.ring.advance(now);
        let to = to.min(MAX_VALUE);
        let owned = self.ring.unbook(*reservation);
        let mut fits = self.ring.exchange(owned, to, ceiling, now);
        if !fits {
            self.ring.sweep();
            fits = self.ring.exchange(owned, to, ceiling, now);
        }
        let booked = self.ring.book(if fits { to } else { owned });
        self.held.fetch_add(booked.amount, Ordering::AcqRel);
        self.held.fetch_sub(reservation.amount, Ordering::AcqRel);
        *reservation = booked;
        fits
    }

    /// Releases a reservation. If it has left the window, it no longer counts in the total anyway.
    pub(super) fn release(&self, reservation: Booked, now: Timestamp) {
        self.ring.advance(now);
        let owned = self.ring.unbook(reservation);
        self.ring.total.fetch_sub(owned, Ordering::AcqRel);
        self.held.fetch_sub(reservation.amount, Ordering::AcqRel);
    }

    /// Replaces a reservation by the real usage, in the sub-window of `now`.
    pub(super) fn settle(&self, reservation: Booked, used: u64, now: Timestamp) -> Booked {
        self.ring.advance(now);
        let used = used.min(MAX_VALUE);
        let owned = self.ring.unbook(reservation);
        // Change the total in one atomic step, so that no request is admitted between release and settlement.
        if used >= owned {
            self.ring.total.fetch_add(used - owned, Ordering::AcqRel);
        } else {
            self.ring.total.fetch_sub(owned - used, Ordering::AcqRel);
        }
        let booked = self.ring.book(used);
        self.held.fetch_sub(reservation.amount, Ordering::AcqRel);
        self.add_settled(booked);
        booked
    }

    /// Turns a reservation into usage in the sub-window of its admission. Returns `None` if that sub-window
    /// has expired.
    pub(super) fn keep(&self, reservation: Booked, now: Timestamp) -> Option<Booked> {
        self.held.fetch_sub(reservation.amount, Ordering::AcqRel);
        let newest = self.ring.advance(now);
        let live = newest - reservation.index <= PREVIOUS;
        if live {
            self.add_settled(reservation);
        }
        live.then_some(reservation)
    }

    /// Returns the settled amount, the reserved amount, and the time at which both return to 0.
    pub(super) fn level(&self, now: Timestamp) -> (u64, u64, Timestamp) {
        self.ring.advance(now);
        self.ring.sweep();
        let counted = self.ring.counted(now);
        let held = self.held.load(Ordering::Acquire).min(counted);
        (counted - held, held, self.ring.resets_at(now))
    }

    /// The settled and reserved amounts at `now`.
    pub(super) fn total(&self, now: Timestamp) -> u64 {
        self.ring.total(now)
    }

    /// When `amount` fits, if no other request arrives. The oldest sub-windows
    /// expire first. `others` is the usage of other nodes, which also counts.
    pub(super) fn fits_at(
        &self,
        amount: u64,
        ceiling: u64,
        others: Option<&RemoteWindow>,
        now: Timestamp,
    ) -> Timestamp {
        let newest = self.ring.advance(now);
        self.ring.sweep();
        let mut total = self.ring.total.load(Ordering::Acquire);
        let mut last = newest;
        if let Some(others) = others {
            others.raise(newest);
            others.sweep();
            total = total.saturating_add(others.total.load(Ordering::Acquire));
            last += RemoteWindow::AHEAD;
        }
        let mut excess = total.saturating_add(amount).saturating_sub(ceiling);
        if excess == 0 {
            return now;
        }
        for index in newest - PREVIOUS..=last {
            let theirs = others.map_or(0, |others| others.amount_at(index));
            let leaving = self.ring.amount_at(index) + theirs;
            if leaving >= excess {
                return self.ring.gone_at(index, excess, leaving).max(now);
            }
            excess -= leaving;
        }
        self.leaves_at(newest).max(now)
    }

    /// Returns when each sub-window leaves the window, and its amount; earliest first.
    pub(super) fn expiries(
        &self,
        others: Option<&RemoteWindow>,
        now: Timestamp,
    ) -> Vec<(Timestamp, u64)> {
        let newest = self.ring.advance(now);
        let expiry = |index| {
            let theirs = others.map_or(0, |others| others.amount_at(index));
            (self.leaves_at(index), self.ring.amount_at(index) + theirs)
        };
        (newest - PREVIOUS..=newest).map(expiry).collect()
    }

    pub(super) fn rewind(&self, now: Timestamp, latest: Timestamp) -> bool {
        self.ring.rewind(now, latest)
    }

    /// Adds a stored amount to its sub-window, unless the sub-window has expired.
    pub(super) fn restore(&self, index: i64, amount: u64) {
        // Sub-windows before 1970 were never written.
        if amount == 0 || index < 0 || self.ring.raise(index) - index > PREVIOUS {
            return;
        }
        if let Some(booked) = self.ring.put(index, amount.min(MAX_VALUE)) {
            self.add_settled(booked);
        }
    }

    /// Raises the settled amount of a sub-window to at least `amount`, unless the sub-window has expired.
    pub(super) fn raise_settled(&self, index: i64, amount: u64) {
        if amount == 0 || index < 0 || self.ring.raise(index) - index > PREVIOUS {
            return;
        }
        let least = amount.min(MAX_VALUE);
        let missing = self.change_settled(index, |settled| settled.max(least));
        if missing > 0 {
            self.ring.put(index, missing);
        }
    }

    /// Visits the settled amounts in the window, oldest first: sub-window, amount
    /// and when it expires.
    pub(super) fn settled(&self, now: Timestamp, mut visit: impl FnMut(i64, u64, Timestamp)) {
        let newest = self.ring.advance(now);
        for index in newest - PREVIOUS..=newest {
            let amount = amount_in(self.settled.get(index), index);
            if amount > 0 {
                visit(index, amount, self.leaves_at(index));
            }
        }
    }

    /// Visits all amounts in the window, oldest first: sub-window, settled amount,
    /// reserved amount and when they expire.
    pub(super) fn live(&self, now: Timestamp, mut visit: impl FnMut(i64, u64, u64, Timestamp)) {
        let newest = self.ring.advance(now);
        for index in newest - PREVIOUS..=newest {
            // Read the settled part first: until the slot is read, it can lose
            // reservations, but no settled usage.
            let settled = amount_in(self.settled.get(index), index);
            let held = self.ring.amount_at(index).saturating_sub(settled);
            if settled > 0 || held > 0 {
                visit(index, settled, held, self.leaves_at(index));
            }
        }
    }

    fn add_settled(&self, booked: Booked) {
        self.change_settled(booked.index, |settled| {
            settled.saturating_add(booked.amount)
        });
    }

    /// Changes the settled amount of a sub-window and returns by how much it grew;
    /// 0 if the sub-window has left the window.
    fn change_settled(&self, index: i64, change: impl Fn(u64) -> u64) -> u64 {
        let slot = self.settled.allocate(index);
        loop {
            let word = slot.load(Ordering::Acquire);
            if self.ring.newest() - index > PREVIOUS {
                return 0;
            }
            // The sub-window `index` is still live, so a slot with another tag holds an expired amount.
            let before = amount_for(word, index);
            let after = change(before).min(MAX_VALUE);
            let next = pack(index, after);
            if slot
                .compare_exchange(word, next, Ordering::AcqRel, Ordering::Acquire)
                .is_ok()
            {
                return after.saturating_sub(before);
            }
        }
    }

    /// When the sub-window `index` no longer counts at all.
    pub(super) fn leaves_at(&self, index: i64) -> Timestamp {
        leaves_at(index, self.ring.sub_window_ms)
    }

    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        self.level(now).2 <= now && self.held.load(Ordering::Acquire) == 0
    }
}

#[cfg(all(test, loom))]
mod loom_tests;
#[cfg(test)]
mod tests;
