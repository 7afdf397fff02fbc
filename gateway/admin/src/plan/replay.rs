//! Runs past requests through the routing and admission of two configurations.
//!
//! The proposed configuration is compared with a replay of the current one, not with what happened. So
//! whatever the records lack affects both sides alike. Each side runs in a sandbox with its own counters,
//! and a replay never changes a real counter.
//!
//! For example, a key sent 80 requests within one second. With a limit of 100 per minute, the current side
//! admits all. With a proposed limit of 60, the other side admits 60, so the result has `refused: 20`.
//!
//! The comparison cannot see a change that acts through data which the records lack. `fields` and `gaps`
//! find such changes, and the result names them in `not_predicted`. The figures are reliable only if that
//! is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster_store::UsageRecord;
use gateway_config::MemoryGrant;
use gateway_config::difference::ConfigChange;
use gateway_entities::preview::PolicySandbox;
use gateway_net::clock;
use gateway_protocol::ApiOperation;
use gateway_proxy::simulation::{SimulatedOutcome, SimulatedRefusal, Simulation, qualified_name};
use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::gaps::{Calibration, Gaps};
use super::{PlanLine, ReplayProgress, fields};
use crate::{UsageReader, UsageUnavailable};

/// A replay must end before the admin port closes the connection, which it does after five minutes.
const TIME_MAX: Duration = Duration::from_secs(240);
/// Maximum number of entries in each map of the result. Further entries are merged into `others`.
const ENTRIES_MAX: usize = 1_000;
const PAGES_PER_SWEEP: u64 = 100;

/// How a proposed configuration would have treated past requests.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Replay {
    pub from: String,
    /// The end of the replayed period; earlier than now if the replay stopped early.
    pub to: String,
    pub is_complete: bool,
    /// If retention has removed records of the period: the time from which all records exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_from: Option<String>,
    /// The requests that were replayed.
    pub requests: u64,
    /// Records that are not model requests, or whose key or model no longer works.
    pub skipped: u64,
    /// Requests that only the proposed configuration refuses.
    pub refused: u64,
    /// `refused` by team or key, and by cause.
    pub refusals: BTreeMap<String, BTreeMap<String, u64>>,
    /// Requests that only the current configuration refuses.
    pub admitted: u64,
    /// Requests that go to another provider or model.
    pub rerouted: u64,
    /// For each key, the models that it has used and would lose.
    pub lost_models: BTreeMap<String, BTreeSet<String>>,
    pub current_cost_nano_usd: u64,
    pub proposed_cost_nano_usd: u64,
    /// The fields, limits and models whose effect is not predicted, with reasons. The figures are reliable
    /// only if this is empty.
    pub not_predicted: BTreeMap<String, String>,
}

/// The memory of one limit's counter in a replay's simulation. Unlike a live counter, it keeps no counts per
/// node.
const SANDBOX_COUNTER_BYTES: usize = 640;

/// A replay in progress.
struct Comparison {
    /// The current configuration, and the proposed one.
    sides: [Simulation; 2],
    replay: Replay,
    gaps: Gaps,
    calibration: Calibration,
}

/// Replays the usage records of `period`. `report` receives the progress, and returns false if the caller
/// has disconnected.
pub(super) fn run(
    sandboxes: [PolicySandbox; 2],
    changes: &[ConfigChange],
    usage: &dyn UsageReader,
    period: Range<Timestamp>,
    memory: &mut MemoryGrant,
    report: impl Fn(PlanLine) -> bool,
) -> Result<Replay, UsageUnavailable> {
    let deadline = clock::monotonic() + TIME_MAX;
    let mut gaps = Gaps::default();
    let is_relevant = fields::review(changes, &mut gaps);
    gaps.check_inputs(sandboxes[0].policy(), sandboxes[1].policy());
    let mut sides = sandboxes.map(Simulation::new);
    if is_relevant {
        gaps.check_refusals(&mut sides, usage, &period)?;
    }
    let replay = Replay {
        from: period.start.to_rfc3339(),
        records_from: usage
            .records_from()?
            .filter(|from| *from > period.start)
            .map(Timestamp::to_rfc3339),
        ..Replay::default()
    };
    let mut comparison = Comparison {
        sides,
        replay,
        gaps,
        calibration: Calibration::default(),
    };
    comparison.add_period(usage, &period, memory, |progress| {
        report(PlanLine::Progress(progress)) && clock::monotonic() <= deadline
    })?;
    if is_relevant {
        comparison.check_totals(period.end);
    }
    Ok(Replay {
        not_predicted: comparison.gaps.0,
        ..comparison.replay
    })
}

/// Returns the endpoint of a model request. Records of abandoned attempts and of later results have a
/// suffix in their id, and return `None`.
pub(super) fn model_endpoint(record: &UsageRecord) -> Option<ApiOperation> {
    ApiOperation::ALL
        .into_iter()
        .find(|endpoint| endpoint.as_str() == record.endpoint && !record.request_id.contains('.'))
}

impl Comparison {
    fn add_period(
        &mut self,
        usage: &dyn UsageReader,
        period: &Range<Timestamp>,
        memory: &mut MemoryGrant,
        may_continue: impl Fn(ReplayProgress) -> bool,
    ) -> Result<(), UsageUnavailable> {
        let (mut after, mut reserved_counters) = (None, 0);
        for page in 1_u64.. {
            let records = usage.oldest(period, after.as_deref())?;
            let Some(last) = records.last() else {
                break;
            };
            for record in &records {
                self.add(record);
            }
            if page.is_multiple_of(PAGES_PER_SWEEP) {
                for side in &self.sides {
                    side.sandbox.drop_idle(last.started_at);
                }
            }
            after = Some(last.request_id.clone());
            self.replay.to = last.started_at.to_rfc3339();
            // Clients choose the names of end users, so their counters grow with the period.
            let counters: usize = self.sides.iter().map(|it| it.sandbox.user_counters()).sum();
            let more = counters.saturating_sub(reserved_counters);
            reserved_counters += more;
            if memory.grow(more * SANDBOX_COUNTER_BYTES).is_err() {
                self.gaps.add(
                    "later requests",
                    "the node has no memory to replay more end users",
                );
                return Ok(());
            }
            if !may_continue(ReplayProgress {
                requests: self.replay.requests,
                at: self.replay.to.clone(),
            }) {
                self.gaps.add(
                    "later requests",
                    "the replay ran out of time before it reached the present",
                );
                return Ok(());
            }
        }
        self.replay.to = period.end.to_rfc3339();
        self.replay.is_complete = true;
        Ok(())
    }

    fn add(&mut self, record: &UsageRecord) {
        self.calibration.recorded_cost =
            self.calibration.recorded_cost.saturating_add(record.cost.0);
        let Some(endpoint) = model_endpoint(record) else {
            self.replay.skipped += 1;
            return;
        };
        let [before, after] = self
            .sides
            .each_mut()
            .map(|side| side.send(record, endpoint));
        if let (Err(SimulatedRefusal::Key | SimulatedRefusal::Model), Err(_)) =
            (&before.result, &after.result)
        {
            self.replay.skipped += 1;
            return;
        }
        let is_rerouted =
            destination(&self.sides[0], &before) != destination(&self.sides[1], &after);
        let [old_cost, new_cost] = [&before, &after].map(|outcome| {
            outcome
                .result
                .as_ref()
                .map_or(0, |response| response.cost.0)
        });
        // If both configurations treat the request alike, an uncertainty that they share cancels out.
        if is_rerouted || old_cost != new_cost || before.uncertainties != after.uncertainties {
            for uncertainty in before.uncertainties.iter().chain(&after.uncertainties) {
                self.gaps.add_uncertainty(uncertainty);
            }
        }
        self.calibrate(record, &before);
        if before.result.is_ok() && after.result.is_ok() {
            self.check_content_settings(record);
            if is_rerouted {
                self.check_parameters([&before, &after]);
            }
        }

        let replay = &mut self.replay;
        replay.requests += 1;
        replay.current_cost_nano_usd = replay.current_cost_nano_usd.saturating_add(old_cost);
        replay.proposed_cost_nano_usd = replay.proposed_cost_nano_usd.saturating_add(new_cost);
        match (before.result, after.result) {
            (Ok(_), Ok(_)) => replay.rerouted += u64::from(is_rerouted),
            (Ok(_), Err(refusal)) => replay.add_refusal(record, refusal),
            (Err(_), after) => replay.admitted += u64::from(after.is_ok()),
        }
    }

    fn calibrate(&mut self, record: &UsageRecord, replayed: &SimulatedOutcome) {
        let (Some(provider), Some(model)) = (&record.provider, &record.model_served) else {
            return;
        };
        let requests = &mut self.calibration.requests;
        bounded_entry(requests, format!("{provider}/{model}")).recorded += 1;
        if let Some(model) = replayed.model() {
            let policy = self.sides[0].sandbox.policy();
            bounded_entry(requests, qualified_name(policy, policy.model(model))).replayed += 1;
        }
    }

    /// Reports the effect as not predicted if a key's guardrails or cache settings differ between the two
    /// configurations. A key also inherits these from its team, customer and access profile.
    fn check_content_settings(&mut self, record: &UsageRecord) {
        let [before, after] = self.sides.each_mut().map(|side| {
            let key = side.sandbox.authenticate(&record.key, record.started_at);
            key.and_then(|key| side.sandbox.config.content_settings(&key))
                .unwrap_or_default()
        });
        if before.guardrails != after.guardrails || before.cache_ttl != after.cache_ttl {
            self.gaps.add(
                "guardrails and cache",
                "they change for keys in use, and records have no content",
            );
        }
    }

    /// Reports the effect as not predicted if a request moves to or from a model with `parameters`, which can
    /// change the length and service tier of responses.
    fn check_parameters(&mut self, outcomes: [&SimulatedOutcome; 2]) {
        for (side, outcome) in self.sides.iter().zip(outcomes) {
            let policy = side.sandbox.policy();
            let config = &side.sandbox.config;
            if let Some(model) = outcome.model().map(|id| policy.model(id))
                && let Some(id) = config
                    .policy
                    .model_of(&policy.provider(model.provider).name, &model.name)
                && config.content.changes(id).is_some()
            {
                self.gaps.add(
                    &format!("models[{}].parameters", qualified_name(policy, model)),
                    "requests move to or from this model, which changes their parameters or headers",
                );
            }
        }
    }

    fn check_totals(&mut self, now: Timestamp) {
        for side in &mut self.sides {
            side.settle_until(now);
        }
        self.gaps.check_earlier_usage(&self.sides, now);
        self.gaps.check_calibration(
            &self.calibration,
            self.replay.current_cost_nano_usd,
            &self.sides,
        );
        if self.replay.requests == 0 {
            self.gaps
                .add("any change", "the period has no request to replay");
        }
    }
}

/// Returns the provider that serves a request, and the provider's name for the model.
fn destination<'a>(side: &'a Simulation, outcome: &SimulatedOutcome) -> Option<[&'a str; 2]> {
    let policy = side.sandbox.policy();
    let model = policy.model(outcome.model()?);
    Some([
        &*policy.provider(model.provider).name,
        &*model.upstream_name,
    ])
}

impl Replay {
    fn add_refusal(&mut self, record: &UsageRecord, refusal: SimulatedRefusal) {
        self.refused += 1;
        let cause = match refusal {
            SimulatedRefusal::Key => {
                format!("key {} is removed, replaced or not valid", record.key)
            }
            SimulatedRefusal::Limit(id) => format!("limit {id}"),
            SimulatedRefusal::Model => {
                bounded_entry(&mut self.lost_models, record.key.clone())
                    .insert(record.model_requested.clone());
                format!("model {} is not available", record.model_requested)
            }
        };
        let owner = record.team.as_ref().map_or_else(
            || format!("key {}", record.key),
            |team| format!("team {team}"),
        );
        *bounded_entry(bounded_entry(&mut self.refusals, owner), cause) += 1;
    }
}

pub(super) fn bounded_entry<T: Default>(map: &mut BTreeMap<String, T>, name: String) -> &mut T {
    let has_room = map.len() < ENTRIES_MAX || map.contains_key(&name);
    map.entry(if has_room { name } else { "others".to_owned() })
        .or_default()
}
