//! The metrics of fair shares.
//!
//! One scrape shows at most `MAX_SHOWN` shares: those whose demand is the largest part of their limit.
//! Each node reports its view of the whole fleet, so queries take the maximum over nodes, not the sum.

use std::cmp::Reverse;

use policy::{Snapshot, TenantShare};
use prometheus::GaugeVec;

use crate::budgets::limit_label;
use crate::factory::MetricFactory;

const MAX_SHOWN: usize = 1_000;

#[derive(Debug)]
pub(crate) struct ShareMetrics {
    demand: GaugeVec,
    share: GaugeVec,
    used: GaugeVec,
}

impl ShareMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let labels = ["limit", "scope", "name"];
        Self {
            demand: make.real_gauges("tyr_fair_demand", "A team's or key's demand on a fair limit on all nodes, in the limit's unit per window. Only the 1,000 largest demands, relative to their limits, are shown. Without `telemetry.team_metrics`, `name` is a rank.", &labels),
            share: make.real_gauges("tyr_fair_share", "Share of each team or key in `tyr_fair_demand`.", &labels),
            used: make.real_gauges("tyr_fair_used", "The part of `tyr_fair_demand` that was admitted.", &labels),
        }
    }

    pub(crate) fn refresh(&self, snapshot: &Snapshot, shows_names: bool) {
        let mut shares = Vec::new();
        for limit in snapshot.base_scopes().flat_map(|scope| &scope.limits) {
            shares.extend(limit.shares().into_iter().map(|share| (limit, share)));
        }
        shares.sort_by_cached_key(|(limit, share)| {
            Reverse(u128::from(share.demand) * 1_000_000 / u128::from(limit.amount.max(1)))
        });
        for gauges in [&self.demand, &self.share, &self.used] {
            gauges.reset();
        }
        for (rank, (limit, share)) in (1..).zip(shares.iter().take(MAX_SHOWN)) {
            let rank = (!shows_names).then_some(rank);
            self.set(&limit_label(&limit.id, rank), share, rank);
        }
    }

    /// Sets the gauges of one team's or key's share of a fair limit. If `rank` is given, it replaces the name
    /// of the team or key.
    pub(crate) fn set(&self, limit: &str, share: &TenantShare, rank: Option<usize>) {
        let name = rank.map_or_else(|| share.tenant.name.to_string(), |rank| format!("({rank})"));
        let labels = [limit, share.tenant.kind.as_str(), &name];
        self.demand
            .with_label_values(&labels)
            .set(share.demand as f64);
        self.share
            .with_label_values(&labels)
            .set(share.share as f64);
        self.used.with_label_values(&labels).set(share.used as f64);
    }
}
