//! Remembers when each condition began, and which conditions ended recently.
//!
//! An on-call engineer often arrives after the recovery, and needs to see what was wrong. Each update
//! compares the current conditions with the previous ones. The history keeps the last 20 ended conditions
//! for a day, each at most once. It is in the node's memory, so a restart empties it.
//!
//! For example, two conditions begin at second 100. One ends at second 105 and is dropped, because it
//! lasted less than 10 s. The other ends at second 110, and is listed with both times.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// Conditions that end sooner, as during a rollout, are not added to the history.
const MIN_DURATION: Duration = Duration::from_secs(10);
const RETENTION: Duration = Duration::from_hours(24);
const MAX_RESOLVED: usize = 20;

/// A condition that no longer holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedCondition {
    #[serde(flatten)]
    pub condition: Condition,
    /// When the condition ended.
    pub until: String,
}

#[derive(Debug, Default)]
pub struct ConditionHistory {
    /// The current conditions with their start times, by `Condition::key`.
    open: BTreeMap<String, (Condition, Timestamp)>,
    /// The ended conditions with their end times, the latest first.
    resolved: VecDeque<(Condition, Timestamp)>,
}

impl ConditionHistory {
    /// Records which conditions have begun or ended since the previous call.
    pub(super) fn update(&mut self, current: Vec<Condition>, now: Timestamp) {
        let mut ended = std::mem::take(&mut self.open);
        for condition in current {
            let key = condition.key();
            let known = ended.remove(&key).map(|(_, since)| since);
            let stated = condition.since.as_deref().and_then(Timestamp::from_rfc3339);
            let since = known.into_iter().chain(stated).min().unwrap_or(now);
            self.open.insert(key, (condition, since));
        }
        for (key, (mut condition, since)) in ended {
            if now.since(since) >= MIN_DURATION {
                // List a flapping condition only once, so that it does not displace other conditions.
                self.resolved.retain(|(earlier, _)| earlier.key() != key);
                condition.since = Some(since.to_rfc3339());
                self.resolved.push_front((condition, now));
                self.resolved.truncate(MAX_RESOLVED);
            }
        }
        self.resolved
            .retain(|(_, until)| now.since(*until) < RETENTION);
    }

    /// Sets `since` of each condition to its known start, or else to `now`.
    pub(crate) fn date(&self, conditions: &mut [Condition], now: Timestamp) {
        for condition in conditions {
            let known = self.open.get(&condition.key());
            let known = known.map(|(_, since)| since.to_rfc3339());
            let since = known.or(condition.since.take());
            condition.since = Some(since.unwrap_or_else(|| now.to_rfc3339()));
        }
    }

    /// Returns the conditions that have ended lately, the latest first.
    pub(crate) fn resolved(&self) -> impl Iterator<Item = ResolvedCondition> {
        self.resolved
            .iter()
            .map(|(condition, until)| ResolvedCondition {
                condition: condition.clone(),
                until: until.to_rfc3339(),
            })
    }
}

#[cfg(test)]
mod tests {
    use gateway_config::file::AlertKind;

    use super::*;

    fn condition(id: impl ToString) -> Condition {
        Condition::new(AlertKind::Node, "store", "", id.to_string(), String::new())
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000)
    }

    #[test]
    fn a_lasting_condition_is_kept_for_a_day_with_its_beginning_and_end() {
        let mut history = ConditionHistory::default();
        history.update(vec![condition("lasting"), condition("blip")], at(100));
        let mut current = vec![condition("lasting")];
        history.update(current.clone(), at(105));
        history.date(&mut current, at(106));
        assert_eq!(current[0].since, Some(at(100).to_rfc3339()));
        history.update(Vec::new(), at(110));
        let expected = ResolvedCondition {
            condition: current.remove(0),
            until: at(110).to_rfc3339(),
        };
        assert_eq!(Vec::from_iter(history.resolved()), [expected]);
        history.update(Vec::new(), at(110).plus(RETENTION));
        assert_eq!(history.resolved().count(), 0);
    }

    #[test]
    fn the_history_is_bounded_and_lists_a_repeated_condition_once() {
        let mut history = ConditionHistory::default();
        for (round, id) in (0..).zip((0..50).chain([49; 30])) {
            history.update(vec![condition(id)], at(round * 100));
            history.update(Vec::new(), at(round * 100 + 50));
        }
        let ids = Vec::from_iter(history.resolved().map(|it| it.condition.id));
        assert_eq!(ids, Vec::from_iter((30..50).rev().map(|id| id.to_string())));
    }
}
