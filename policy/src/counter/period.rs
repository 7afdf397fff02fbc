//! Counts whole periods, for windows of kind `fixed` and `calendar`.
//!
//! Each period has its own `PeriodCount`; the first thread that sees a new
//! period swaps it in. A reservation keeps a reference to its `PeriodCount`, so
//! a request is settled in the period of its admission, however long it runs. If
//! the time steps backwards, the newest period stays in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};

use crate::time::Timestamp;
use crate::window::Period;

/// The count of the newest period.
#[derive(Debug)]
pub(super) struct Periodic {
    period: Period,
    newest: ArcSwap<PeriodCount>,
}

/// The count of one period.
#[derive(Debug)]
pub(crate) struct PeriodCount {
    epoch: i64,
    /// Settled and reserved amounts together, which admission compares.
    total: AtomicU64,
    /// The reserved part, only for reports.
    held: AtomicU64,
    /// The settled part, for the store. It is updated after `total` and never
    /// exceeds it.
    settled: AtomicU64,
}

impl Periodic {
    pub(super) fn new(period: Period) -> Self {
        Self {
            period,
            newest: ArcSwap::from_pointee(PeriodCount::new(i64::MIN)),
        }
    }

    /// Takes `amount` in the period of `now` unless its total would pass
    /// `ceiling`. Zero is always given.
    pub(super) fn reserve(
        &self,
        amount: u64,
        ceiling: u64,
        now: Timestamp,
    ) -> Option<Arc<PeriodCount>> {
        let count = self.enter(self.period.epoch(now));
        count.reserve(amount, ceiling).then_some(count)
    }

    /// Reserves `amount` in the period of `now`, even beyond every ceiling.
    /// Returns the counted part, which is less if the total saturates.
    pub(super) fn force_reserve(&self, amount: u64, now: Timestamp) -> (Arc<PeriodCount>, u64) {
        let count = self.enter(self.period.epoch(now));
        let mut held = 0;
        count.resize(&mut held, amount, u64::MAX);
        (count, held)
    }

    /// The settled and the reserved amount, and when the period ends.
    pub(super) fn level(&self, now: Timestamp) -> (u64, u64, Timestamp) {
        let count = self.enter(self.period.epoch(now));
        let total = count.used_and_held();
        let held = count.held.load(Ordering::Acquire).min(total);
        (total - held, held, self.end(&count).max(now))
    }

    /// When `amount` fits: now, or at the end of the period.
    pub(super) fn fits_at(&self, amount: u64, ceiling: u64, now: Timestamp) -> Timestamp {
        let count = self.enter(self.period.epoch(now));
        let total = count.total.load(Ordering::Acquire);
        match total.checked_add(amount) {
            Some(sum) if sum <= ceiling => now,
            _ => self.end(&count).max(now),
        }
    }

    /// Begins the period of `now` again, at zero.
    pub(super) fn rewind(&self, now: Timestamp) {
        self.newest
            .store(Arc::new(PeriodCount::new(self.period.epoch(now))));
    }

    /// Puts a stored amount back, unless its period has passed.
    pub(super) fn restore(&self, epoch: i64, amount: u64) {
        let count = self.enter(epoch);
        if count.epoch == epoch {
            count.change(0, amount);
            count.grow_settled(|settled| settled.saturating_add(amount));
        }
    }

    /// Makes the settled amount of a period at least `amount`, unless it has
    /// passed.
    pub(super) fn raise_settled(&self, epoch: i64, amount: u64) {
        let count = self.enter(epoch);
        if count.epoch == epoch {
            let missing = count.grow_settled(|settled| settled.max(amount));
            count.change(0, missing);
        }
    }

    /// The settled amount of the newest period if that has not ended: epoch,
    /// amount and end.
    pub(super) fn settled(&self, now: Timestamp) -> Option<(i64, u64, Timestamp)> {
        let count = self.newest.load();
        let amount = count.settled.load(Ordering::Acquire);
        let end = self.end(&count);
        (amount > 0 && now < end).then_some((count.epoch, amount, end))
    }

    /// The epoch, settled amount, reserved amount and end of the newest period;
    /// `None` if both amounts are 0.
    pub(super) fn live(&self, now: Timestamp) -> Option<(i64, u64, u64, Timestamp)> {
        let count = self.enter(self.period.epoch(now));
        // Read the settled part first: until the total is read, it can lose
        // reservations, but no settled usage.
        let settled = count.settled.load(Ordering::Acquire);
        let total = count.used_and_held().max(settled);
        (total > 0).then(|| (count.epoch, settled, total - settled, self.end(&count)))
    }

    /// The settled and reserved amounts at `now`.
    pub(super) fn total(&self, now: Timestamp) -> u64 {
        self.enter(self.period.epoch(now)).used_and_held()
    }

    /// The period that counts at `now`.
    pub(super) fn present(&self, now: Timestamp) -> i64 {
        self.enter(self.period.epoch(now)).epoch
    }

    pub(super) fn end(&self, count: &PeriodCount) -> Timestamp {
        self.period.end(count.epoch)
    }

    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        let (used, held, _) = self.level(now);
        used == 0 && held == 0
    }

    /// The count of period `epoch`, or of a newer one that has begun.
    fn enter(&self, epoch: i64) -> Arc<PeriodCount> {
        loop {
            let newest = self.newest.load();
            if newest.epoch >= epoch {
                return Guard::into_inner(newest);
            }
            // A thread that loses the race finds the winner's count in the next
            // iteration.
            let fresh = Arc::new(PeriodCount::new(epoch));
            self.newest.compare_and_swap(&newest, fresh);
        }
    }
}

impl PeriodCount {
    fn new(epoch: i64) -> Self {
        Self {
            epoch,
            total: AtomicU64::new(0),
            held: AtomicU64::new(0),
            settled: AtomicU64::new(0),
        }
    }

    pub(super) fn epoch(&self) -> i64 {
        self.epoch
    }

    fn reserve(&self, amount: u64, ceiling: u64) -> bool {
        if amount == 0 {
            return true;
        }
        let taken = self.take(amount, ceiling);
        if taken {
            self.held.fetch_add(amount, Ordering::AcqRel);
        }
        taken
    }

    fn take(&self, amount: u64, ceiling: u64) -> bool {
        self.total
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |total| {
                total.checked_add(amount).filter(|sum| *sum <= ceiling)
            })
            .is_ok()
    }

    fn used_and_held(&self) -> u64 {
        self.total.load(Ordering::Acquire)
    }

    /// Changes a reservation to `to`. Returns false and changes nothing if the
    /// total would exceed `ceiling`. Without a ceiling (`u64::MAX`), the
    /// reservation becomes as large as the total can represent.
    pub(super) fn resize(&self, reservation: &mut u64, to: u64, ceiling: u64) -> bool {
        let changed = self
            .total
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |total| {
                let sum = total.saturating_sub(*reservation).saturating_add(to);
                (sum <= ceiling).then_some(sum)
            });
        let Ok(before) = changed else {
            return false;
        };
        let counted = to.min(u64::MAX - before.saturating_sub(*reservation));
        self.held.fetch_add(counted, Ordering::AcqRel);
        self.held.fetch_sub(*reservation, Ordering::AcqRel);
        *reservation = counted;
        true
    }

    /// Replaces a reservation by the real usage; 0 releases it.
    pub(super) fn settle(&self, reservation: u64, used: u64) {
        self.held.fetch_sub(reservation, Ordering::AcqRel);
        self.change(reservation, used);
        self.grow_settled(|settled| settled.saturating_add(used));
    }

    /// Changes the settled amount and returns by how much it grew.
    fn grow_settled(&self, change: impl Fn(u64) -> u64) -> u64 {
        let before = self
            .settled
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |settled| {
                Some(change(settled))
            })
            .expect("the closure always returns a value");
        change(before) - before
    }

    /// Changes the total in one step, so that no request is admitted between the
    /// release and the settlement.
    fn change(&self, less: u64, more: u64) {
        self.total
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |total| {
                Some(total.saturating_sub(less).saturating_add(more))
            })
            .expect("the closure always returns a value");
    }
}
