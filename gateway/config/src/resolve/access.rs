//! `customers` and `teams`.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{ScopeKind, ToolList};

use super::Checks;
use super::limit::{ScopePlan, scope};
use super::mcp_access::tool_restriction;
use super::names::EntityNames;
use crate::file::ConfigFile;
use crate::problem::FieldPath;

/// A team without its counters.
pub(super) struct TeamPlan {
    pub(super) customer: Option<Arc<str>>,
    pub(super) scope: ScopePlan,
    pub(super) tools: Option<ToolList>,
}

/// A customer without its counters.
pub(super) struct CustomerPlan {
    pub(super) scope: ScopePlan,
    pub(super) tools: Option<ToolList>,
}

pub(super) fn customers(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> Vec<CustomerPlan> {
    let all = FieldPath::root().key("customers");
    let mut seen = BTreeMap::new();
    let mut plans = Vec::with_capacity(file.customers.len());
    for (index, customer) in file.customers.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "customer", &customer.name, &at.key("name"));
        let kind = ScopeKind::Customer;
        plans.push(CustomerPlan {
            scope: scope(
                checks,
                &at,
                kind,
                &customer.name,
                &customer.rate_limits,
                &customer.budgets,
            ),
            tools: tool_restriction(checks, names, &at, customer.mcp.as_ref()),
        });
    }
    plans
}

pub(super) fn teams(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> Vec<TeamPlan> {
    let all = FieldPath::root().key("teams");
    let mut seen = BTreeMap::new();
    let mut plans = Vec::with_capacity(file.teams.len());
    for (index, team) in file.teams.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "team", &team.name, &at.key("name"));
        if !names.has_team(&team.name) {
            // Its customer is missing.
            continue;
        }
        plans.push(TeamPlan {
            customer: team.customer.as_deref().map(Arc::from),
            scope: scope(
                checks,
                &at,
                ScopeKind::Team,
                &team.name,
                &team.rate_limits,
                &team.budgets,
            ),
            tools: tool_restriction(checks, names, &at, team.mcp.as_ref()),
        });
    }
    plans
}
