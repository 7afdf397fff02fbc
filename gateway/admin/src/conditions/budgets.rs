//! The conditions of budgets.
//!
//! A budget refuses requests before it is spent: as soon as a request's reservation does not fit. A
//! percentage cannot show that, so this module compares the remainder of a budget with the amount that its
//! latest refused request needed. The store logs the refusals of all nodes.
//!
//! For example, a budget of $100 has $3 left, and has refused a request that needed $5. It is reported as
//! refusing at 97 %. After a raise to $110, the $5 fit again, and the condition ends.

use std::collections::BTreeMap;
use std::time::Duration;

use gateway_config::file::AlertKind;
use policy::{CounterId, Limit, ScopeKind, Snapshot, Standing, Timestamp, Unit};

use super::Condition;

/// The `Condition::reason` of a budget that has reached one of the percentages in `THRESHOLDS`.
pub const THRESHOLD: &str = "budget_threshold";

/// The `Condition::reason` of a budget that refuses requests.
pub const REFUSING: &str = "budget_refusing";

/// How long a refused request keeps its budget reported as refusing.
pub const REFUSAL_WINDOW: Duration = Duration::from_secs(3_600);

/// The used percentages that are reported.
const THRESHOLDS: [u64; 5] = [100, 99, 95, 80, 50];

/// Returns the budgets that refuse requests now: the `candidates` that are used up, and those that still have
/// too little left for one of `refusals`. Each refusal is the id of a limit and the amount that the request
/// needed.
pub fn find_refusing<'a>(
    policy: &Snapshot,
    candidates: impl Iterator<Item = &'a Limit>,
    refusals: impl Iterator<Item = (&'a str, u64)>,
    now: Timestamp,
) -> Vec<Limit> {
    let mut found = BTreeMap::new();
    let mut check = |limit: &Limit, needed: u64| {
        if limit.id.unit == Unit::Usd && !limit.shadow {
            let standing = limit.standing(now);
            if standing.limit.saturating_sub(standing.used) < needed {
                found.insert(standing.id_text(), limit.clone());
            }
        }
    };
    candidates.for_each(|limit| check(limit, 1));
    for (id, needed) in refusals {
        let Ok(id) = id.parse::<CounterId>() else {
            continue;
        };
        let owner = policy.scope(id.scope, &id.entity, now);
        let limits = owner.iter().flat_map(|owner| &owner.limits);
        limits
            .filter(|limit| limit.id.without_generation() == id.without_generation())
            .for_each(|limit| check(limit, needed));
    }
    found.into_values().collect()
}

/// Describes a budget that refuses requests.
pub fn refusing(limit: &Limit, now: Timestamp) -> Condition {
    let standing = limit.standing(now);
    let name = standing.id_text();
    let percent = percent_used(&standing);
    let (level, text) = if percent >= 100 {
        let until = standing.next_reset().map(|reset| format!(" until {reset}"));
        (
            "100",
            format!("Budget {name} is used up{}.", until.unwrap_or_default()),
        )
    } else {
        (
            "refusing",
            format!(
                "Budget {name} is {percent} % used, and refuses requests that need more than the rest."
            ),
        )
    };
    // After a raise or a reset, a budget can run out again in the same period.
    let mut id = format!(
        "budget {name} {level} {} {}",
        period_of(&standing),
        standing.limit
    );
    if limit.id.generation > 0 {
        id = format!("{id} {}", limit.id.generation);
    }
    Condition {
        // Send no alert for end users, who reach their budgets every day, or for a budget of zero, which is
        // meant to refuse.
        is_silent: standing.scope == ScopeKind::User || (standing.limit == 0 && standing.used == 0),
        ..Condition::new(AlertKind::Budget, REFUSING, &name, id, text)
    }
}

/// Describes the highest percentage that a budget has reached, unless it is spent and refuses.
pub fn threshold(limit: &Limit, now: Timestamp) -> Option<Condition> {
    let standing = limit.standing(now);
    let percent = percent_used(&standing);
    let reached = THRESHOLDS
        .iter()
        .position(|threshold| percent >= u128::from(*threshold))?;
    let name = standing.id_text();
    let threshold = THRESHOLDS[reached];
    let text = match threshold {
        100 => {
            return limit.shadow.then(|| Condition {
                reason: THRESHOLD.to_owned(),
                ..refusing(limit, now)
            });
        }
        95.. => format!(
            "Budget {name} is {threshold} % used. Requests that need more than the rest are refused."
        ),
        _ => format!("Budget {name} is {threshold} % used."),
    };
    let id = |threshold: &u64| format!("budget {name} {threshold} {}", period_of(&standing));
    Some(Condition {
        // Send no alert for personal budgets: five messages for each of hundreds of people would hide other
        // alerts.
        is_silent: standing.scope == ScopeKind::Person,
        included_in: THRESHOLDS[..reached].iter().map(id).collect(),
        ..Condition::new(AlertKind::Budget, THRESHOLD, &name, id(&threshold), text)
    })
}

fn percent_used(standing: &Standing) -> u128 {
    u128::from(standing.used) * 100 / u128::from(standing.limit.max(1))
}

/// Returns a number that identifies the budget's period in alert ids. Prepaid credit has no period, so its
/// amount is used, and its alerts repeat after each change of the amount.
fn period_of(standing: &Standing) -> u64 {
    standing
        .next_reset()
        .map_or(standing.limit, Timestamp::millis)
}
