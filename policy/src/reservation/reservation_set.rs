//! The reservations of one request on the limits of some scopes.

use std::sync::Arc;

use super::Amounts;
use crate::admit::top_up_rejection;
use crate::counter::{Charge, CounterReservation};
use crate::decision::Rejection;
use crate::demand::{ActualUsage, Demand};
use crate::fair::ShareReservation;
use crate::limit::discount::Hold;
use crate::limit::{Enforcement, Limit};
use crate::scope::{Scope, Unit};
use crate::time::Timestamp;

/// Reservations in the order they were made. Dropping the set releases them.
#[derive(Debug)]
pub(crate) struct ReservationSet {
    held: Vec<LimitReservation>,
    taken_at: Timestamp,
}

/// A reservation on one limit.
#[derive(Debug)]
struct LimitReservation {
    /// Keeps the limit alive across a reload.
    scope: Arc<Scope>,
    /// The index of the limit in `scope.limits`.
    index: usize,
    reservation: CounterReservation,
    share: Option<ShareReservation>,
    hold: Hold,
}

/// The previous amounts of raised reservations, by position, for `restore`.
pub(super) type Undo = Vec<(usize, u64)>;

impl ReservationSet {
    pub(crate) fn empty(now: Timestamp) -> Self {
        Self {
            held: Vec::new(),
            taken_at: now,
        }
    }

    pub(crate) fn push(
        &mut self,
        scope: &Arc<Scope>,
        index: usize,
        reservation: CounterReservation,
        share: Option<ShareReservation>,
        hold: Hold,
    ) {
        self.held.push(LimitReservation {
            scope: Arc::clone(scope),
            index,
            reservation,
            share,
            hold,
        });
    }

    /// Returns the ID of each counter with a window, and the period or sub-window that its reservation counts
    /// in.
    pub(super) fn epochs(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.held.iter().filter_map(|held| {
            let counter = held.scope.limits[held.index].counter();
            Some((counter.text(), held.reservation.epoch()?))
        })
    }

    /// Replaces each reservation by the actual usage, and appends the resulting charges to `charges`.
    pub(super) fn settle(
        mut self,
        actual: &ActualUsage,
        now: Timestamp,
        charges: &mut Vec<Charge>,
    ) {
        for LimitReservation {
            scope,
            index,
            reservation,
            share,
            // Keep the discount until after the settlement, so that no other request takes it too early.
            hold: _hold,
        } in std::mem::take(&mut self.held)
        {
            let limit = &scope.limits[index];
            let amount = amount_on(limit, actual);
            if let Some(share) = share {
                share.settle(amount);
            }
            charges.extend(limit.counter().settle(reservation, amount, now));
        }
    }

    /// The charges that `settle` would return.
    pub(super) fn charges_for(&self, actual: ActualUsage) -> impl Iterator<Item = Charge> {
        self.held.iter().filter_map(move |held| {
            let limit = &held.scope.limits[held.index];
            let epoch = held.reservation.epoch()?;
            Some(Charge {
                counter: Arc::clone(limit.counter().text()),
                epoch,
                amount: Some(amount_on(limit, &actual)).filter(|amount| *amount > 0)?,
                expires_at: limit.id.expires_at(epoch)?,
            })
        })
    }

    /// Releases all reservations without charging anything.
    pub(crate) fn release(mut self, now: Timestamp) {
        self.give_back(now);
    }

    /// Raises the reservations on eventual and shadow limits, which never refuse, to at least what
    /// was `spent` and what the current attempt `needs`.
    pub(super) fn follow(
        &mut self,
        spent: Amounts,
        needs: impl Fn(&Limit, &Hold) -> u64,
        now: Timestamp,
    ) {
        for held in &mut self.held {
            let limit = &held.scope.limits[held.index];
            let follows = limit.shadow || limit.enforcement == Enforcement::Eventual;
            if let Some(spent) = spent.of(limit).filter(|_| follows) {
                let total = spent.saturating_add(needs(limit, &held.hold));
                limit.counter().top_up(&mut held.reservation, total, now);
            }
        }
    }

    /// Replaces the earlier estimate by `demand`. The usage already `spent` stays reserved as well.
    pub(super) fn correct(&mut self, spent: Amounts, demand: &Demand, now: Timestamp) {
        for held in &mut self.held {
            let limit = &held.scope.limits[held.index];
            let Some(spent) = spent.of(limit) else {
                continue;
            };
            let counter = limit.counter();
            let current = counter.current_amount(&held.reservation, now);
            // The earlier discount is returned first, so that it can be taken again.
            let Hold {
                allowance,
                is_alone,
                ..
            } = held.hold;
            held.hold = Hold::default();
            held.hold = limit.hold(demand, allowance, now);
            held.hold.is_alone = is_alone;
            let needed = spent.saturating_add(held.hold.amount);
            let to = match limit.enforcement {
                _ if needed <= current => needed,
                // Only `raise_strict` may raise a strict reservation, because it checks the lease.
                Enforcement::Strict => continue,
                Enforcement::Eventual => {
                    let left = limit.left(counter, &counter.level(now), now);
                    let room = current.saturating_add(left).saturating_sub(spent);
                    held.hold.lower_to(room.max(limit.likely(demand)), counter);
                    spent.saturating_add(held.hold.amount)
                }
            };
            counter.set(&mut held.reservation, to, now);
            if let Some(share) = &mut held.share {
                share.correct(spent.saturating_add(limit.likely(demand)));
            }
        }
    }

    /// Raises the reservations on strict limits to at least these totals, all or
    /// none.
    pub(super) fn raise_strict(
        &mut self,
        totals: Amounts,
        now: Timestamp,
    ) -> Result<Undo, Rejection> {
        let mut undo = Undo::new();
        for (position, held) in self.held.iter_mut().enumerate() {
            let limit = &held.scope.limits[held.index];
            let strict = !limit.shadow && limit.enforcement == Enforcement::Strict;
            let Some(total) = totals.of(limit).filter(|_| strict) else {
                continue;
            };
            let before = limit.counter().current_amount(&held.reservation, now);
            let bound = limit.bound(now);
            if !limit
                .counter()
                .top_up_within(&mut held.reservation, total, bound, now)
            {
                let rejection = top_up_rejection(limit, &held.reservation, total, now);
                self.restore(undo, now);
                return Err(rejection);
            }
            undo.push((position, before));
        }
        Ok(undo)
    }

    /// Releases the reservations on eventual `concurrent` limits.
    pub(super) fn release_slots(&mut self, now: Timestamp) {
        let is_slot = |held: &mut LimitReservation| {
            let limit = &held.scope.limits[held.index];
            limit.id.unit == Unit::Concurrent && limit.enforcement == Enforcement::Eventual
        };
        let held = self.held.extract_if(.., is_slot).collect();
        Self {
            held,
            taken_at: now,
        }
        .release(now);
    }

    /// Releases all reservations except those on `concurrent` limits.
    pub(super) fn keep_in_flight(&mut self, now: Timestamp) {
        for held in &mut self.held {
            let limit = &held.scope.limits[held.index];
            if limit.id.unit != Unit::Concurrent {
                limit.counter().set(&mut held.reservation, 0, now);
                held.hold = Hold::default();
                if let Some(share) = &mut held.share {
                    share.release();
                }
            }
        }
    }

    /// Lowers raised reservations to their previous amounts.
    pub(super) fn restore(&mut self, undo: Undo, now: Timestamp) {
        for (position, before) in undo {
            let held = &mut self.held[position];
            let limit = &held.scope.limits[held.index];
            limit.counter().set(&mut held.reservation, before, now);
        }
    }

    pub(super) fn holds(&self) -> impl Iterator<Item = (&Limit, &Hold)> + Clone {
        let held = self.held.iter();
        held.map(|held| (&held.scope.limits[held.index], &held.hold))
    }

    pub(super) fn limits(&self) -> impl Iterator<Item = &Limit> {
        self.held.iter().map(|held| &held.scope.limits[held.index])
    }

    /// The amounts reserved on limits of `unit`.
    pub(super) fn reserved_amounts(&self, unit: Unit) -> impl Iterator<Item = u64> {
        self.held
            .iter()
            .filter(move |held| held.scope.limits[held.index].id.unit == unit)
            .map(|held| held.reservation.amount())
    }

    fn give_back(&mut self, now: Timestamp) {
        // Release in the reverse order of reservation.
        while let Some(LimitReservation {
            scope,
            index,
            reservation,
            ..
        }) = self.held.pop()
        {
            scope.limits[index].counter().release(reservation, now);
        }
    }
}

fn amount_on(limit: &Limit, actual: &ActualUsage) -> u64 {
    match limit.id.unit {
        Unit::Requests => actual.requests,
        Unit::Tokens => actual.tokens[limit.count],
        Unit::Usd => actual.cost.0,
        Unit::Concurrent => 0,
    }
}

impl Drop for ReservationSet {
    fn drop(&mut self) {
        self.give_back(self.taken_at);
    }
}
