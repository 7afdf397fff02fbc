//! The teams, keys, budgets and sites of a run.

use std::sync::Arc;

use policy::{
    BaseConfig, CounterId, CounterTable, Enforcement, KeyHash, Limit, LimitCounter, OnTight, Scope,
    Snapshot, Team, VirtualKey,
};
use proto::site as wire;

use super::USD;
use crate::site::{ALLOWANCE_LIMIT, SiteScope, Sites, allowance_id};
use crate::testing::fixture;

/// Amounts are dollars. Keys and sites belong to the teams in turn.
#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) teams: usize,
    /// The daily budget of each key.
    pub(super) daily: Vec<u64>,
    /// The budget that all share.
    pub(super) monthly: u64,
    pub(super) allowances: Vec<u64>,
    pub(super) offline_days: u64,
}

fn scope(table: &Arc<CounterTable>, budgets: Vec<(CounterId, u64)>) -> Option<Arc<Scope>> {
    let first = budgets[0].0.clone();
    let limits = budgets.into_iter().map(|(id, amount)| Limit {
        id,
        amount,
        enforcement: Enforcement::Strict,
        models: None,
        counter: LimitCounter::new(table),
        shadow: false,
        fair: false,
        count: policy::TokenCount::Uncached,
        queue: None,
        on_tight: OnTight::Refuse,
        overridden: None,
    });
    Some(Arc::new(Scope {
        kind: first.scope,
        entity: first.entity,
        limits: limits.collect(),
    }))
}

impl Config {
    pub(super) fn one_key(daily: u64, monthly: u64, allowances: &[u64]) -> Self {
        Self {
            teams: 1,
            daily: vec![daily],
            monthly,
            allowances: allowances.to_vec(),
            offline_days: 7,
        }
    }

    pub(super) fn site(&self, site: usize) -> SiteScope {
        let terms = wire::Terms {
            name: site.to_string(),
            allowance_nano_usd: self.allowances[site] * USD,
            offline_for_ms: self.offline_days * 86_400_000,
            keeps_local_models: true,
        };
        SiteScope {
            terms,
            teams: [(site % self.teams).to_string()].into(),
            providers: [].into(),
        }
    }

    pub(super) fn sites(&self) -> Sites {
        let sites = (0..self.allowances.len())
            .map(|site| (KeyHash::new(&site.to_be_bytes()), Arc::new(self.site(site))));
        Sites(sites.collect())
    }

    /// Returns the policy of a site, or that of the hub.
    pub(super) fn policy(&self, table: &Arc<CounterTable>, site: Option<usize>) -> Snapshot {
        let is_served =
            |number: &usize| site.is_none_or(|site| site % self.teams == number % self.teams);
        let teams = (0..self.teams).filter(is_served).map(|team| Team {
            name: team.to_string().into(),
            customer: None,
            weight: 1,
            scope: None,
            tools: None,
            models: Default::default(),
        });
        let mut global = vec![(
            "global/all/usd/1M/calendar".parse().unwrap(),
            self.monthly * USD,
        )];
        global.extend(site.map(|_| (allowance_id(), ALLOWANCE_LIMIT)));
        let keys = (0..self.daily.len())
            .filter(is_served)
            .map(|key| VirtualKey {
                team: Some((key % self.teams).to_string().into()),
                scope: scope(
                    table,
                    vec![(
                        format!("virtual_key/{key}/usd/1d/calendar")
                            .parse()
                            .unwrap(),
                        self.daily[key] * USD,
                    )],
                ),
                ..fixture::key(&key.to_string())
            });
        let base = BaseConfig {
            providers: vec![fixture::provider()],
            models: vec![fixture::model()],
            teams: teams.collect(),
            global: scope(table, global),
            ..BaseConfig::default()
        };
        Snapshot::new(1, base, keys)
    }
}
