//! Reserves all limits of a list of scopes or none of them, and builds the rejections.

#![expect(
    clippy::result_large_err,
    reason = "a refusal is moved once, into the verdict"
)]

use std::sync::Arc;
use std::time::Duration;

use super::claim::ClaimState;
use super::lease::LeaseShortfall;
use crate::applicable_scopes::ApplicableScope;
use crate::counter::CounterReservation;
use crate::decision::{CounterRef, Rejection, RejectionKind};
use crate::demand::Demand;
use crate::fair::{Caller, ShareClaim};
use crate::limit::discount::Hold;
use crate::limit::{Enforcement, Limit, OnTight};
use crate::node_refusal::NodeRefusal;
use crate::reservation::ReservationSet;
use crate::scope::Unit;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// The retry delay after a refusal whose reason is this node, not the limit.
pub(super) const TEMPORARY_RETRY: Duration = Duration::from_secs(1);

/// Reserves `demand` on every limit of `scopes`, or on none.
///
/// Shadow limits never refuse. The rejections that they would have caused are added to `shadowed`.
///
/// # Errors
/// The first limit that refused.
pub(crate) fn reserve_limits<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    caller: Caller<'_>,
    claims: &ClaimState,
    demand: &Demand,
    now: Timestamp,
    shadowed: &mut Vec<Rejection>,
) -> Result<ReservationSet, Rejection> {
    reserve_selected_limits(scopes, |_| true, caller, claims, demand, now, shadowed)
}

/// Like `reserve_limits`, but only for the limits that `is_selected` accepts.
pub(crate) fn reserve_selected_limits<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    is_selected: impl Fn(&Limit) -> bool,
    caller: Caller<'_>,
    claims: &ClaimState,
    demand: &Demand,
    now: Timestamp,
    shadowed: &mut Vec<Rejection>,
) -> Result<ReservationSet, Rejection> {
    let mut reservations = ReservationSet::empty(now);
    for applicable in scopes {
        let scope = applicable.scope;
        let limits = applicable.indexed_limits();
        for (index, limit) in limits.filter(|(_, limit)| is_selected(limit)) {
            if let Some(rejection) = node_rejection(limit, demand, now) {
                reservations.release(now);
                return Err(rejection);
            }
            let claim = ShareClaim::new(limit, caller, demand, now);
            let allowance = limit.output_allowance(demand, || claims.left_by_peers(limit), now);
            let mut hold = limit.hold(demand, allowance, now);
            let is_held_back = is_held_back(limit, caller.key, claims, hold.amount, now);
            let mut rejection = match &claim {
                Some(claim) if claim.exceeds_share(now) => {
                    share_rejection(limit, claim, demand, hold.amount, now)
                }
                _ if is_held_back => queue_rejection(limit, demand, hold.amount, now),
                _ => match reserve_limit(limit, demand, &mut hold, now) {
                    Ok(reservation) => {
                        let Some(left) = claims.denial(limit, hold.amount) else {
                            if allowance.is_some() && claims.left_by_peers(limit).is_none() {
                                spare_if_alone(limit, demand, &mut hold, now);
                            }
                            let share = claim.map(ShareClaim::reserve);
                            reservations.push(scope, index, reservation, share, hold);
                            continue;
                        };
                        limit.counter().release(reservation, now);
                        let mut rejection = reject(limit, demand, hold.amount, now);
                        rejection.reduce_to(left);
                        rejection
                    }
                    Err(amount) => reject(limit, demand, amount, now),
                },
            };
            if !limit.shadow && rejection.share.is_none() && !is_held_back {
                ask_for_lease(&mut rejection, limit, hold.amount, Some(*demand), now);
                claims.ask_peers(&mut rejection, limit, &hold, now);
            }
            if let Some(claim) = claim {
                claim.record_refusal(&mut rejection);
            }
            if !limit.shadow {
                reservations.release(now);
                return Err(rejection);
            }
            shadowed.push(rejection);
            let reservation = limit.counter().force_reserve(hold.amount, now);
            reservations.push(scope, index, reservation, None, hold);
        }
    }
    Ok(reservations)
}

/// Returns true if a request for `amount` does not fit beside the waiting requests that are ahead of it. These
/// hold back at most half of a rate limit, or of what a budget has left, so that they cannot stall the others.
#[inline]
fn is_held_back(
    limit: &Limit,
    key: &VirtualKey,
    claims: &ClaimState,
    amount: u64,
    now: Timestamp,
) -> bool {
    let Some(queue) = &limit.queue else {
        return false;
    };
    let only_key = (!queue.delays_other_keys).then_some(&*key.name);
    let claimed = limit.counter().claimed_ahead(claims.seniority, only_key);
    if claimed == 0 || amount == 0 {
        return false;
    }
    let room = limit.counter().room(limit.bound(now), now);
    let spent = match limit.id.unit {
        Unit::Usd if !room.is_quota => limit.counter().level(now).used,
        _ => 0,
    };
    let kept = claimed.min(room.amount.saturating_sub(spent).div_ceil(2));
    amount.saturating_add(kept) > room.free
}

/// Builds the rejection for a request that must leave room for waiting ones.
fn queue_rejection(limit: &Limit, demand: &Demand, amount: u64, now: Timestamp) -> Rejection {
    let rejection = reject(limit, demand, amount, now);
    if amount > rejection.remaining {
        return rejection;
    }
    Rejection {
        is_behind_queue: true,
        max_tokens_left: None,
        node_refusal: None,
        remaining: 0,
        retry_after: rejection.retry_after.max(TEMPORARY_RETRY),
        ..rejection
    }
}

/// Reserves `demand` on every limit of `scopes`, even beyond the limits.
pub(super) fn force_limits<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    demand: &Demand,
    now: Timestamp,
) -> ReservationSet {
    let mut reservations = ReservationSet::empty(now);
    for applicable in scopes {
        let scope = applicable.scope;
        for (index, limit) in applicable.indexed_limits() {
            limit.counter().record_bound(limit.bound(now));
            let hold = limit.hold(demand, None, now);
            let reservation = limit.counter().force_reserve(hold.amount, now);
            reservations.push(scope, index, reservation, None, hold);
        }
    }
    reservations
}

/// Reserves the amount of `hold`. If that does not fit and no other request has a reservation, it tries a
/// smaller amount, down to the likely usage. If the limit has no room, the error is the amount that the
/// request needs.
fn reserve_limit(
    limit: &Limit,
    demand: &Demand,
    hold: &mut Hold,
    now: Timestamp,
) -> Result<CounterReservation, u64> {
    let (counter, bound) = (limit.counter(), limit.bound(now));
    if let Some(reservation) = counter.reserve(hold.amount, bound, now) {
        return Ok(reservation);
    }
    let amount = limit.amount_if_alone(demand, hold.amount, now);
    if amount == hold.amount {
        return Err(amount);
    }
    let reservation = counter.reserve(amount, bound, now).ok_or(amount)?;
    hold.lower_to(amount, counter);
    Ok(reservation)
}

/// Lets a request keep its `max_tokens` if the counter has no other reservation. This is checked after
/// reserving, so of two simultaneous requests at least one sees the other.
fn spare_if_alone(limit: &Limit, demand: &Demand, hold: &mut Hold, now: Timestamp) {
    let counter = limit.counter();
    if counter.level(now).reserved <= hold.amount {
        let beyond = limit.worst_case(demand) - limit.worst_case_within(demand, hold.allowance);
        hold.keep_max_tokens(beyond, counter);
    }
}

/// The refusal that a request of `key` would get from `limit`. Records nothing.
pub(super) fn preview_rejection(
    limit: &Limit,
    key: &VirtualKey,
    demand: &Demand,
    now: Timestamp,
) -> Option<Rejection> {
    let claim = ShareClaim::preview(limit, key, demand, now);
    let amount = limit.preview_hold(demand, now);
    match claim {
        Some(claim) if claim.exceeds_share(now) => {
            Some(share_rejection(limit, &claim, demand, amount, now))
        }
        _ => node_rejection(limit, demand, now).or_else(|| {
            let fits = limit.counter().fits(amount, limit.bound(now), now);
            (!fits).then(|| reject(limit, demand, amount, now))
        }),
    }
}

/// The refusal of a strict limit that this node cannot keep: it is paused, or it is a budget whose spend the
/// node cannot record.
fn node_rejection(limit: &Limit, demand: &Demand, now: Timestamp) -> Option<Rejection> {
    if limit.enforcement != Enforcement::Strict || limit.shadow {
        return None;
    }
    let is_unrecorded = limit.id.unit == Unit::Usd && limit.table().is_disk_full();
    let pause = limit.table().strict_pause().map(NodeRefusal::Paused);
    let cause = is_unrecorded.then_some(NodeRefusal::DiskFull).or(pause)?;
    let requested = limit.worst_case(demand);
    (requested > 0).then(|| Rejection {
        node_refusal: Some(cause),
        retry_after: TEMPORARY_RETRY,
        ..refusal(limit, requested, requested, rejection_kind(limit), now)
    })
}

/// Builds the refusal for a team or key that has used up its share of a fair limit. Neither a lease nor a
/// shorter response would help.
fn share_rejection(
    limit: &Limit,
    claim: &ShareClaim<'_>,
    demand: &Demand,
    amount: u64,
    now: Timestamp,
) -> Rejection {
    let of_limit = refusal(
        limit,
        amount,
        limit.least(demand, now),
        rejection_kind(limit),
        now,
    );
    Rejection {
        share: Some(Box::new(claim.share(now))),
        node_refusal: None,
        remaining: 0,
        retry_after: claim.retry_after(now).max(of_limit.retry_after),
        ..of_limit
    }
}

/// Returns the kind of rejection to report when this limit has no room.
fn rejection_kind(limit: &Limit) -> RejectionKind {
    match limit.id.unit {
        Unit::Usd => RejectionKind::Budget,
        _ => RejectionKind::RateLimit,
    }
}

/// Builds the rejection for a request that needs `amount` of `limit` and does not fit.
fn reject(limit: &Limit, demand: &Demand, amount: u64, now: Timestamp) -> Rejection {
    let (least, ceiling) = (limit.least(demand, now), limit.ceiling(now));
    let is_strict = limit.enforcement == Enforcement::Strict;
    let kind = if is_strict && limit.id.unit.is_estimated() && least > ceiling {
        RejectionKind::TooLargeForLimit {
            max_tokens_that_fits: demand.max_tokens_within(limit.id.unit, limit.count, ceiling),
        }
    } else {
        rejection_kind(limit)
    };
    let mut rejection = refusal(limit, amount, least, kind, now);
    if is_strict {
        let left = limit.left(limit.counter(), &limit.counter().level(now), now);
        let output_within = |amount| demand.max_tokens_within(limit.id.unit, limit.count, amount);
        rejection.max_tokens_left = output_within(left);
        // Once the running requests have ended, this one can be shortened to what they leave.
        let unspent = rejection.limit.saturating_sub(rejection.used);
        if limit.on_tight == OnTight::Clamp
            && rejection.reserved > 0
            && output_within(unspent).is_some()
        {
            rejection.kind = rejection_kind(limit);
            rejection.least = rejection.least.min(unspent);
        }
    }
    rejection
}

/// Builds the rejection of a request that fits the limit, but whose amount the peers must confirm first.
pub(super) fn unconfirmed_rejection(limit: &Limit, amount: u64, now: Timestamp) -> Rejection {
    refusal(limit, amount, amount, rejection_kind(limit), now)
}

/// Builds the rejection for a reservation that cannot be raised to `total`.
pub(crate) fn top_up_rejection(
    limit: &Limit,
    reservation: &CounterReservation,
    total: u64,
    now: Timestamp,
) -> Rejection {
    let mut rejection = refusal(limit, total, total, rejection_kind(limit), now);
    if !limit.counter().has_ended(reservation, now) {
        let more = total.saturating_sub(limit.counter().current_amount(reservation, now));
        ask_for_lease(&mut rejection, limit, more, None, now);
    }
    rejection
}

/// Adds the missing lease to a rejection if a lease of `amount` may still be granted, so that the caller can
/// fetch it and try again. Otherwise it notes the `max_tokens` that would fit.
fn ask_for_lease(
    rejection: &mut Rejection,
    limit: &Limit,
    amount: u64,
    demand: Option<Demand>,
    now: Timestamp,
) {
    let (counter, bound) = (limit.counter(), limit.bound(now));
    if !counter.is_leased(bound) {
        return;
    }
    let left = counter
        .attainable(bound, now)
        .saturating_sub(counter.own_total(now));
    if amount <= left {
        rejection.node_refusal = Some(NodeRefusal::NoLease);
        rejection.shortfall = Some(Box::new(LeaseShortfall::new(limit, amount, demand)));
        rejection.max_tokens_left = None;
    } else {
        rejection.max_tokens_left =
            demand.and_then(|it| it.max_tokens_within(limit.id.unit, limit.count, left));
    }
}

/// Builds a rejection from the limit's current usage. `requested` is the amount that the request needs now,
/// and `least` is the amount that it needs if no other request is running.
fn refusal(
    limit: &Limit,
    requested: u64,
    least: u64,
    kind: RejectionKind,
    now: Timestamp,
) -> Rejection {
    let level = limit.counter().level(now);
    let amount = limit.amount_at(now);
    let taken = match kind {
        RejectionKind::TooLargeForLimit { .. } => 0,
        _ => level.used.saturating_add(level.reserved),
    };
    let needed = match limit.enforcement {
        // A reservation on an eventual limit is capped to the limit.
        Enforcement::Eventual => requested.min(amount).max(1),
        Enforcement::Strict => requested.max(1),
    };
    let spare = amount.checked_sub(taken.saturating_add(needed));
    let node_refusal = spare.and_then(|_| limit.counter().node_refusal(limit.bound(now)));
    let retry_after = if node_refusal.is_some() {
        TEMPORARY_RETRY
    } else {
        let wanted = least.min(limit.ceiling(now)).max(1);
        limit.counter().retry_after(wanted, limit.bound(now), now)
    };
    // The request's likely usage may fit already, but it must still wait for running requests to end.
    let retry_after = if requested > least && level.reserved > 0 {
        retry_after.max(TEMPORARY_RETRY)
    } else {
        retry_after
    };
    Rejection {
        kind,
        scope: limit.id.scope,
        entity: Arc::clone(&limit.id.entity),
        unit: limit.id.unit,
        count: limit.count,
        period: limit.id.period,
        window: limit.id.window,
        name: limit.id.name.clone(),
        enforcement: limit.enforcement,
        on_tight: limit.on_tight,
        queue: limit.queue,
        queued_counter: limit.queue.map(|_| CounterRef(Arc::clone(limit.counter()))),
        is_behind_queue: false,
        max_tokens_left: None,
        shortfall: None,
        claim: Vec::new(),
        has_other_choices: false,
        share: None,
        unmet_demand: None,
        node_refusal,
        limit: amount,
        remaining: limit.left(limit.counter(), &level, now),
        used: level.used,
        reserved: level.reserved,
        requested,
        least,
        retry_after,
        resets_at: level.resets_at,
    }
}
