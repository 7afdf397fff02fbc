//! `tyr apply --watch`: undoes an apply that harms traffic.
//!
//! A watch is part of the stored record of its apply, and is written in the same transaction. So it
//! outlives the command and any node. `reach` records what the apply can have caused, `task` reads the
//! cluster's traffic from the store, and `decision` compares it with the traffic before the apply.
//! `reporters` makes sure that no traffic is missing. A harmful apply is undone by the same rollback that
//! an operator would use.

mod decision;
mod reach;
mod reporters;
mod task;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use gateway_config::file::{AlertKind, DurationText};
use gateway_config::live::LiveConfig;
use gateway_entities::apply::{ApplyRecord, PlannedApply};
use policy::{ScopeKind, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::reach::{ChangeReach, EVERYBODY};
use self::reporters::Reporters;
pub use self::task::run;
use crate::budget_changes::BudgetChanges;
use crate::conditions::Condition;
use crate::{AdminState, display};

/// The allowed lengths of a watch. The store keeps per-second refusal counts only a little longer than the
/// maximum.
const LENGTHS: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3_600);
/// How long after the planned end of its watch a harmful apply is reported.
const REPORTED_FOR: Duration = Duration::from_secs(3_600);
const BUDGET_CAUSES: &[&str] = &["budget", "larger_than_limit"];

/// The refusals that a replay has predicted, by owner and cause.
pub(crate) type PredictedRefusals = BTreeMap<String, BTreeMap<String, u64>>;

/// The observation of traffic after one apply, which undoes the apply if it does harm. Field names are part
/// of the stored format.
#[derive(Debug, Serialize, Deserialize)]
pub struct Watch {
    pub state: WatchState,
    /// The reason for the state. Empty while the watch is open.
    pub finding: String,
    from_ms: u64,
    until_ms: u64,
    /// Whose requests the apply can make fail, and in which ways. Dropped when the watch ends.
    #[serde(default)]
    reach: ChangeReach,
    /// The nodes and sites whose traffic is needed. Dropped when the watch ends.
    #[serde(default)]
    reporters: Reporters,
}

/// Whether a watch is still open, or else its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchState {
    Watching,
    Passed,
    Inconclusive,
    Undone,
    /// The apply did harm, and the rollback failed or was partial.
    Harmful,
    /// Failures rose, but not in a way that the apply can cause. The apply is not undone.
    FailuresRose,
    /// The traffic of a node or site did not reach the store in time. The apply is not undone.
    Unknown,
    /// An operator rolled the apply back during the watch.
    Cancelled,
}

/// The duration given for `--watch` is malformed or outside `LENGTHS`.
#[derive(Debug, thiserror::Error)]
#[error("a watch lasts from 5s to 1h, written like 90s or 5m")]
pub struct InvalidLength;

/// Parses the duration of a watch, such as `90s` or `5m`. It must be from 5 seconds to an hour.
pub fn parse_length(text: &str) -> Result<Duration, InvalidLength> {
    let length = DurationText::parse(text).map(|length| length.get());
    length
        .filter(|length| LENGTHS.contains(length))
        .ok_or(InvalidLength)
}

impl Watch {
    pub(crate) fn open(
        planned: &PlannedApply,
        predicted: &PredictedRefusals,
        state: &AdminState,
        length: Duration,
    ) -> Self {
        let now = state.clock.now();
        let mut reach = ChangeReach::default();
        for change in &planned.plan.changes {
            reach.add(change, &planned.before.policy, &planned.after.policy);
        }
        for budget in BudgetChanges::of_apply(planned, state).spent() {
            let owner = match (budget.id.virtual_key(), budget.id.scope) {
                (Some(key), _) => format!("key {key}"),
                (None, ScopeKind::Team) => format!("team {}", budget.id.entity),
                (None, ScopeKind::Customer) => format!("customer {}", budget.id.entity),
                (None, _) => EVERYBODY.to_owned(),
            };
            reach.announce(&owner, BUDGET_CAUSES);
        }
        for (owner, causes) in predicted {
            for cause in causes.keys() {
                match Vec::from_iter(cause.splitn(3, ' '))[..] {
                    ["limit", ..] if cause.contains("/usd/") => {
                        reach.announce(owner, BUDGET_CAUSES)
                    }
                    ["limit", ..] => reach.announce(owner, &["rate_limit", "larger_than_limit"]),
                    ["model", ..] => reach.announce(owner, &["forbidden", "model_not_found"]),
                    ["key", name, _] => {
                        reach.ended_keys.insert(name.to_owned());
                    }
                    _ => {}
                }
            }
        }
        Self {
            state: WatchState::Watching,
            finding: String::new(),
            from_ms: now.0,
            until_ms: now.plus(length).0,
            reach,
            reporters: Reporters::at_start(state),
        }
    }

    /// Reads the watch from the stored record of an apply. Returns `None` if the apply was not watched.
    pub fn of(record: &ApplyRecord) -> Option<Self> {
        Self::deserialize(record.watch.as_ref()?).ok()
    }

    pub fn is_open(&self) -> bool {
        self.state == WatchState::Watching
    }

    /// Describes the state of the watch in one line.
    pub fn summary(&self) -> String {
        let finding = &self.finding;
        match self.state {
            WatchState::Watching => format!(
                "watched until {} UTC",
                display::time(&Timestamp(self.until_ms).to_rfc3339())
            ),
            WatchState::Passed | WatchState::Inconclusive => format!("kept: {finding}"),
            WatchState::Undone => format!("undone: {finding}"),
            WatchState::Harmful => format!("harmful and not fully undone: {finding}"),
            WatchState::FailuresRose => format!("not undone, although failures rose: {finding}"),
            WatchState::Cancelled | WatchState::Unknown => format!("not judged: {finding}"),
        }
    }

    /// Returns the stored form of this watch after it has ended with `state`.
    fn closed(&self, state: WatchState, finding: &str) -> Value {
        json!({"state": state, "finding": finding, "from_ms": self.from_ms, "until_ms": self.until_ms})
    }
}

/// Removes the watch's internal fields from a record before it is shown. They may list thousands of keys.
pub(crate) fn hide_reach(record: &mut ApplyRecord) {
    if let Some(Value::Object(watch)) = &mut record.watch {
        watch.remove("reach");
        watch.remove("reporters");
    }
}

/// Returns a condition for each source (the name under which files are applied) whose latest apply was
/// harmful. Even after a rollback, the source's files still have the fault.
pub fn conditions(live: &LiveConfig, now: Timestamp) -> Vec<Condition> {
    let mut sources = BTreeSet::new();
    let mut latest = gateway_entities::apply::applies(live);
    latest.retain(|record| record.undoes.is_none() && sources.insert(record.source.clone()));
    let conditions = latest.iter().filter_map(|record| {
        let watch = Watch::of(record)?;
        let is_harmful = matches!(watch.state, WatchState::Undone | WatchState::Harmful);
        (is_harmful && now < Timestamp(watch.until_ms).plus(REPORTED_FOR)).then(|| {
            let text = format!(
                "Apply {} of source {} is {}.",
                record.id,
                record.source,
                watch.summary()
            );
            Condition::new(
                AlertKind::Node,
                "apply_harmful",
                &record.source,
                format!("apply {}", record.id),
                text,
            )
        })
    });
    conditions.collect()
}
