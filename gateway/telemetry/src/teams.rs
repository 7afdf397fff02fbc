//! Traffic and cost by team.
//!
//! Teams can be created at run time, and each one adds series, so these metrics are opt-in and
//! bounded. A team gets its label with its first request and keeps it until the process ends, so
//! counters never fall. Teams beyond the bound share one label, which keeps the sums right.

use std::collections::HashSet;

use parking_lot::Mutex;
use policy::{NanoUsd, Usage};
use prometheus::IntCounterVec;

use crate::factory::MetricFactory;
use crate::series::{TOKEN_KINDS, kinds};

// In parentheses, because `other` is a likely name of a team.
const NO_TEAM: &str = "(none)";
const OTHER_TEAMS: &str = "(other)";

/// The metrics of all teams.
#[derive(Debug)]
pub struct TeamMetrics {
    labelled_teams: Mutex<HashSet<String>>,
    requests: IntCounterVec,
    tokens: IntCounterVec,
    cost: IntCounterVec,
}

/// The metrics of one team.
#[derive(Debug)]
pub struct TeamSeries<'a> {
    metrics: &'a TeamMetrics,
    label: &'a str,
}

impl TeamMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        Self {
            labelled_teams: Mutex::default(),
            requests: make.counters(
                "tyr_team_requests_total",
                "Completed and refused requests by team, with `telemetry.team_metrics`.",
                &["team", "end"],
            ),
            tokens: make.counters(
                "tyr_team_tokens_total",
                "Tokens by team, with `telemetry.team_metrics`.",
                &["team", "kind"],
            ),
            cost: make.counters(
                "tyr_team_cost_nano_usd_total",
                "Cost in nano-dollars by team, with `telemetry.team_metrics`.",
                &["team"],
            ),
        }
    }

    /// Returns the series of a team, or the shared ones if `max_teams` others have their own.
    pub fn series<'a>(&'a self, team: Option<&'a str>, max_teams: usize) -> TeamSeries<'a> {
        let label = team.map_or(NO_TEAM, |team| self.label(team, max_teams));
        TeamSeries {
            metrics: self,
            label,
        }
    }

    fn label<'a>(&self, team: &'a str, max_teams: usize) -> &'a str {
        let mut labelled = self.labelled_teams.lock();
        if !labelled.contains(team) {
            if labelled.len() >= max_teams {
                return OTHER_TEAMS;
            }
            labelled.insert(team.to_owned());
        }
        team
    }
}

impl TeamSeries<'_> {
    /// Counts one request by the reason of its end.
    pub fn request(&self, end: &'static str) {
        self.metrics
            .requests
            .with_label_values(&[self.label, end])
            .inc();
    }

    /// Adds tokens and their cost.
    pub fn usage(&self, usage: &Usage, cost: NanoUsd) {
        for (kind, amount) in TOKEN_KINDS.into_iter().zip(kinds(usage)) {
            if amount > 0 {
                self.metrics
                    .tokens
                    .with_label_values(&[self.label, kind])
                    .inc_by(amount);
            }
        }
        self.metrics
            .cost
            .with_label_values(&[self.label])
            .inc_by(cost.0);
    }
}
