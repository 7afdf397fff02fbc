//! Budgets and rate limits, which the source stores separately from their owners.

use super::BifrostImport;
use crate::period::PeriodStart;
use crate::plan::{BudgetNode, Limits};
use crate::source::SourceNode;
use crate::yaml::plain;

/// The owner of limits.
#[derive(Clone, Copy)]
pub(super) struct Owner<'a> {
    pub(super) node: &'a SourceNode,
    /// The field in which budgets refer to their owner, such as `team_id`.
    pub(super) field: &'static str,
    pub(super) id: &'a str,
    /// True if periods start at calendar boundaries.
    pub(super) aligned: bool,
}

impl<'a> Owner<'a> {
    /// An owner whose own `calendar_aligned` decides when periods start.
    pub(super) fn new(node: &'a SourceNode, field: &'static str, id: &'a str) -> Self {
        Owner {
            node,
            field,
            id,
            aligned: node.flag("calendar_aligned") == Some(true),
        }
    }
}

impl<'a> BifrostImport<'a> {
    /// Returns all limits of an owner, from the owner itself and from the shared lists.
    pub(super) fn limits(&mut self, owner: Owner<'a>) -> Limits {
        let mut limits = Limits::default();
        let node = owner.node;
        let mut wanted: Vec<&str> = node.texts("budget_ids").unwrap_or_default();
        wanted.extend(node.text("budget_id"));
        let budgets = self.budgets;
        for id in &wanted {
            if !budgets.iter().any(|budget| budget.peek("id") == Some(*id)) {
                self.notes.at(
                    &node.at,
                    "refers to a budget that does not exist: this spending is not limited",
                );
            }
        }
        for budget in budgets {
            let by_id = budget.peek("id").is_some_and(|id| wanted.contains(&id));
            let by_owner = budget.peek(owner.field) == Some(owner.id) && !owner.id.is_empty();
            if by_id || by_owner {
                budget.mark_read(&["id", owner.field]);
                self.budget(&mut limits, budget, owner.aligned);
            }
        }
        for budget in node.items("budgets").iter().chain(node.field("budget")) {
            budget.mark_read(&["id"]);
            self.budget(&mut limits, budget, owner.aligned);
        }
        if let Some(id) = node.text("rate_limit_id") {
            let limit = self
                .rate_limits
                .iter()
                .find(|limit| limit.peek("id") == Some(id));
            match limit {
                Some(limit) => {
                    limit.mark_read(&["id"]);
                    limits.append(self.rates(limit, owner.aligned));
                }
                None => self.notes.at(
                    &node.at,
                    "refers to a rate limit that does not exist: these requests are not limited",
                ),
            }
        }
        if let Some(limit) = node.field("rate_limit") {
            limit.mark_read(&["id"]);
            limits.append(self.rates(limit, owner.aligned));
        }
        limits
    }

    fn budget(&mut self, limits: &mut Limits, node: &'a SourceNode, aligned: bool) {
        let own = node.flag("calendar_aligned").unwrap_or(false);
        let fiscal = node.field("reset_config");
        let Some(amount) = node.field("max_limit") else {
            let why = "the budget is not imported: `max_limit` is missing";
            self.notes.add(node, why);
            return;
        };
        let budget = BudgetNode {
            amount,
            period: node.field("reset_duration"),
            start: match aligned || own {
                true => PeriodStart::Calendar,
                false => PeriodStart::FirstUse,
            },
            fiscal_start: fiscal
                .and_then(|fiscal| fiscal.whole("quarter_start_month"))
                .filter(|month| (1..=12).contains(month)),
            timezone: None,
        };
        limits.budget(self.notes, budget);
    }

    fn rates(&mut self, node: &'a SourceNode, aligned: bool) -> Limits {
        let mut limits = Limits::default();
        let pairs = [
            ("requests", "request_max_limit", "request_reset_duration"),
            ("tokens", "token_max_limit", "token_reset_duration"),
        ];
        for (unit, amount, period) in pairs {
            match (node.field(amount), node.field(period)) {
                (Some(amount), Some(period)) => limits.rate(self.notes, unit, amount, period),
                (Some(amount), None) => {
                    let why = "the limit is not imported: its period is missing";
                    self.notes.add(amount, why);
                }
                (None, _) => {}
            }
        }
        if node.flag("calendar_aligned") == Some(true) || aligned {
            limits.set_option("window", &plain("fixed"));
        }
        limits
    }
}
