//! Follows a stored change: to the nodes and sites, and to the end of its watch.
//!
//! The fleet does both without this command, which only asks and prints. So it keeps asking while its
//! node restarts.

use std::thread::sleep;
use std::time::Duration;

use gateway_admin::apply::ApplyHistory;
use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_admin::watch::{Watch, WatchState};
use gateway_admin::{Rollout, RolloutState};
use gateway_entities::apply::{ApplyOutcome, ApplyRecord};
use gateway_net::clock;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::CommandError;

/// Longer than a node takes to report that it rejects a revision.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(60);
const ROLLOUT_PAUSE: Duration = Duration::from_millis(200);
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// How long after the end of a watch the command waits for its result.
const RESULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends each step to `report`, and adds it to `result`. Fails unless the change is in effect at the end.
pub(super) fn follow(
    client: &AdminClient<'_>,
    outcome: &ApplyOutcome,
    watch_length: Option<Duration>,
    result: &mut Value,
    report: impl Fn(&str),
) -> Result<(), CommandError> {
    let unknown = |reason: String| {
        CommandError::CheckFailed(format!(
            "the change is stored, but its result is unknown: {reason}; see `tyr history`"
        ))
    };
    let rollout =
        await_rollout(client, outcome.revision).map_err(|error| unknown(error.to_string()))?;
    result["rollout"] = json!(rollout);
    if outcome.record.is_some() || !is_complete(&rollout) {
        for line in rollout_lines(&rollout) {
            report(&line);
        }
    }
    if let (Some(ApplyRecord { id, .. }), Some(length)) = (&outcome.record, watch_length) {
        report("Watching the traffic. The watch continues if this command ends.");
        let record =
            await_watch(client, *id, length).map_err(|error| unknown(error.to_string()))?;
        let watch = record
            .as_ref()
            .and_then(Watch::of)
            .ok_or_else(|| unknown("no node has judged the traffic yet".to_owned()))?;
        result["record"] = json!(record);
        let line = format!("Apply {id} is {}", watch.summary());
        if !matches!(watch.state, WatchState::Passed | WatchState::Inconclusive) {
            return Err(CommandError::CheckFailed(line));
        }
        report(&line);
    }
    if is_complete(&rollout) {
        Ok(())
    } else {
        Err(CommandError::CheckFailed(
            "the change is stored, but not every node and site runs it".to_owned(),
        ))
    }
}

/// Reads a path until its response is final. After `timeout`, returns the last result.
fn poll<T: DeserializeOwned>(
    client: &AdminClient<'_>,
    path: &str,
    pause: Duration,
    timeout: Duration,
    is_final: impl Fn(&T) -> bool,
) -> Result<T, AdminClientError> {
    let deadline = clock::monotonic() + timeout;
    loop {
        let result = client.get(path);
        let is_done = match &result {
            Ok(response) => is_final(response),
            Err(
                AdminClientError::Unreachable { .. }
                | AdminClientError::Refused { status: 500.., .. },
            ) => false,
            Err(_) => true,
        };
        if is_done || clock::monotonic() >= deadline {
            return result;
        }
        sleep(pause);
    }
}

fn has_member(rollout: &Rollout, state: RolloutState) -> bool {
    rollout
        .nodes
        .iter()
        .chain(&rollout.sites)
        .any(|member| member.state == state)
}

fn await_rollout(client: &AdminClient<'_>, revision: u64) -> Result<Rollout, AdminClientError> {
    poll(
        client,
        &format!("/api/rollouts/{revision}"),
        ROLLOUT_PAUSE,
        ROLLOUT_TIMEOUT,
        |rollout: &Rollout| !has_member(rollout, RolloutState::Pending),
    )
}

/// Returns true unless a node or site that is online is known to lack the revision.
fn is_complete(rollout: &Rollout) -> bool {
    !has_member(rollout, RolloutState::Pending) && !has_member(rollout, RolloutState::Rejected)
}

fn rollout_lines(rollout: &Rollout) -> Vec<String> {
    let mut lines = Vec::new();
    for (noun, members) in [("node", &rollout.nodes), ("site", &rollout.sites)] {
        for member in members {
            let state = match member.state {
                RolloutState::Running => "runs it",
                RolloutState::Rejected => "rejects it",
                RolloutState::Pending => "has not confirmed it",
                RolloutState::Offline => "is offline, and gets it when it connects",
                RolloutState::Unknown => "may or may not run it",
            };
            let separator = if member.reason.is_empty() { "" } else { ": " };
            lines.push(format!(
                "  {noun} {} {state}{separator}{}",
                member.name, member.reason
            ));
        }
    }
    lines
}

/// Returns the record of an apply once its watch has ended; `None` if that has not happened in time.
fn await_watch(
    client: &AdminClient<'_>,
    id: u64,
    length: Duration,
) -> Result<Option<ApplyRecord>, AdminClientError> {
    let has_ended = |record: &ApplyRecord| {
        record.id == id && Watch::of(record).is_some_and(|watch| !watch.is_open())
    };
    // The list is cheaper than the single apply, which comes with all its changes.
    let history = poll(
        client,
        "/api/applies",
        WATCH_PAUSE,
        length + RESULT_TIMEOUT,
        |history: &ApplyHistory| history.data.iter().any(has_ended),
    )?;
    Ok(history.data.into_iter().find(has_ended))
}
