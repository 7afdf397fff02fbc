//! The ring of sub-windows of a sliding window: a total, and the amounts that
//! expire with each sub-window.
//!
//! Invariant: an amount is added to `total` before its slot, and removed from
//! its slot before `total`, each exactly once. So `total` is never less than the
//! sum of the live slots, and admission by one CAS on `total` is exact under any
//! interleaving. This relies on three facts:
//! - `newest` only grows, and is raised before a slot is tagged with the new
//!   sub-window. Reading a slot first and `newest` after bounds the slot's
//!   sub-window from above by `newest + slots - 31`, the last that the slots
//!   tell from an expired one.
//! - A non-empty slot loses its content only together with its tag, and tags
//!   of a slot only grow; a compare-and-swap on an expired slot fails.
//! - An amount is added to the newest sub-window seen *after* it was added to
//!   `total`, so it never expires too early.
//!
//! If the time steps backwards, the newest time seen is used. A sub-window
//! counts up to 2^40 - 1.

use std::time::Duration;

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicI64, AtomicU64, Ordering};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use super::Booked;
use super::slots::Slots;
use crate::time::Timestamp;

/// The number of sub-windows before the current one that still count.
pub(in crate::counter) const PREVIOUS: i64 = 30;
const VALUE_BITS: u32 = 40;
/// The largest amount of one sub-window, and the largest ceiling.
pub(in crate::counter) const MAX_VALUE: u64 = (1 << VALUE_BITS) - 1;
const TAG_MASK: u64 = (1 << (64 - VALUE_BITS)) - 1;

/// A sum over the last `30 * sub_window_ms` milliseconds, by sub-window.
/// It needs 32 slots, which are four groups: the current sub-window, the previous ones and a spare
/// one. Additional slots allow amounts in future sub-windows.
#[derive(Debug)]
pub(in crate::counter) struct Ring<const GROUPS: usize> {
    pub(super) sub_window_ms: u64,
    /// If true, the oldest sub-window counts only in proportion to the part that
    /// is still in the window.
    smooth: bool,
    /// The sum of all amounts in the window.
    pub(super) total: AtomicU64,
    /// The index of the newest sub-window that any thread has seen.
    newest: AtomicI64,
    /// For each sub-window: a tag (its index modulo 2^24) and an
    /// amount. An empty slot may keep an old tag.
    slots: Slots<GROUPS>,
}

impl<const GROUPS: usize> Ring<GROUPS> {
    /// How many sub-windows after the newest one can have amounts.
    pub(super) const AHEAD: i64 = Slots::<GROUPS>::COUNT - 32;

    pub(in crate::counter) fn new(length: Duration, smooth: bool) -> Self {
        Self {
            sub_window_ms: sub_window_ms(length),
            smooth,
            total: AtomicU64::new(0),
            newest: AtomicI64::new(0),
            slots: Slots::new(),
        }
    }

    /// The amount in the window at `now`. The window must be advanced to `now`.
    pub(super) fn counted(&self, now: Timestamp) -> u64 {
        let total = self.total.load(Ordering::Acquire);
        total.saturating_sub(self.passed_part(now))
    }

    /// The index of the newest sub-window that any thread has seen.
    pub(super) fn newest(&self) -> i64 {
        self.newest.load(Ordering::Acquire)
    }

    /// When the window is empty, if no other request arrives. The window must be
    /// advanced to `now`.
    pub(in crate::counter) fn resets_at(&self, now: Timestamp) -> Timestamp {
        let newest = self.newest();
        (newest - PREVIOUS..=newest + Self::AHEAD)
            .rev()
            .find(|index| self.amount_at(*index) > 0)
            .map_or(now, |index| leaves_at(index, self.sub_window_ms).max(now))
    }

    /// Adds an amount to sub-window `index`. Returns `None` if that sub-window has expired.
    pub(super) fn put(&self, index: i64, amount: u64) -> Option<Booked> {
        self.total.fetch_add(amount, Ordering::AcqRel);
        let booked = self.try_book(index, amount);
        if booked.is_none() {
            self.total.fetch_sub(amount, Ordering::AcqRel);
        }
        booked
    }

    /// Replaces `from` by `to` in sub-window `index`, unless that has left the
    /// window at `now`. An amount too far in the future is added to the current
    /// sub-window.
    pub(in crate::counter) fn change(&self, index: i64, from: u64, to: u64, now: Timestamp) {
        let newest = self.advance(now);
        // Sub-windows before 1970 were never written.
        if index < 0 || newest - index > PREVIOUS {
            return;
        }
        let far = index - newest > Self::AHEAD;
        if to > from {
            self.put(if far { newest } else { index }, (to - from).min(MAX_VALUE));
        } else {
            self.take_out(index.min(newest + Self::AHEAD), from - to);
        }
    }

    /// The amount in the window at `now`.
    pub(in crate::counter) fn total(&self, now: Timestamp) -> u64 {
        self.advance(now);
        self.counted(now)
    }

    /// The amount in future sub-windows.
    pub(in crate::counter) fn ahead(&self) -> u64 {
        let newest = self.newest();
        (newest + 1..=newest + Self::AHEAD)
            .map(|index| self.amount_at(index))
            .sum()
    }

    /// Removes an amount from sub-window `index`, and any remainder from earlier sub-windows. `change` books
    /// an amount in an earlier sub-window if its own is too far in the future.
    fn take_out(&self, index: i64, amount: u64) {
        let oldest = self.newest() - PREVIOUS;
        let mut left = amount;
        for index in (oldest..=index).rev() {
            if left == 0 {
                break;
            }
            let owned = self.unbook(Booked {
                index,
                amount: left,
            });
            self.total.fetch_sub(owned, Ordering::AcqRel);
            left -= owned;
        }
    }

    /// When `part` of the `amount` in sub-window `index` no longer counts.
    pub(super) fn gone_at(&self, index: i64, part: u64, amount: u64) -> Timestamp {
        let leaves_at = leaves_at(index, self.sub_window_ms);
        if !self.smooth {
            return leaves_at;
        }
        // In a smooth window, the amount fades out evenly during its last sub-window.
        let left = u128::from(amount - part) * u128::from(self.sub_window_ms);
        let early = u64::try_from(left / u128::from(amount)).unwrap_or(0);
        Timestamp(leaves_at.0.saturating_sub(early))
    }

    /// Advances the window to `now` and returns the newest sub-window seen.
    pub(super) fn advance(&self, now: Timestamp) -> i64 {
        self.raise(index_of(now, self.sub_window_ms))
    }

    pub(super) fn raise(&self, index: i64) -> i64 {
        let seen = self.newest.load(Ordering::Acquire);
        if index <= seen {
            return seen;
        }
        let seen = self.newest.fetch_max(index, Ordering::AcqRel);
        if index > seen {
            self.sweep();
        }
        seen.max(index)
    }

    /// Moves the window back to `now` if it is ahead of `latest`, and drops what lies in the future.
    /// This breaks the rule that `newest` only grows, so a request that runs meanwhile may not count.
    pub(in crate::counter) fn rewind(&self, now: Timestamp, latest: Timestamp) -> bool {
        let is_ahead = self.newest() > index_of(latest, self.sub_window_ms);
        if is_ahead {
            self.newest
                .store(index_of(now, self.sub_window_ms), Ordering::Release);
            self.sweep();
        }
        is_ahead
    }

    /// Takes expired amounts out of their slots, then out of the total.
    pub(in crate::counter) fn sweep(&self) {
        let slots = Slots::<GROUPS>::COUNT;
        for position in 0..slots {
            let Some(slot) = self.slots.get(position) else {
                continue;
            };
            let mut word = slot.load(Ordering::Acquire);
            while amount_of(word) > 0 {
                let oldest = self.newest.load(Ordering::Acquire) - PREVIOUS;
                let live = oldest + (position - oldest).rem_euclid(slots);
                if tag_of(word) == tag(live) {
                    break;
                }
                let empty = pack(live, 0);
                match slot.compare_exchange(word, empty, Ordering::AcqRel, Ordering::Acquire) {
                    Ok(_) => {
                        self.total.fetch_sub(amount_of(word), Ordering::AcqRel);
                        break;
                    }
                    Err(present) => word = present,
                }
            }
        }
    }

    /// Adds to the total unless the window would exceed `ceiling`.
    pub(super) fn take(&self, amount: u64, ceiling: u64, now: Timestamp) -> bool {
        self.exchange(0, amount, ceiling, now)
    }

    /// Replaces `less` by `more` in the total unless the window would exceed
    /// `ceiling`. This is one step, so that no request is admitted in between.
    pub(super) fn exchange(&self, less: u64, more: u64, ceiling: u64, now: Timestamp) -> bool {
        self.total
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |total| {
                let sum = total.checked_sub(less)?.checked_add(more)?;
                (sum.saturating_sub(self.passed_part(now)) <= ceiling).then_some(sum)
            })
            .is_ok()
    }

    /// The expired part of the oldest sub-window: 0, or if the window is smooth, in
    /// proportion to the elapsed part of the current sub-window.
    pub(super) fn passed_part(&self, now: Timestamp) -> u64 {
        if !self.smooth {
            return 0;
        }
        let newest = self.newest.load(Ordering::Acquire);
        self.passed_part_of(self.amount_at(newest - PREVIOUS), newest, now)
    }

    /// Advances the window to `now`, and returns the expired part of the oldest sub-window.
    pub(in crate::counter) fn faded(&self, now: Timestamp) -> u64 {
        self.advance(now);
        self.passed_part(now)
    }

    /// Returns the expired part of `amount`, which belongs to the oldest sub-window; 0 unless the window is
    /// smooth.
    pub(super) fn passed_part_of(&self, amount: u64, newest: i64, now: Timestamp) -> u64 {
        if !self.smooth {
            return 0;
        }
        let start = u64::try_from(newest)
            .unwrap_or(0)
            .saturating_mul(self.sub_window_ms);
        let passed = now.0.saturating_sub(start).min(self.sub_window_ms);
        let part = u128::from(amount) * u128::from(passed) / u128::from(self.sub_window_ms);
        u64::try_from(part).unwrap_or(u64::MAX)
    }

    /// Records an amount in the newest sub-window. The caller has already added it to `total`.
    pub(super) fn book(&self, amount: u64) -> Booked {
        loop {
            let newest = self.newest.load(Ordering::Acquire);
            if let Some(booked) = self.try_book(newest, amount) {
                return booked;
            }
        }
    }

    /// Records an amount in sub-window `index`. Returns `None` if that sub-window has expired.
    pub(super) fn try_book(&self, index: i64, amount: u64) -> Option<Booked> {
        let slot = self.slots.allocate(index);
        loop {
            let word = slot.load(Ordering::Acquire);
            if self.newest.load(Ordering::Acquire) - index > PREVIOUS {
                return None;
            }
            // The sub-window `index` is still live, so a slot with another tag holds an expired amount.
            let before = amount_for(word, index);
            let expired = amount_of(word) - before;
            let after = before.saturating_add(amount).min(MAX_VALUE);
            let next = pack(index, after);
            if slot
                .compare_exchange(word, next, Ordering::AcqRel, Ordering::Acquire)
                .is_ok()
            {
                let booked = after - before;
                self.total
                    .fetch_sub(expired + (amount - booked), Ordering::AcqRel);
                return Some(Booked {
                    index,
                    amount: booked,
                });
            }
        }
    }

    /// Removes a reservation from its slot. Returns the part that is still in the
    /// total, which the caller must remove.
    pub(super) fn unbook(&self, reservation: Booked) -> u64 {
        let Some(slot) = self.slots.get(reservation.index) else {
            return 0;
        };
        loop {
            let word = slot.load(Ordering::Acquire);
            let newest = self.newest.load(Ordering::Acquire);
            if newest - reservation.index > PREVIOUS || tag_of(word) != tag(reservation.index) {
                return 0;
            }
            let owned = reservation.amount.min(amount_of(word));
            let next = pack(reservation.index, amount_of(word) - owned);
            if slot
                .compare_exchange(word, next, Ordering::AcqRel, Ordering::Acquire)
                .is_ok()
            {
                return owned;
            }
        }
    }

    pub(super) fn amount_at(&self, index: i64) -> u64 {
        amount_in(self.slots.get(index), index)
    }
}

/// The length of a sub-window; rounded up, so that 30 of them never cover
/// less than the window.
pub(in crate::counter) fn sub_window_ms(length: Duration) -> u64 {
    let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    length_ms.div_ceil(30).max(1)
}

/// When the sub-window `index` no longer counts at all.
pub(in crate::counter) fn leaves_at(index: i64, sub_window_ms: u64) -> Timestamp {
    let after = u64::try_from(index.saturating_add(PREVIOUS + 1)).unwrap_or(0);
    Timestamp(after.saturating_mul(sub_window_ms))
}

/// The sub-window of an instant.
pub(in crate::counter) fn index_of(now: Timestamp, sub_window_ms: u64) -> i64 {
    i64::try_from(now.0 / sub_window_ms).unwrap_or(i64::MAX)
}

/// The amount of sub-window `index` in a slot.
pub(super) fn amount_in(slot: Option<&AtomicU64>, index: i64) -> u64 {
    amount_for(slot.map_or(0, |slot| slot.load(Ordering::Acquire)), index)
}

/// Returns the amount in a slot's `word` if it belongs to sub-window `index`, or else 0.
pub(super) fn amount_for(word: u64, index: i64) -> u64 {
    if tag_of(word) == tag(index) {
        amount_of(word)
    } else {
        0
    }
}

fn tag(index: i64) -> u64 {
    index.cast_unsigned() & TAG_MASK
}

fn tag_of(word: u64) -> u64 {
    word >> VALUE_BITS
}

fn amount_of(word: u64) -> u64 {
    word & MAX_VALUE
}

pub(super) fn pack(index: i64, amount: u64) -> u64 {
    tag(index) << VALUE_BITS | amount
}
