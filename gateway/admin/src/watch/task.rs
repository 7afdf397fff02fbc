//! Judges the open watches, and undoes the applies that do harm.
//!
//! All state of a watch is in the store, and every write is conditional, so any number of nodes may run
//! this task. The leader judges every 2 s and followers every 15 s. Followers thus take over without an
//! election if the leader dies or cannot reach the store.
//!
//! For example, an apply at 12:00:00 has a watch of 5 minutes. At 12:02:03, a node compares the traffic of
//! 11:55 to 12:00 with that of 12:00 to 12:02, and separately with the last 20 s. It leaves out the latest
//! 3 s, which may not be stored yet. Harm in either comparison rolls the apply back.

use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use cluster_store::Traffic;
use gateway_entities::EntityService;
use gateway_entities::apply::{ApplyError, ApplyPlan, NodeAuthority, Proposal, applies};
use gateway_entities::{Actor, EntityWriteError};
use gateway_net::clock;
use policy::Timestamp;
use serde_json::json;

use super::decision::{Verdict, judge};
use super::reach::owners_of;
use super::reporters::has_stored;
use super::{Watch, WatchState};
use crate::display::counted;
use crate::{AdminState, UsageReader, UsageUnavailable};

const LEADER_PAUSE: Duration = Duration::from_secs(2);
const FOLLOWER_PAUSE: Duration = Duration::from_secs(15);
/// The pause after a pass over all open watches is this multiple of the pass's duration, which bounds the
/// load on the store.
const PAUSE_FACTOR: u32 = 4;

/// The length of the period before an apply whose traffic is the baseline.
const BASELINE_MS: u64 = 300_000;
/// The traffic of this most recent period is also judged alone, so that a good start cannot dilute later
/// harm.
const RECENT_MS: u64 = 20_000;
/// How long counts take to reach the store, and a rollback to reach the nodes and sites.
const DELAY_MS: u64 = 3_000;
/// A watch that no node could judge within this time after its end is abandoned. A later rollback would
/// surprise operators.
const OVERDUE_MS: u64 = 600_000;

/// How long a watch that has ended waits for missing traffic, once the store responds.
const REPORTERS_TIMEOUT: Duration = Duration::from_secs(30);

/// What a node remembers of an open watch between two rounds.
#[derive(Default)]
struct Progress {
    baseline: Option<Traffic>,
    waiting_since: Option<Instant>,
}

/// Runs the watches of all applies until the future is dropped.
pub async fn run(state: AdminState) {
    let mut progress = HashMap::new();
    let mut judged_at = clock::monotonic();
    loop {
        let began = clock::monotonic();
        let is_leader = state
            .cluster
            .as_ref()
            .is_none_or(|cluster| cluster.view().leaders.cluster.as_deref() == Some(&*state.node));
        let is_due = is_leader || judged_at.elapsed() >= FOLLOWER_PAUSE;
        if is_due {
            judged_at = began;
        }
        let node = state.clone();
        let round = tokio::task::spawn_blocking(move || {
            if let (Some(service), Some(usage)) = (node.entities.applies(), node.usage.as_deref()) {
                let round = Round {
                    state: &node,
                    service,
                    usage,
                    is_due,
                };
                round.run(&mut progress);
            }
            progress
        });
        progress = round.await.unwrap_or_default();
        tokio::time::sleep(
            (began.elapsed() * PAUSE_FACTOR).clamp(LEADER_PAUSE, 2 * FOLLOWER_PAUSE),
        )
        .await;
    }
}

/// One pass over all open watches. Blocks on the store.
struct Round<'a> {
    state: &'a AdminState,
    service: &'a EntityService,
    usage: &'a dyn UsageReader,
    /// If false, the node judges nothing in this round, and only confirms that it has stored its traffic.
    is_due: bool,
}

impl Round<'_> {
    fn run(&self, all: &mut HashMap<u64, Progress>) {
        let mut earlier = std::mem::take(all);
        let mut last_rollback_ms = 0;
        // Newest first: of two applies that could have done the harm, the later one is undone.
        for record in applies(&self.state.live.load_full()) {
            if record.undoes.is_some() {
                last_rollback_ms =
                    last_rollback_ms.max(Timestamp::from_rfc3339(&record.at).unwrap_or_default().0);
            }
            let Some(watch) = Watch::of(&record).filter(Watch::is_open) else {
                continue;
            };
            let id = record.id;
            let now_ms = self.state.clock.now().0.saturating_sub(DELAY_MS);
            let progress = all
                .entry(id)
                .or_insert(earlier.remove(&id).unwrap_or_default());
            let has_ended = now_ms >= watch.until_ms;
            // Confirm before reading the traffic, so that the read includes everything that the confirmed
            // nodes stored.
            let missing = has_ended.then(|| self.confirm(id, &watch));
            if !self.is_due {
                continue;
            }
            if record.undone_by.is_some() {
                self.close(
                    id,
                    WatchState::Cancelled,
                    "it was rolled back during the watch",
                );
                continue;
            }
            if now_ms > watch.until_ms + OVERDUE_MS {
                self.close(
                    id,
                    WatchState::Unknown,
                    "no node could judge the traffic in time",
                );
                continue;
            }
            // Failures before a rollback belong to the apply that was rolled back, so judge only the time
            // after it.
            let start_ms = watch.from_ms.max(last_rollback_ms + DELAY_MS);
            let baseline = progress.baseline.take().filter(|_| !has_ended);
            let verdict = baseline
                .map_or_else(|| self.baseline(&watch), Ok)
                .and_then(|baseline| {
                    let verdict =
                        self.judge(&watch, &baseline, start_ms..now_ms.min(watch.until_ms));
                    // Cache the baseline only after `RECENT_MS`, because late usage records still add to it
                    // until then.
                    progress.baseline = (now_ms > watch.from_ms + RECENT_MS).then_some(baseline);
                    verdict
                });
            match (verdict, missing) {
                (Err(error), _) => {
                    progress.waiting_since = None;
                    tracing::warn!(apply = id, %error, "cannot watch an apply");
                }
                (Ok(Verdict::Harm(evidence)), _) => return self.undo(id, &watch, &evidence),
                (Ok(verdict), Some(missing)) => {
                    let since = progress.waiting_since.get_or_insert_with(clock::monotonic);
                    if missing.is_empty() || since.elapsed() >= REPORTERS_TIMEOUT {
                        self.conclude(id, verdict, &missing);
                    }
                }
                (Ok(_), None) => {}
            }
        }
    }

    /// Takes this node off the list of a watch that has ended, once the store has its traffic. Returns
    /// the nodes and sites whose traffic may be missing.
    fn confirm(&self, id: u64, watch: &Watch) -> Vec<String> {
        let node = &*self.state.node;
        let mut missing = watch.reporters.missing(self.state);
        if !watch.reporters.nodes.contains(node) {
            return missing;
        }
        if !has_stored(
            self.state,
            &(Timestamp(watch.from_ms)..Timestamp(watch.until_ms)),
        ) {
            missing.push(format!("node {node}"));
        } else if !self.is_due || !missing.is_empty() {
            let result = self
                .service
                .update_watch(id, &Actor::of_node("watch"), |record| {
                    let mut watch = Watch::of(record).filter(Watch::is_open)?;
                    watch.reporters.nodes.remove(node).then(|| json!(watch))
                });
            if let Err(error) = result {
                tracing::warn!(apply = id, ?error, "cannot watch an apply");
            }
        }
        missing
    }

    fn conclude(&self, id: u64, verdict: Verdict, missing: &[String]) {
        let (state, finding) = match verdict {
            Verdict::Harm(evidence) | Verdict::Rise(evidence) => {
                (WatchState::FailuresRose, evidence)
            }
            _ if !missing.is_empty() => (
                WatchState::Unknown,
                format!("the store lacks the traffic of {}", first_of(missing)),
            ),
            Verdict::TooLittleTraffic => (
                WatchState::Inconclusive,
                "too little traffic to tell".to_owned(),
            ),
            Verdict::NoHarm {
                requests,
                quiet_keys,
                left_out,
            } => (
                WatchState::Passed,
                self.all_clear(requests, quiet_keys, left_out),
            ),
        };
        self.close(id, state, &finding);
    }

    /// Reads the traffic before an apply. Periods of earlier applies that were undone are excluded, because
    /// their failures would hide the same fault in a second attempt.
    fn baseline(&self, watch: &Watch) -> Result<Traffic, UsageUnavailable> {
        let period = watch.from_ms.saturating_sub(BASELINE_MS)..watch.from_ms;
        let records = applies(&self.state.live.load());
        let faults = records.iter().filter_map(|record| {
            let rollback = records
                .iter()
                .find(|rollback| rollback.undoes == Some(record.id))?;
            let start_ms = Watch::of(record)
                .filter(|earlier| {
                    !matches!(earlier.state, WatchState::Passed | WatchState::Inconclusive)
                })?
                .from_ms;
            Some(start_ms..Timestamp::from_rfc3339(&rollback.at)?.0 + DELAY_MS)
        });
        // The baseline joins several parts, so its `period` holds only their total length.
        let mut baseline = Traffic::default();
        for part in periods_between(period, faults.collect()) {
            let traffic = self
                .usage
                .traffic(&(Timestamp(part.start)..Timestamp(part.end)))?;
            baseline.period.end.0 += traffic.period.end.0.saturating_sub(traffic.period.start.0);
            baseline.rows.extend(traffic.rows);
        }
        Ok(baseline)
    }

    fn judge(
        &self,
        watch: &Watch,
        baseline: &Traffic,
        period: Range<u64>,
    ) -> Result<Verdict, UsageUnavailable> {
        let live = self.state.live.load_full();
        let judge_from = |start_ms| {
            let traffic = self
                .usage
                .traffic(&(Timestamp(start_ms)..Timestamp(period.end)));
            traffic.map(|traffic| {
                judge(&watch.reach, baseline, &traffic, |key| {
                    owners_of(&live.policy, key)
                })
            })
        };
        let recent =
            (period.start + RECENT_MS < period.end).then(|| judge_from(period.end - RECENT_MS));
        Ok(match (recent.transpose()?, judge_from(period.start)?) {
            (Some(harm @ Verdict::Harm(_)), _) | (_, harm @ Verdict::Harm(_)) => harm,
            (Some(rise @ Verdict::Rise(_)), _) => rise,
            (_, whole) => whole,
        })
    }

    /// Describes a watch that found no harm. `quiet_keys` counts the keys with too little traffic to judge,
    /// and `left_out` the expected refusals that were ignored.
    fn all_clear(&self, requests: u64, quiet_keys: u64, left_out: u64) -> String {
        let mut parts = vec![format!("no harm in {}", counted(requests, "request"))];
        if left_out > 0 {
            parts.push(format!(
                "left out {} that the plan announced or a key's own limit caused",
                counted(left_out, "refusal")
            ));
        }
        if quiet_keys > 0 {
            parts.push(format!(
                "too little traffic to tell for {}",
                counted(quiet_keys, "key")
            ));
        }
        let sites = self.state.hub.iter().flat_map(|hub| hub.overview());
        let unseen = sites
            .filter(|site| {
                site.installations
                    .first()
                    .is_some_and(|latest| !latest.status.is_connected || latest.health.is_none())
            })
            .count();
        if unseen > 0 {
            parts.push(format!(
                "cannot tell for {}",
                counted(unseen as u64, "offline site")
            ));
        }
        parts.join("; ")
    }

    fn undo(&self, id: u64, watch: &Watch, evidence: &str) {
        let authority = NodeAuthority(Actor::of_node("watch"));
        let result = self
            .service
            .apply(Proposal::Rollback(id), &authority, None, |planned| {
                let ApplyPlan { left, kept, .. } = &planned.plan;
                Some(if !left.is_empty() {
                    watch.closed(
                        WatchState::Harmful,
                        &format!("{evidence}; the rollback left {}", first_of(left)),
                    )
                } else if !kept.is_empty() {
                    watch.closed(
                        WatchState::Undone,
                        &format!("{evidence}; except {}", first_of(kept)),
                    )
                } else {
                    watch.closed(WatchState::Undone, evidence)
                })
            });
        match result {
            Ok(_) => tracing::warn!(apply = id, evidence, "rolled back a harmful apply"),
            // Another node or operator wrote first. The next round sees that change.
            Err(
                ApplyError::AlreadyUndone { .. }
                | ApplyError::Stale
                | ApplyError::Write(EntityWriteError::Stale { .. }),
            ) => {}
            Err(error @ ApplyError::Write(EntityWriteError::Store(_))) => {
                tracing::warn!(apply = id, %error, "cannot watch an apply")
            }
            Err(error) => self.close(
                id,
                WatchState::Harmful,
                &format!("{evidence}; the rollback failed: {error}"),
            ),
        }
    }

    fn close(&self, id: u64, state: WatchState, finding: &str) {
        let result = self
            .service
            .update_watch(id, &Actor::of_node("watch"), |record| {
                Some(
                    Watch::of(record)
                        .filter(Watch::is_open)?
                        .closed(state, finding),
                )
            });
        match result {
            Ok(_) => tracing::info!(apply = id, finding, "the watch of an apply has ended"),
            Err(error) => tracing::warn!(apply = id, ?error, "cannot watch an apply"),
        }
    }
}

/// Formats a list as its first item and the number of further items.
fn first_of(items: &[String]) -> String {
    match items {
        [first, rest @ ..] if !rest.is_empty() => format!("{first} (and {} more)", rest.len()),
        _ => items.concat(),
    }
}

/// Returns the parts of a period that no gap covers.
pub(super) fn periods_between(period: Range<u64>, mut gaps: Vec<Range<u64>>) -> Vec<Range<u64>> {
    gaps.sort_by_key(|gap| gap.start);
    let mut parts = Vec::new();
    let mut start = period.start;
    for gap in gaps {
        parts.push(start..gap.start.min(period.end));
        start = start.max(gap.end);
    }
    parts.push(start..period.end);
    parts.retain(|part| !part.is_empty());
    parts
}
