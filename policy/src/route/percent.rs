//! The usage of a request's limits in percent, before the request is admitted.
//!
//! The percentage is what admission compares: settled and reserved amounts,
//! relative to the amount in effect. Shadow limits are ignored, because they
//! never refuse.

use std::sync::Arc;

use crate::applicable_scopes::{self, ApplicableScope};
use crate::limit::Limit;
use crate::model::ModelId;
use crate::scope::{Scope, Unit};
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// The highest usage among the limits of `unit` that the request cannot avoid:
/// those of the scopes common to all choices, and those of the choice with the
/// lowest maximum. 0 if there are no such limits.
pub(super) fn highest_usage_percent(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    choices: &[ModelId],
    unit: Unit,
    now: Timestamp,
) -> f64 {
    let common = of_scopes(
        applicable_scopes::for_request(snapshot, key, user),
        unit,
        now,
    );
    choices
        .iter()
        .map(|id| of_scopes(applicable_scopes::for_model(snapshot, key, *id), unit, now))
        .reduce(f64::min)
        .unwrap_or(0.0)
        .max(common)
}

fn of_scopes<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    unit: Unit,
    now: Timestamp,
) -> f64 {
    scopes
        .flat_map(ApplicableScope::limits)
        .filter(|limit| limit.id.unit == unit && !limit.shadow)
        .map(|limit| of_limit(limit, now))
        .fold(0.0, f64::max)
}

fn of_limit(limit: &Limit, now: Timestamp) -> f64 {
    let level = limit.seen_counter().level(now);
    percent(
        level.used.saturating_add(level.reserved),
        limit.amount_at(now),
    )
}

/// `part` of `whole` in percent, as close as a double can be; a limit of
/// nothing is full.
fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        return 100.0;
    }
    // Reduced to small numbers, both operands are exact as doubles.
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
