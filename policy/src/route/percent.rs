//! The usage of a request's limits in percent, before the request is admitted.
//!
//! The percentage is the settled usage, relative to the amount in effect. Reservations of tokens and money
//! do not count, because they are far larger than what most requests use. Shadow limits are ignored, because
//! they never refuse.
//!
//! A limit whose unspent rest is too small for the request counts as full. Otherwise it would refuse large
//! requests before its usage reaches the threshold of a rule, and the usage would never get there.

use super::RouteRequest;
use crate::applicable_scopes::{self, ApplicableScope};
use crate::demand::Demand;
use crate::limit::{Enforcement, Limit, OnTight};
use crate::model::ModelId;
use crate::scope::Unit;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// Returns the highest usage, in percent, among the limits of `unit` that the request cannot avoid. These are
/// the limits common to all choices, and the limits of the least loaded choice. Returns 0 without limits.
pub(super) fn highest_usage_percent(
    snapshot: &Snapshot,
    key: &VirtualKey,
    request: &RouteRequest<'_>,
    choices: &[ModelId],
    unit: Unit,
) -> f64 {
    let mut largest: Option<Demand> = None;
    let of_choices = choices.iter().map(|id| {
        let demand = (request.demand.0)(*id);
        largest = Some(largest.map_or(demand, |it| it.largest(&demand)));
        let scopes = applicable_scopes::for_model(snapshot, key, *id);
        of_scopes(scopes, unit, &demand, request.now)
    });
    let of_choices = of_choices.reduce(f64::min).unwrap_or(0.0);
    // Admission checks the common scopes with the largest demand too.
    let common = applicable_scopes::for_request(snapshot, key, request.user_scope);
    of_scopes(common, unit, &largest.unwrap_or_default(), request.now).max(of_choices)
}

fn of_scopes<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    unit: Unit,
    demand: &Demand,
    now: Timestamp,
) -> f64 {
    scopes
        .flat_map(ApplicableScope::limits)
        .filter(|limit| limit.id.unit == unit && !limit.shadow)
        .map(|limit| of_limit(limit, demand, now))
        .fold(0.0, f64::max)
}

fn of_limit(limit: &Limit, demand: &Demand, now: Timestamp) -> f64 {
    let (level, amount) = (limit.seen_counter().level(now), limit.amount_at(now));
    // A running request already counts in full on a limit of requests.
    let taken = if limit.id.unit.is_estimated() {
        level.used
    } else {
        level.used.saturating_add(level.reserved)
    };
    let left = amount.saturating_sub(taken);
    // `left` is the room of the whole cluster, because a node can still get a lease of it.
    let can_clamp = || {
        (limit.enforcement, limit.on_tight) == (Enforcement::Strict, OnTight::Clamp)
            && demand
                .max_tokens_within(limit.id.unit, limit.count, left)
                .is_some()
    };
    let has_room = limit.least(demand, now) <= left || can_clamp();
    percent(if has_room { taken } else { taken.max(amount) }, amount)
}

/// Returns `part` as a percentage of `whole`, as exactly as an `f64` allows; 100 if `whole` is 0.
fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        return 100.0;
    }
    // Reduce the fraction first, so that both operands are exact as `f64`.
    let common = common_divisor(part, whole);
    let hundredfold = u128::from(part / common) * 100;
    hundredfold as f64 / (whole / common) as f64
}

fn common_divisor(mut left: u64, mut right: u64) -> u64 {
    while right != 0 {
        (left, right) = (right, left % right);
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percents_are_exact() {
        for (part, whole, expected) in [
            (0, 100, 0.0),
            (9_899, 10_000, 98.99),
            (9_900, 10_000, 99.0),
            (9_901, 10_000, 99.01),
            // A million dollars in nano-dollars, and the largest limit.
            (989_900_000_000_000, 1_000_000_000_000_000, 98.99),
            (990_000_000_000_000, 1_000_000_000_000_000, 99.0),
            (u64::MAX, u64::MAX, 100.0),
            (u64::MAX / 5, u64::MAX, 20.0),
            (15, 10, 150.0),
            (0, 0, 100.0),
            (1, 3, 100.0 / 3.0),
        ] {
            assert_eq!(percent(part, whole), expected, "{part} of {whole}");
        }
        assert!(percent(989_999_999_999_999, 1_000_000_000_000_000) < 99.0);
        assert!(percent(990_000_000_000_001, 1_000_000_000_000_000) > 99.0);
    }
}
