//! Budgets and rate limits, which the source stores separately from their owners.

use std::collections::{BTreeMap, BTreeSet};

use super::BifrostImport;
use crate::period::PeriodStart;
use crate::plan::{BudgetNode, Limits};
use crate::source::SourceNode;
use crate::yaml::plain;

/// Bifrost's shared list of budgets or rate limits, indexed so that each owner can look up its items.
pub(super) struct SharedList<'a> {
    nodes: &'a [SourceNode],
    /// The positions of the items, by field and value. A field is indexed at its first use.
    index: BTreeMap<&'static str, BTreeMap<&'a str, Vec<usize>>>,
}

impl<'a> SharedList<'a> {
    pub(super) fn new(nodes: &'a [SourceNode]) -> Self {
        let index = BTreeMap::new();
        Self { nodes, index }
    }

    fn positions(&mut self, field: &'static str, value: &str) -> &[usize] {
        let by_value = self.index.entry(field).or_insert_with(|| {
            let mut by_value = BTreeMap::<_, Vec<_>>::new();
            for (position, node) in self.nodes.iter().enumerate() {
                if let Some(value) = node.peek(field) {
                    by_value.entry(value).or_default().push(position);
                }
            }
            by_value
        });
        by_value.get(value).map_or(&[], Vec::as_slice)
    }
}

/// The entity in Bifrost's file whose budgets and rate limits are being converted.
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
    /// Creates an owner whose own `calendar_aligned` field decides when its periods start.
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
        let mut positions = BTreeSet::<usize>::new();
        for id in wanted {
            let found = self.budgets.positions("id", id);
            if found.is_empty() {
                self.notes.at(
                    &node.at,
                    "refers to a budget that does not exist: this spending is not limited",
                );
            }
            positions.extend(found);
        }
        if !owner.id.is_empty() {
            positions.extend(self.budgets.positions(owner.field, owner.id));
        }
        for position in positions {
            let budget = &self.budgets.nodes[position];
            budget.mark_read(&["id", owner.field]);
            self.budget(&mut limits, budget, owner.aligned);
        }
        for budget in node.items("budgets").iter().chain(node.field("budget")) {
            budget.mark_read(&["id"]);
            self.budget(&mut limits, budget, owner.aligned);
        }
        if let Some(id) = node.text("rate_limit_id") {
            match self.rate_limits.positions("id", id).first().copied() {
                Some(position) => {
                    let limit = &self.rate_limits.nodes[position];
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
            start: if aligned || own {
                PeriodStart::Calendar
            } else {
                PeriodStart::FirstUse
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
