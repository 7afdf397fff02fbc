//! Warns of budgets that a proposed file lowers to their spend or below.
//!
//! A counter keeps its usage when its limit changes, so such a budget refuses requests as soon as the
//! file is applied. The check reads the node's own counters, and needs no replay.

use gateway_config::live::LiveConfig;
use policy::{CounterId, Limit, LimitCounter, Snapshot, Timestamp, Unit};

use crate::display::money;

/// One edit of an access profile can lower the budgets of a million keys.
const WARNINGS_MAX: usize = 20;

/// A budget that would refuse requests.
pub(crate) struct SpentBudget {
    pub(crate) id: CounterId,
    label: String,
    used: u64,
    amount: u64,
    is_overridden: bool,
}

pub(crate) fn find(live: &LiveConfig, proposed: &Snapshot, now: Timestamp) -> Vec<SpentBudget> {
    let mut spent = Vec::new();
    for id in live.counters.ids(|id| id.unit == Unit::Usd) {
        let Some(budget) = proposed.limit(&id, now).filter(|budget| !budget.shadow) else {
            continue;
        };
        let amount = budget.amount;
        let is_lowered = live
            .policy
            .limit(&id, now)
            .is_none_or(|old| old.shadow || old.amount > amount);
        let standing = Limit {
            counter: LimitCounter::new(&live.counters),
            ..budget
        }
        .standing(now);
        if is_lowered && standing.used >= amount {
            spent.push(SpentBudget {
                id: id.clone(),
                label: standing.id_text(),
                used: standing.used,
                amount,
                is_overridden: standing.overridden,
            });
        }
    }
    spent
}

/// Returns the warnings, the largest spend first. They state the spend only with `shows_spend`.
pub(crate) fn warnings(
    live: &LiveConfig,
    proposed: &Snapshot,
    shows_spend: bool,
    now: Timestamp,
) -> Vec<String> {
    let mut spent = find(live, proposed, now);
    spent.sort_by_cached_key(|budget| (budget.used, budget.label.clone()));
    let mut warnings = Vec::new();
    for SpentBudget {
        label,
        used,
        amount,
        is_overridden,
        ..
    } in spent.iter().rev().take(WARNINGS_MAX)
    {
        let spend = if shows_spend {
            money(*used)
        } else {
            "at least that".to_owned()
        };
        let start = if *is_overridden {
            "when its override ends"
        } else {
            "at once"
        };
        warnings.push(format!("the budget {label} would be {}, but {spend} is already spent: it would refuse requests {start}", money(*amount)));
    }
    if spent.len() > WARNINGS_MAX {
        warnings.push(format!(
            "the same applies to {} more of the lowered budgets",
            spent.len() - WARNINGS_MAX
        ));
    }
    warnings
}
