//! `customers` and `teams`.

use std::collections::BTreeMap;
use std::sync::Arc;

use gateway_telemetry::tags::TeamTags;
use policy::{ModelRestriction, ScopeKind, ToolList};

use super::Checks;
use super::limit::{LimitFields, ScopePlan, check_models, scope};
use super::mcp_access::tool_restriction;
use super::names::EntityNames;
use super::provider::allow_list;
use crate::file::{AllowedProvider, ConfigFile};
use crate::index::{EntityIndex, EntityKind};
use crate::problem::FieldPath;

/// A validated team, before counters are attached to its limits.
pub(super) struct TeamPlan {
    pub(super) weight: u32,
    pub(super) customer: Option<Arc<str>>,
    pub(super) scope: ScopePlan,
    pub(super) tools: Option<ToolList>,
    pub(super) models: ModelRestriction,
}

/// A validated customer, before counters are attached to its limits.
pub(super) struct CustomerPlan {
    pub(super) scope: ScopePlan,
    pub(super) tools: Option<ToolList>,
    pub(super) models: ModelRestriction,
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
        let limits = LimitFields(&customer.rate_limits, &customer.budgets);
        check_models(checks, names, &at, limits);
        plans.push(CustomerPlan {
            scope: scope(checks, &at, ScopeKind::Customer, &customer.name, limits),
            tools: tool_restriction(checks, names, &at, customer.mcp.as_ref()),
            models: model_restriction(checks, names, &at, customer.providers.as_deref()),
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
            // The team was left out because its customer is missing.
            continue;
        }
        let limits = LimitFields(&team.rate_limits, &team.budgets);
        check_models(checks, names, &at, limits);
        plans.push(TeamPlan {
            weight: team.weight.unwrap_or(1),
            customer: team.customer.as_deref().map(Arc::from),
            scope: scope(checks, &at, ScopeKind::Team, &team.name, limits),
            tools: tool_restriction(checks, names, &at, team.mcp.as_ref()),
            models: model_restriction(checks, names, &at, team.providers.as_deref()),
        });
    }
    plans
}

/// Collects the tags of all teams. At an edge site, `api` adds the tag names of teams that the site
/// does not serve, so that clients cannot set those names either.
pub(super) fn team_tags(
    checks: &mut Checks<'_>,
    file: &ConfigFile,
    api: Option<&EntityIndex>,
) -> TeamTags {
    let mut all = TeamTags::default();
    all.names.extend(
        api.iter()
            .flat_map(|api| api.bundle().settings.team_tag_names.iter().cloned()),
    );
    for (index, team) in file
        .teams
        .iter()
        .enumerate()
        .filter(|(_, team)| !team.tags.is_empty())
    {
        let tags = super::key::tags(
            checks,
            &FieldPath::root().key("teams").index(index),
            &team.tags,
        );
        all.names.extend(tags.keys().cloned());
        all.by_team.insert(team.name.clone(), tags);
    }
    all
}

fn model_restriction(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    owner: &FieldPath,
    providers: Option<&[AllowedProvider]>,
) -> ModelRestriction {
    let resolve = |(index, AllowedProvider { name, models }): (usize, &AllowedProvider)| {
        let at = owner.key("providers").index(index);
        checks.check_provider(names, &at.key("name"), name);
        (
            name.as_str().into(),
            allow_list(checks, names, &at.key("models"), name, models),
        )
    };
    ModelRestriction(providers.map(|all| all.iter().enumerate().map(resolve).collect()))
}

/// Checks the field `teams` of a role, a prompt or a webhook.
pub(super) fn check_teams(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    owner: &FieldPath,
    teams: Option<&[String]>,
) {
    for (index, team) in teams.into_iter().flatten().enumerate() {
        if !names.has_team(team) {
            let at = owner.key("teams").index(index);
            checks.missing_name(&at, EntityKind::Team, team, names.teams.iter());
        }
    }
}
