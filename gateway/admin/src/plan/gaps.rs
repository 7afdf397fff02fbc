//! Finds the effects of a change that a replay cannot predict.
//!
//! Even a field that the replay models can act through something that usage records lack. A key that moves
//! to another team gets that team's guardrails, a raised limit admits requests that were never served, and
//! a more expensive fallback costs nothing if no provider fails. Each check here finds one such case.
//!
//! The replay is also calibrated against the records. For example, if the records cost $100 but their
//! replay with the current file costs $94, the difference exceeds 5 % and is reported.

use std::collections::BTreeMap;
use std::ops::Range;

use cluster_store::{RequestFilter, RequestOutcome, UsageRecord};
use gateway_proxy::simulation::{Simulation, Uncertainty};
use policy::{LimitCheck, Snapshot, Timestamp};

use super::replay::{bounded_entry, model_endpoint};
use crate::display::{counted, money};
use crate::{UsageReader, UsageUnavailable};

pub(super) const LACKS_REFUSALS: &str =
    "refused requests may now be served, and their usage is unknown";

const REFUSAL_PAGES_MAX: usize = 20;
const REFUSALS_PER_PAGE: u32 = 1_000;
/// A replay of past requests with the current configuration may differ from their usage records by one part
/// in this many, which is 5 %. A larger difference is reported.
const TOLERANCE_PARTS: u64 = 20;

/// The fields, limits and models whose effect a replay of past requests cannot predict, each with the reason.
#[derive(Default)]
pub(super) struct Gaps(pub(super) BTreeMap<String, String>);

/// The recorded traffic, for comparison with the replay of the current file.
#[derive(Default)]
pub(super) struct Calibration {
    pub(super) recorded_cost: u64,
    /// The recorded and replayed requests, by `provider/model`.
    pub(super) requests: BTreeMap<String, RequestCounts>,
}

#[derive(Default)]
pub(super) struct RequestCounts {
    pub(super) recorded: u64,
    pub(super) replayed: u64,
}

impl Gaps {
    pub(super) fn add(&mut self, subject: &str, reason: &str) {
        reason.clone_into(bounded_entry(&mut self.0, subject.to_owned()));
    }

    pub(super) fn add_uncertainty(&mut self, uncertainty: &Uncertainty) {
        match uncertainty {
            Uncertainty::PromptLength { model, .. } => self.add(
                &format!("models[{model}].max_input_tokens"),
                "some prompts are near it, and Tyr judges them by their bytes, which records lack",
            ),
            Uncertainty::OutputBound { limit, .. } => self.add(
                &format!("limit {limit}"),
                "with `enforcement: strict` it reserves by `max_tokens`, which records lack",
            ),
            Uncertainty::ClampOrQueue { limit, .. } => self.add(
                &format!("limit {limit}"),
                "requests that its `on_tight` or `queue` would shorten or delay count as refused",
            ),
        }
    }

    /// Finds changed rules and limits that depend on input which usage records lack, such as headers.
    pub(super) fn check_inputs(&mut self, current: &Snapshot, proposed: &Snapshot) {
        if current.users().is_none() && proposed.users().is_some() {
            self.add("governance.users", "the records name no end users yet");
        }
        for (own, other) in [(current, proposed), (proposed, current)] {
            for rule in own
                .rules()
                .iter()
                .filter(|rule| rule.needs_headers() || rule.needs_params())
            {
                let spec = rule.spec();
                if spec.enabled
                    && !spec.shadow
                    && other.rules().iter().all(|twin| twin.spec() != spec)
                {
                    self.add(
                        &format!("routing_rules[{}].when", spec.name),
                        "it reads headers or query parameters, which records lack",
                    );
                }
            }
        }
    }

    /// Finds refusals of the period whose cause the proposed file removes or eases.
    pub(super) fn check_refusals(
        &mut self,
        [current, proposed]: &mut [Simulation; 2],
        usage: &dyn UsageReader,
        period: &Range<Timestamp>,
    ) -> Result<(), UsageUnavailable> {
        let mut filter = RequestFilter {
            from: Some(period.start),
            outcome: Some(RequestOutcome::Refused),
            has_refusals: true,
            ..RequestFilter::default()
        };
        for _ in 0..REFUSAL_PAGES_MAX {
            let page = usage.recent(&filter, REFUSALS_PER_PAGE)?;
            for record in page
                .records
                .into_iter()
                .flat_map(serde_json::from_value::<UsageRecord>)
            {
                if let Some(cause) = eased_cause(&record, current, proposed) {
                    self.add(&cause, LACKS_REFUSALS);
                }
            }
            filter.older_than = page.next;
            if filter.older_than.is_none() {
                return Ok(());
            }
        }
        self.add(
            "refused requests",
            "only the latest were checked; the change may admit earlier ones",
        );
        Ok(())
    }

    /// Finds limits that the change would exhaust once their usage from before the replayed period is
    /// included.
    pub(super) fn check_earlier_usage(
        &mut self,
        [current, proposed]: &[Simulation; 2],
        now: Timestamp,
    ) {
        for id in proposed.sandbox.long_counters() {
            let policies = [
                &current.sandbox.config.policy,
                current.sandbox.policy(),
                proposed.sandbox.policy(),
            ];
            let standings = policies.map(|policy| Some(policy.limit(&id, now)?.standing(now)));
            let [Some(live), Some(before), Some(after)] = standings else {
                continue;
            };
            let earlier = live.used.saturating_sub(before.used);
            let is_tighter = after.remaining < before.remaining || before.shadow;
            if is_tighter && !after.shadow && earlier > after.remaining {
                self.add(&format!("limit {}", after.id_text()), "usage that the replay lacks would exhaust it; replay from the start of its period");
            }
        }
    }

    /// Finds where the replay of the current file fails to reproduce the records.
    pub(super) fn check_calibration(
        &mut self,
        calibration: &Calibration,
        replayed_cost: u64,
        sides: &[Simulation; 2],
    ) {
        let recorded_cost = calibration.recorded_cost;
        if recorded_cost.abs_diff(replayed_cost) > recorded_cost / TOLERANCE_PARTS {
            let reason = format!(
                "the records cost {}, but their replay with the current file costs {}",
                money(recorded_cost),
                money(replayed_cost)
            );
            self.add("recorded cost", &reason);
        }
        let total: u64 = calibration
            .requests
            .values()
            .map(|counts| counts.recorded)
            .sum();
        for (name, counts) in &calibration.requests {
            let [old_price, new_price] = sides.each_ref().map(|side| {
                let policy = side.sandbox.policy();
                let (provider, model) = name.split_once('/')?;
                Some(&policy.model(policy.model_of(provider, model)?).price)
            });
            // For a model that is repriced or removed, the tolerance is relative to its own requests. For
            // other models, it is relative to all requests.
            let base = if old_price == new_price {
                total
            } else {
                counts.recorded
            };
            if counts.recorded.saturating_sub(counts.replayed) > base / TOLERANCE_PARTS {
                let reason = format!(
                    "it served {}, but gets {} in the replay of the current file; failover, headers, weights or an earlier file decided",
                    counted(counts.recorded, "request"),
                    counts.replayed
                );
                self.add(&format!("model {name}"), &reason);
            }
        }
    }
}

/// Names the cause of a refusal if the proposed file might serve the request.
fn eased_cause(
    record: &UsageRecord,
    current: &mut Simulation,
    proposed: &mut Simulation,
) -> Option<String> {
    let endpoint = model_endpoint(record)?;
    let after = proposed.limits_by_choice(record, endpoint).ok()?;
    let Ok(before) = current.limits_by_choice(record, endpoint) else {
        return Some(format!(
            "model {} for key {}",
            record.model_requested, record.key
        ));
    };
    let id = &record.refusing_limit()?.id;
    let is_cause = |check: &&LimitCheck| !check.shadow && check.standing.id_text() == *id;
    let old = before.iter().flatten().find(is_cause)?;
    let count_easier = |choices: &[Vec<LimitCheck>]| {
        let causes = choices.iter().map(|checks| checks.iter().find(is_cause));
        causes
            .filter(|cause| {
                cause.is_none_or(|new| {
                    new.standing.limit > old.standing.limit || new.requested < old.requested
                })
            })
            .count()
    };
    (count_easier(&after) > count_easier(&before)).then(|| format!("limit {id}"))
}
