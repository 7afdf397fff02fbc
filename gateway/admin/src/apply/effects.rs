//! Adds to a plan what its changes mean for budgets, sites and current traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_store::{Traffic, TrafficResult};
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_entities::apply::{ApplyPlan, ChangeAction, PlannedApply};
use gateway_entities::{EntityKind, SiteChange};
use policy::Timestamp;

use crate::auth::AdminCaller;
use crate::budget_changes::BudgetChanges;
use crate::display::{self, counted};
use crate::response::ApiError;
use crate::{AdminContext, opening_balance, run_blocking, usage};

const RECENT_MS: u64 = 24 * 3_600_000;
/// How long a plan waits for the store to report recent traffic. It is short, because the apply may be what
/// repairs the store.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(5);
const WARNINGS_MAX: usize = 100;

pub(super) async fn complete(
    shared: &AdminContext,
    caller: &AdminCaller,
    planned: PlannedApply,
) -> Result<ApplyPlan, ApiError> {
    let (context, reader) = (shared.clone(), caller.clone());
    let compare = move || {
        let mut planned = planned;
        let shows_spend = reader
            .rights
            .contains(AdminResource::Usage, AdminOperation::Read);
        let budgets = BudgetChanges::of_apply(&planned, &context.state);
        let at_sites = context.site_warnings(
            &reader,
            SiteChange::between(&planned.before, &planned.after),
        );
        planned.plan.budgets = budgets.lines(shows_spend);
        planned.plan.warnings.extend(at_sites);
        planned.plan.warnings.extend(budgets.warnings(shows_spend));
        planned
    };
    let mut planned = run_blocking(compare).await?;
    let warnings = removals_in_use(shared, caller, &planned).await;
    planned.plan.warnings.extend(warnings);
    Ok(planned.plan)
}

/// Returns a warning for each removed key, model or provider that had requests in the last 24 hours.
async fn removals_in_use(
    shared: &AdminContext,
    caller: &AdminCaller,
    planned: &PlannedApply,
) -> Vec<String> {
    let (before, after) = (&planned.before.policy, &planned.after.policy);
    let removals = planned
        .plan
        .changes
        .iter()
        .filter(|it| it.action == ChangeAction::Remove);
    let removed = removals.filter_map(|change| {
        let kind = EntityKind::from_path(&change.kind)?;
        let is_gone = match kind {
            // A key whose value still exists was only renamed.
            EntityKind::VirtualKey => after.key(&before.seen_key(&change.name)?.hash).is_none(),
            EntityKind::Model | EntityKind::Provider => true,
            _ => false,
        };
        is_gone.then(|| ((kind, change.name.clone()), 0))
    });
    let mut requests = BTreeMap::from_iter(removed);
    if requests.is_empty() {
        return Vec::new();
    }
    let unknown = |reason: &str| {
        vec![format!(
            "cannot tell if the removed entities are still in use: {reason}"
        )]
    };
    if caller
        .scope(before, AdminResource::Usage, AdminOperation::Read)
        .is_err()
    {
        return unknown("that needs permission to read usage");
    }
    let now = shared.state.clock.now();
    let period = Timestamp(now.0.saturating_sub(RECENT_MS))..Timestamp(now.0 + 1);
    let read = async {
        opening_balance::flush_records(shared).await?;
        usage::read_as(shared, crate::ReadKind::Lookup, move |reader| {
            reader.traffic(&period)
        })
        .await
    };
    let Ok(Ok(traffic)) = tokio::time::timeout(TRAFFIC_TIMEOUT, read).await else {
        return unknown("the store does not respond");
    };
    count(&traffic, &mut requests);
    let mut in_use = Vec::from_iter(requests.into_iter().filter(|(_, count)| *count > 0));
    in_use.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let since = display::time(&traffic.period.start.to_rfc3339());
    let mut warnings = Vec::from_iter(in_use.iter().take(WARNINGS_MAX).map(
        |((kind, name), count)| {
            format!(
                "the removed {kind} '{name}' is in use: {} since {since} UTC",
                counted(*count, "request")
            )
        },
    ));
    if let more @ 1.. = in_use.len() - warnings.len() {
        warnings.push(format!("{more} more of the removed entities are in use"));
    }
    warnings
}

fn count(traffic: &Traffic, requests: &mut BTreeMap<(EntityKind, String), u64>) {
    let admitted = traffic
        .rows
        .iter()
        .filter(|row| !matches!(row.result, TrafficResult::Refused(_)));
    for row in admitted {
        let served = format!("{}/{}", row.provider, row.served_model);
        let alias = Some(row.model.clone()).filter(|name| *name != served);
        let mut used = vec![
            (EntityKind::VirtualKey, row.key.clone()),
            (EntityKind::Provider, row.provider.clone()),
            (EntityKind::Model, served),
        ];
        used.extend(alias.map(|name| (EntityKind::Model, name)));
        for entity in used {
            requests
                .entry(entity)
                .and_modify(|count| *count += row.requests);
        }
    }
}
