//! What a request reserves on its limits until its real usage is known.
//!
//! A reservation has two parts: the limits that apply whatever the upstream
//! choice, and the limits of that choice, which `move_to` replaces on fail-over.
//!
//! A reservation ends exactly once: `settle` charges the real usage; `release`
//! and dropping it free everything. Both methods take `self`, so it cannot end
//! twice.
//!
//! For example, a request reserves $2 of its team's budget and $2 of provider A's. It fails over to B, so A's
//! $2 are released and B's are reserved. It settles at $0.50, which the team and B are charged.

#![expect(
    clippy::result_large_err,
    reason = "a refusal is moved once, to the caller"
)]

mod reservation_set;

use std::sync::Arc;

pub(crate) use reservation_set::ReservationSet;

use crate::admit::{Candidate, ClaimState, reserve_limits, reserve_selected_limits};
use crate::applicable_scopes;
use crate::counter::Charge;
use crate::decision::{AdmissionDecision, Admitted, Rejection};
use crate::demand::{ActualUsage, Demand};
use crate::fair::Caller;
use crate::limit::ceiling::LoweredOutput;
use crate::limit::discount::Hold;
use crate::limit::{Enforcement, Limit};
use crate::money::{NanoUsd, Tokens};
use crate::scope::{ScopeKind, Unit};
use crate::snapshot::Snapshot;
use crate::standing::Standing;
use crate::time::Timestamp;
use crate::token_count::CountedTokens;
use crate::virtual_key::VirtualKey;

/// The reserved amounts on every limit of one request. Dropping it releases them
/// but loses the charges of earlier upstream choices; `release` returns those.
#[must_use]
#[derive(Debug)]
pub struct Reservation {
    /// The reservations on limits that apply whichever model serves the request.
    common: ReservationSet,
    /// The reservations on the limits of the model that is being tried and of its provider; empty after
    /// `move_to` fails.
    choice: ReservationSet,
    /// Reserved for the latest retry, on the request limits of the provider and the model.
    retry: Option<ReservationSet>,
    /// The charges to the limits of the models that the request has tried and left.
    charges: Vec<Charge>,
    /// Refusals by shadow limits since the last `take_shadowed`.
    shadowed: Vec<Rejection>,
    /// The usage of attempts that failed without a response.
    spent: Amounts,
    /// The part of `spent` that belongs to the model that is being tried.
    spent_here: Amounts,
    admitted_at: Timestamp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amounts {
    tokens: CountedTokens,
    cost: NanoUsd,
}

/// The limits with the smallest fraction left, for the rate-limit headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TightestLimits {
    /// The tightest limit of requests.
    pub requests: Option<Standing>,
    /// The tightest limit of tokens.
    pub tokens: Option<Standing>,
}

impl Amounts {
    fn plus(self, tokens: CountedTokens, cost: NanoUsd) -> Self {
        Self {
            tokens: self.tokens.saturating_add(tokens),
            cost: self.cost.saturating_add(cost),
        }
    }

    fn minus(self, tokens: CountedTokens, cost: NanoUsd) -> Self {
        Self {
            tokens: self.tokens.saturating_sub(tokens),
            cost: NanoUsd(self.cost.0.saturating_sub(cost.0)),
        }
    }

    /// Returns `actual` with these amounts added.
    fn added_to(self, actual: &ActualUsage) -> ActualUsage {
        let Self { tokens, cost } = self.plus(actual.tokens, actual.cost);
        ActualUsage {
            tokens,
            cost,
            ..*actual
        }
    }

    /// Returns the amount that counts on a limit of tokens or money; `None` for other limits.
    fn of(self, limit: &Limit) -> Option<u64> {
        match limit.id.unit {
            Unit::Tokens => Some(self.tokens[limit.count]),
            Unit::Usd => Some(self.cost.0),
            Unit::Requests | Unit::Concurrent => None,
        }
    }
}

impl Reservation {
    pub(crate) fn new(common: ReservationSet, choice: ReservationSet, now: Timestamp) -> Self {
        Self {
            common,
            choice,
            retry: None,
            charges: Vec::new(),
            shadowed: Vec::new(),
            spent: Amounts::default(),
            spent_here: Amounts::default(),
            admitted_at: now,
        }
    }

    /// Admits the request, unless the peers must first confirm one of its reservations. The rejection then
    /// lists the amounts to ask them for.
    pub(crate) fn confirm(
        self,
        claims: &ClaimState,
        chosen: usize,
        shadowed: Vec<Rejection>,
    ) -> AdmissionDecision {
        let holds = self.common.holds().chain(self.choice.holds());
        match claims.check(holds, self.admitted_at) {
            Ok(()) => AdmissionDecision::Admit(Admitted {
                reservation: self,
                chosen,
                shadowed,
            }),
            Err(rejection) => AdmissionDecision::Reject(rejection),
        }
    }

    /// A reservation to which no limit applies.
    pub fn of_nothing(now: Timestamp) -> Self {
        Self::new(ReservationSet::empty(now), ReservationSet::empty(now), now)
    }

    /// Returns the ID of each counter with a window, and the period or sub-window that the reservation counts
    /// in.
    pub fn epochs(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.common.epochs().chain(self.choice.epochs())
    }

    /// Moves to another upstream choice: leaves the current one, as
    /// `leave_choice` does, and reserves the limits of `to`.
    ///
    /// # Errors
    /// A limit of `to` refused. Then nothing is reserved for any choice, and the
    /// caller may move to another one.
    pub fn move_to(
        &mut self,
        snapshot: &Snapshot,
        key: &VirtualKey,
        to: &Candidate,
        reached: bool,
        claims: &ClaimState,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        self.leave_choice(reached, now);
        let scopes = applicable_scopes::for_model(snapshot, key, to.model);
        let mut shadowed = Vec::new();
        let caller = Caller { snapshot, key };
        let choice = reserve_limits(scopes, caller, claims, &to.demand, now, &mut shadowed)?;
        claims.check(choice.holds(), now)?;
        self.choice = choice;
        self.shadowed.append(&mut shadowed);
        Ok(())
    }

    /// Adds the usage of a failed attempt at the current model. It stays charged to the limits of that model
    /// and its provider, even if the request fails over to another.
    pub fn add_spent(&mut self, tokens: CountedTokens, cost: NanoUsd) {
        self.spent = self.spent.plus(tokens, cost);
        self.spent_here = self.spent_here.plus(tokens, cost);
    }

    /// Undoes the last `add_spent`. If the request has moved to another choice since, the previous choice
    /// stays charged.
    pub fn remove_spent(&mut self, tokens: CountedTokens, cost: NanoUsd) {
        self.spent = self.spent.minus(tokens, cost);
        self.spent_here = self.spent_here.minus(tokens, cost);
    }

    /// Raises the reservation to cover an attempt with this `demand` at the current choice, in addition to
    /// the usage of earlier attempts.
    ///
    /// # Errors
    /// A strict limit has no room, so the attempt must not be made.
    pub fn reserve_attempt(&mut self, demand: &Demand, now: Timestamp) -> Result<(), Rejection> {
        self.raise_strict(demand.strict_tokens, demand.strict_cost, now)?;
        self.cover_attempt(demand, now);
        Ok(())
    }

    /// Raises the reservations on eventual limits to what an attempt with this `demand` needs.
    pub(crate) fn cover_attempt(&mut self, demand: &Demand, now: Timestamp) {
        self.follow(|limit, hold| limit.needed_for_attempt(demand, hold), now);
    }

    /// Returns the `max_tokens` that keeps an attempt with this `demand` within its reservations; `None` if
    /// the request keeps its own.
    #[must_use]
    pub fn lowered_output(&self, demand: &Demand) -> Option<LoweredOutput> {
        demand.ceiling?;
        let holds = self.common.holds().chain(self.choice.holds());
        holds
            .filter(|(limit, hold)| !limit.shadow && !hold.is_alone)
            .filter_map(|(limit, hold)| limit.lowered_output(demand, hold.allowance?))
            .min_by_key(|lowered| lowered.tokens)
    }

    /// Reserves one more request on the limits of the provider and the model, for a retry at the same
    /// `choice`. Those limits mirror the provider's quota, which counts every attempt. The caller's own
    /// limits count the request once.
    ///
    /// # Errors
    /// A limit has no room, so the retry must not be sent.
    pub fn reserve_retry(
        &mut self,
        snapshot: &Snapshot,
        key: &VirtualKey,
        choice: &Candidate,
        claims: &ClaimState,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        self.charge_retry(now);
        let counts_attempts = |limit: &Limit| {
            limit.id.unit == Unit::Requests
                && matches!(limit.id.scope, ScopeKind::Provider | ScopeKind::Model)
        };
        let scopes = applicable_scopes::for_model(snapshot, key, choice.model);
        let retry = reserve_selected_limits(
            scopes,
            counts_attempts,
            Caller { snapshot, key },
            claims,
            &choice.demand,
            now,
            &mut self.shadowed,
        )?;
        claims.check(retry.holds(), now)?;
        self.retry = Some(retry);
        Ok(())
    }

    /// Undoes the latest `reserve_retry`, because the provider cannot have received that attempt.
    pub fn release_retry(&mut self, now: Timestamp) {
        if let Some(retry) = self.retry.take() {
            retry.release(now);
        }
    }

    fn charge_retry(&mut self, now: Timestamp) {
        if let Some(retry) = self.retry.take() {
            let one_request = ActualUsage {
                requests: 1,
                ..ActualUsage::default()
            };
            retry.settle(&one_request, now, &mut self.charges);
        }
    }

    /// Ends the reservations of the current choice. Its limits are charged with the usage of failed attempts,
    /// and with one request if the provider was `reached`. Call this before a request ends without a
    /// response, so that a provider that was never reached is not charged.
    pub fn leave_choice(&mut self, reached: bool, now: Timestamp) {
        self.charge_retry(now);
        let left = std::mem::replace(&mut self.choice, ReservationSet::empty(now));
        let used = std::mem::take(&mut self.spent_here).added_to(&ActualUsage {
            requests: u64::from(reached),
            ..ActualUsage::default()
        });
        left.settle(&used, now, &mut self.charges);
    }

    /// Takes the refusals by shadow limits that failovers and retries have caused since the last call.
    #[must_use]
    pub fn take_shadowed(&mut self) -> Vec<Rejection> {
        std::mem::take(&mut self.shadowed)
    }

    /// Raises the reserved tokens and money to at least what the current attempt has used so far. Eventual
    /// and shadow limits never refuse this. Either all strict limits are raised or none.
    ///
    /// # Errors
    /// A strict limit has no room. The reservations on strict limits are
    /// unchanged.
    pub fn top_up(
        &mut self,
        tokens: CountedTokens,
        cost: NanoUsd,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        // The totals count the whole prompt until the provider reports what it had cached.
        let needs = |limit: &Limit, hold: &Hold| {
            let total = Amounts { tokens, cost }.of(limit).unwrap_or_default();
            total.saturating_sub(hold.cache_discount())
        };
        self.follow(needs, now);
        self.raise_strict(tokens, cost, now)
    }

    /// Replaces the estimate of the current attempt, after the provider has reported its prompt.
    pub fn correct(&mut self, demand: &Demand, now: Timestamp) {
        self.common.correct(self.spent, demand, now);
        self.choice.correct(self.spent_here, demand, now);
    }

    fn follow(&mut self, needs: impl Fn(&Limit, &Hold) -> u64 + Copy, now: Timestamp) {
        self.common.follow(self.spent, needs, now);
        self.choice.follow(self.spent_here, needs, now);
    }

    fn raise_strict(
        &mut self,
        tokens: CountedTokens,
        cost: NanoUsd,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let all = self.spent.plus(tokens, cost);
        let here = self.spent_here.plus(tokens, cost);
        let undo = self.common.raise_strict(all, now)?;
        if let Err(rejection) = self.choice.raise_strict(here, now) {
            self.common.restore(undo, now);
            return Err(rejection);
        }
        Ok(())
    }

    /// Releases all reservations except those on `concurrent` limits.
    pub fn keep_in_flight(&mut self, now: Timestamp) {
        self.common.keep_in_flight(now);
        self.choice.keep_in_flight(now);
    }

    /// Releases the caller's eventual `concurrent` limits, so that its next request does not wait for one
    /// that it has abandoned. Strict limits and the provider's limits stay reserved, because the provider is
    /// still working.
    pub fn release_caller_slots(&mut self, now: Timestamp) {
        self.common.release_slots(now);
    }

    /// Returns the charges that a settlement with `actual` would have, and changes nothing.
    #[must_use]
    pub fn charges_for(&self, actual: &ActualUsage) -> Vec<Charge> {
        let common = self.common.charges_for(self.spent.added_to(actual));
        let choice = self.choice.charges_for(self.spent_here.added_to(actual));
        let earlier = self.charges.iter().cloned();
        earlier.chain(common).chain(choice).collect()
    }

    /// Replaces the reservations by the real usage, even beyond the limits:
    /// `actual` and the usage added by `add_spent`. Returns all charges, including
    /// those of earlier choices. Amounts of 0 make no charge.
    #[must_use = "charges have to be recorded, or a restart forgets them"]
    pub fn settle(mut self, actual: &ActualUsage, now: Timestamp) -> Vec<Charge> {
        self.charge_retry(now);
        let mut charges = std::mem::take(&mut self.charges);
        let common = std::mem::replace(&mut self.common, ReservationSet::empty(now));
        let choice = std::mem::replace(&mut self.choice, ReservationSet::empty(now));
        common.settle(&self.spent.added_to(actual), now, &mut charges);
        choice.settle(&self.spent_here.added_to(actual), now, &mut charges);
        charges
    }

    /// Releases everything. Returns the charges of earlier choices and of failed
    /// attempts, like `settle`.
    pub fn release(self, now: Timestamp) -> Vec<Charge> {
        self.settle(&ActualUsage::default(), now)
    }

    /// The most tokens reserved on any limit; 0 if there is no limit of tokens.
    #[must_use]
    pub fn reserved_tokens(&self) -> Tokens {
        Tokens(self.reserved_amounts(Unit::Tokens).max().unwrap_or(0))
    }

    /// The limits of requests and of tokens with the smallest fraction left, after
    /// this request's own reservation. Shadow limits are ignored.
    #[must_use]
    pub fn tightest_limits(&self, now: Timestamp) -> TightestLimits {
        let mut tightest = TightestLimits::default();
        for limit in self.limits().filter(|limit| !limit.shadow) {
            let place = match limit.id.unit {
                Unit::Requests => &mut tightest.requests,
                Unit::Tokens => &mut tightest.tokens,
                Unit::Concurrent | Unit::Usd => continue,
            };
            let standing = limit.standing(now);
            if place
                .as_ref()
                .is_none_or(|other| standing.is_tighter_than(other))
            {
                *place = Some(standing);
            }
        }
        tightest
    }

    /// Every limit that applies to this request, in the order they were checked.
    #[must_use]
    pub fn all_standings(&self, now: Timestamp) -> Vec<Standing> {
        self.limits().map(|limit| limit.standing(now)).collect()
    }

    /// Returns true if a strict limit of this unit applies and is no shadow limit.
    #[must_use]
    pub fn has_strict_limit(&self, unit: Unit) -> bool {
        self.limits().any(|limit| {
            limit.enforcement == Enforcement::Strict && limit.id.unit == unit && !limit.shadow
        })
    }

    /// Returns the limits on which the request has a reservation.
    pub fn limits(&self) -> impl Iterator<Item = &Limit> {
        self.common.limits().chain(self.choice.limits())
    }

    /// The amounts reserved on limits of `unit`.
    pub(crate) fn reserved_amounts(&self, unit: Unit) -> impl Iterator<Item = u64> {
        self.common
            .reserved_amounts(unit)
            .chain(self.choice.reserved_amounts(unit))
    }
}

#[cfg(test)]
mod tests;
