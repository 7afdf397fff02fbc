//! Finds what was spent in the period of a budget before the budget existed.
//!
//! A new budget starts at zero. One edit of an access profile can add a budget to a million keys, so
//! budgets with the same kind of owner and the same period share one query.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_store::{SummaryOrder, SummaryQuery, UsageGroup};
use gateway_config::live::LiveConfig;
use policy::{
    CounterId, Limit, LimitCounter, ModelSelector, Period, Scope, ScopeKind, Snapshot, Timestamp,
    Unit,
};

use crate::display::money;
use crate::usage::{UsageReader, UsageUnavailable};
use crate::usage_report::MOST_ROWS;

/// The most budgets that the warnings about one change name.
const MAX_WARNINGS: usize = 20;

/// Stands for all end users, who have the same budgets.
const ANY_USER: &str = "";

/// The further groups of the query for a budget with `models`.
pub(crate) const SERVED_MODEL: [UsageGroup; 2] = [UsageGroup::Provider, UsageGroup::Model];

/// The warning if the store does not tell what was spent.
pub(crate) const UNKNOWN_SPEND: &str = "a new budget starts at zero, and Tyr cannot read all that was already spent in its period; `tyr limits opening-balance` counts earlier spend";

/// The part of the configuration in which a change may have added budgets.
#[derive(Debug)]
pub enum ChangedPart {
    Key(String),
    /// Everything except virtual keys.
    Base,
    All,
}

/// The budgets that one change has added.
#[derive(Debug)]
pub struct NewBudgets {
    before: Arc<LiveConfig>,
    after: Arc<LiveConfig>,
    /// The flag is true for budgets with `models`.
    queries: HashMap<(ScopeKind, Period, bool, Vec<UsageGroup>), SummaryQuery>,
    now: Timestamp,
}

impl NewBudgets {
    /// Compares two configurations. [`ChangedPart::All`] takes seconds if there are millions of keys.
    pub fn between(
        before: Arc<LiveConfig>,
        after: &Arc<LiveConfig>,
        part: &ChangedPart,
        now: Timestamp,
    ) -> Self {
        let mut budgets = Self {
            before,
            after: Arc::clone(after),
            queries: HashMap::new(),
            now,
        };
        let policy = &after.policy;
        let mut add = |scope: &Arc<Scope>| budgets.add(scope);
        match part {
            ChangedPart::Key(name) => policy
                .seen_key(name)
                .iter()
                .flat_map(|key| key.scopes())
                .for_each(add),
            ChangedPart::Base => policy.base_scopes().for_each(add),
            ChangedPart::All => {
                let users = policy.scope(ScopeKind::User, ANY_USER, now);
                policy.base_scopes().chain(&users).for_each(&mut add);
                policy
                    .keys()
                    .for_each(|key| key.scopes().for_each(&mut add));
            }
        }
        budgets
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queries.is_empty()
    }

    /// Ignores usage that has none of these values.
    pub(crate) fn confine(&mut self, any_of: &[(UsageGroup, String)]) {
        for query in self.queries.values_mut() {
            query.any_of = Some(any_of.to_vec());
        }
    }

    /// Returns and logs a warning for each budget that does not count earlier spend, the largest
    /// amount first. Blocks on the store.
    pub fn warn(&self, usage: &dyn UsageReader) -> Vec<String> {
        let warnings = self.describe(usage);
        for problem in &warnings {
            tracing::warn!(problem, "a new budget does not count earlier spend");
        }
        warnings
    }

    /// Like [`Self::warn`], without the log.
    pub(crate) fn describe(&self, usage: &dyn UsageReader) -> Vec<String> {
        self.warnings(usage)
            .unwrap_or_else(|error| vec![format!("{UNKNOWN_SPEND} ({error})")])
    }

    fn add(&mut self, scope: &Scope) {
        for limit in &scope.limits {
            let Some(period) = limit.id.period.filter(|_| self.is_new(limit)) else {
                continue;
            };
            let mut query = spend_query(&self.after.policy, &limit.id, period, self.now);
            if limit.id.scope == ScopeKind::User {
                query.only.clear();
            }
            if limit.models.is_some() {
                query.group_by.extend(SERVED_MODEL);
            }
            self.queries
                .entry((
                    limit.id.scope,
                    period,
                    limit.models.is_some(),
                    query.group_by.clone(),
                ))
                .and_modify(|shared| shared.only.retain(|filter| query.only.contains(filter)))
                .or_insert(query);
        }
    }

    fn is_new(&self, limit: &Limit) -> bool {
        limit.id.unit == Unit::Usd && self.before.policy.limit(&limit.id, self.now).is_none()
    }

    fn warnings(&self, usage: &dyn UsageReader) -> Result<Vec<String>, UsageUnavailable> {
        let mut uncounted = Vec::new();
        let mut has_gaps = false;
        let policy = &self.after.policy;
        for ((kind, period, is_by_model, _), query) in &self.queries {
            let summary = usage.summarise(query)?;
            let coverage = usage.coverage(query)?;
            has_gaps |= summary.has_more
                || summary.is_incomplete
                || coverage.lacks_records
                || coverage.lacks_sums;
            let mut spend = HashMap::new();
            for row in summary.rows {
                let (owner, served) = row
                    .group
                    .split_at(row.group.len() - if *is_by_model { SERVED_MODEL.len() } else { 0 });
                let names: Option<Vec<String>> = owner.iter().cloned().collect();
                let owner = names.and_then(|names| policy.scope(*kind, &names.join("/"), self.now));
                for limit in owner.iter().flat_map(|owner| &owner.limits) {
                    let is_counted = match (&limit.models, served) {
                        (None, []) => true,
                        (Some(models), [Some(provider), Some(model)]) => {
                            covers_record(policy, models, provider, model)
                        }
                        _ => false,
                    };
                    if is_counted && limit.id.period == Some(*period) && self.is_new(limit) {
                        // The limits of a plan have counters of their own.
                        let counter = LimitCounter::new(&self.before.counters);
                        let standing = Limit {
                            counter,
                            ..limit.clone()
                        }
                        .standing(self.now);
                        let (recorded, _) = spend
                            .entry(standing.id_text())
                            .or_insert((0_u64, standing.used));
                        *recorded = recorded.saturating_add(row.totals.cost_nano_usd);
                    }
                }
            }
            // A budget that was removed and added again still has its count.
            for (id, (recorded, counted)) in spend {
                if recorded > counted {
                    uncounted.push((recorded - counted, id));
                }
            }
        }
        uncounted.sort_unstable();
        let largest = uncounted.iter().rev().take(MAX_WARNINGS);
        let mut warnings = Vec::from_iter(largest.map(|(amount, id)| {
            format!(
                "the new budget {id} does not count {} that was already spent in its period; to count it, \
                 use `tyr limits opening-balance` or POST /api/limits/opening-balance",
                money(*amount)
            )
        }));
        if let more @ 1.. = uncounted.len() - warnings.len() {
            warnings.push(format!(
                "the same applies to {more} more of the new budgets"
            ));
        }
        warnings.extend(has_gaps.then(|| UNKNOWN_SPEND.to_owned()));
        Ok(warnings)
    }
}

/// Returns true if the model of a usage record is among `models`. It may no longer be configured.
pub(crate) fn covers_record(
    policy: &Snapshot,
    models: &ModelSelector,
    provider: &str,
    model: &str,
) -> bool {
    match policy.model_of(provider, model) {
        Some(id) => models.covers(policy, policy.model(id)),
        None => {
            models.covers_name(provider, model)
                || models.covers_name(provider, &gateway_protocol::vendor::model_identity(model))
        }
    }
}

/// Returns the query for what the owner of a budget has spent in its current period.
pub(crate) fn spend_query(
    policy: &Snapshot,
    id: &CounterId,
    period: Period,
    now: Timestamp,
) -> SummaryQuery {
    use UsageGroup::{Customer, Key, Model, Provider, Team, User};
    let name = &*id.entity;
    let owner = match id.scope {
        ScopeKind::Global => Vec::new(),
        ScopeKind::VirtualKey => vec![(Key, name)],
        ScopeKind::Team => vec![(Team, name)],
        ScopeKind::Customer => vec![(Customer, name)],
        ScopeKind::User => vec![(User, name)],
        // The record of a tool call names its server as the provider.
        ScopeKind::Provider | ScopeKind::McpServer => vec![(Provider, name)],
        ScopeKind::VirtualKeyProvider => {
            let (key, provider) = name.rsplit_once('/').unwrap_or_default();
            vec![(Key, key), (Provider, provider)]
        }
        ScopeKind::Model => match name.split_once('/') {
            Some((provider, model)) if policy.model_of(provider, model).is_some() => {
                vec![(Provider, provider), (Model, model)]
            }
            _ => vec![(Model, name)],
        },
    };
    let epoch = period.epoch(now);
    let range = period.start(epoch)..period.end(epoch);
    SummaryQuery {
        now,
        periods: vec![range],
        group_by: owner.iter().map(|(group, _)| group.clone()).collect(),
        only: owner
            .into_iter()
            .map(|(group, name)| (group, name.to_owned()))
            .collect(),
        any_of: None,
        limit: MOST_ROWS,
        order: SummaryOrder::HighestCost,
    }
}
