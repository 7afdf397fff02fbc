//! Runs past requests through the routing and admission of two configurations.
//!
//! The proposed one is compared with a replay of the current one, not with what happened. So whatever
//! the records cannot tell affects both sides alike.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster::UsageRecord;
use gateway_config::preview::{PolicySandbox, Preview};
use gateway_net::clock;
use gateway_protocol::Endpoint;
use policy::{
    ActualUsage, Candidate, Demand, NanoUsd, PriceTermsRef, Reservation, RouteRequest, Timestamp,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PlanLine, ReplayProgress};
use crate::{UsageReader, UsageUnavailable};

/// Less than the life of a connection to the admin port.
const TIME_MAX: Duration = Duration::from_secs(240);
/// Most entries in each map of the result. The totals include the rest.
const ENTRIES_MAX: usize = 1_000;
const PAGES_PER_SWEEP: u64 = 100;

/// How a proposed configuration would have treated past requests.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Replay {
    pub from: String,
    /// Earlier than now if the replay has run out of time.
    pub to: String,
    pub is_complete: bool,
    /// Set if retention has removed records of the period: the time from which all exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_from: Option<String>,
    /// The requests that were replayed.
    pub requests: u64,
    /// Records that are no request to a model, or whose key or model no longer works.
    pub skipped: u64,
    /// Requests that only the proposed configuration refuses.
    pub refused: u64,
    /// The same by team or key, and by cause.
    pub refusals: BTreeMap<String, BTreeMap<String, u64>>,
    /// Requests that only the current configuration refuses.
    pub admitted: u64,
    /// Requests that go to another provider or model.
    pub rerouted: u64,
    /// By key: the models that it has used and could no longer use.
    pub lost_models: BTreeMap<String, BTreeSet<String>>,
    pub current_cost_nano_usd: u64,
    pub proposed_cost_nano_usd: u64,
}

enum Refusal {
    Key,
    Model,
    Limit(String),
}

struct Served {
    model: policy::ModelId,
    cost: NanoUsd,
}

/// One configuration, and the requests that are in flight there.
struct Simulation<'a> {
    sandbox: &'a mut PolicySandbox,
    /// By their end and their number.
    in_flight: BTreeMap<(Timestamp, u64), (Reservation, ActualUsage)>,
    count: u64,
}

/// `report` returns false if nobody waits for the result any more.
pub(super) fn run(
    preview: &mut Preview,
    usage: &dyn UsageReader,
    period: Range<Timestamp>,
    report: impl Fn(PlanLine) -> bool,
) -> Result<Replay, UsageUnavailable> {
    let deadline = clock::monotonic() + TIME_MAX;
    let mut sides = [&mut preview.current, &mut preview.proposed].map(|sandbox| Simulation {
        sandbox,
        in_flight: BTreeMap::new(),
        count: 0,
    });
    let mut replay = Replay {
        from: period.start.to_rfc3339(),
        records_from: usage
            .records_from()?
            .filter(|from| *from > period.start)
            .map(Timestamp::to_rfc3339),
        ..Replay::default()
    };
    let mut after = None;
    for page in 1_u64.. {
        let records = usage.oldest(&period, after.as_deref())?;
        let Some(last) = records.last() else {
            break;
        };
        for record in &records {
            replay.add(record, &mut sides);
        }
        if page.is_multiple_of(PAGES_PER_SWEEP) {
            sides
                .iter()
                .for_each(|it| it.sandbox.drop_idle(last.started_at));
        }
        after = Some(last.request_id.clone());
        replay.to = last.started_at.to_rfc3339();
        if !report(PlanLine::Progress(ReplayProgress {
            requests: replay.requests,
            at: replay.to.clone(),
        })) || clock::monotonic() > deadline
        {
            return Ok(replay);
        }
    }
    Ok(Replay {
        to: period.end.to_rfc3339(),
        is_complete: true,
        ..replay
    })
}

impl Replay {
    fn add(&mut self, record: &UsageRecord, [current, proposed]: &mut [Simulation<'_>; 2]) {
        // The records of abandoned attempts and of later results have a suffix.
        let endpoint = Endpoint::ALL
            .into_iter()
            .find(|it| it.as_str() == record.endpoint && !record.request_id.contains('.'));
        let (before, after) =
            match endpoint.map(|it| (current.send(record, it), proposed.send(record, it))) {
                None | Some((Err(Refusal::Key | Refusal::Model), Err(_))) => {
                    self.skipped += 1;
                    return;
                }
                Some(both) => both,
            };
        self.requests += 1;
        for (sum, result) in [
            (&mut self.current_cost_nano_usd, &before),
            (&mut self.proposed_cost_nano_usd, &after),
        ] {
            *sum = sum.saturating_add(result.as_ref().map_or(0, |it| it.cost.0));
        }
        match (before, after) {
            (Ok(before), Ok(after)) => {
                self.rerouted +=
                    u64::from(current.destination(&before) != proposed.destination(&after))
            }
            (Ok(_), Err(refusal)) => self.add_refusal(record, refusal),
            (Err(_), after) => self.admitted += u64::from(after.is_ok()),
        }
    }

    fn add_refusal(&mut self, record: &UsageRecord, refusal: Refusal) {
        self.refused += 1;
        let cause = match refusal {
            Refusal::Key => format!("key {} is removed or not valid", record.key),
            Refusal::Limit(id) => format!("limit {id}"),
            Refusal::Model => {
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

fn bounded_entry<T: Default>(map: &mut BTreeMap<String, T>, name: String) -> &mut T {
    let has_room = map.len() < ENTRIES_MAX || map.contains_key(&name);
    map.entry(if has_room { name } else { "others".to_owned() })
        .or_default()
}

impl Simulation<'_> {
    fn send(&mut self, record: &UsageRecord, endpoint: Endpoint) -> Result<Served, Refusal> {
        let now = record.started_at;
        self.count += 1;
        while let Some(ended) = self.in_flight.first_entry().filter(|it| it.key().0 <= now) {
            let ((end, _), (reservation, usage)) = ended.remove_entry();
            drop(reservation.settle(&usage, end));
        }
        let key = self.sandbox.key(&record.key).ok_or(Refusal::Key)?;
        let policy = self.sandbox.policy();
        policy
            .authenticate(&key.hash, now)
            .map_err(|_| Refusal::Key)?;
        let user = record
            .user
            .as_deref()
            .and_then(|user| policy.users()?.scope(user, now));
        let request = RouteRequest {
            model: &record.model_requested,
            request_type: endpoint.as_str(),
            dialect: endpoint.dialect(),
            is_translated: endpoint.is_translated(),
            unit: endpoint.unit(),
            headers: &[],
            params: &[],
            user: record.user.as_deref(),
            user_scope: user.as_ref(),
            // Evenly spread, and the same on both sides.
            random: self.count.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            now,
        };
        let route = policy::route(policy, &key, &request).map_err(|_| Refusal::Model)?;
        let candidates = route.choices.iter().map(|choice| Candidate {
            model: choice.model,
            demand: demand(record, policy.model(choice.model)),
        });
        let candidates: Vec<_> = candidates.collect();
        let admitted = policy::admit(policy, &key, user.as_ref(), &candidates, now).into_result();
        let admitted = admitted.map_err(|rejection| Refusal::Limit(rejection.id_text()))?;
        let Candidate {
            model,
            demand:
                Demand {
                    requests,
                    tokens,
                    cost,
                    ..
                },
        } = candidates[admitted.chosen];
        let end = now.plus(Duration::from_millis(record.duration_ms));
        self.in_flight.insert(
            (end, self.count),
            (
                admitted.reservation,
                ActualUsage {
                    requests,
                    tokens,
                    cost,
                },
            ),
        );
        Ok(Served { model, cost })
    }

    fn destination(&self, served: &Served) -> [&str; 2] {
        let policy = self.sandbox.policy();
        let model = policy.model(served.model);
        [&policy.provider(model.provider).name, &model.upstream_name]
    }
}

/// A request reserves exactly what it went on to use.
fn demand(record: &UsageRecord, model: &policy::Model) -> Demand {
    let terms = record.details.as_deref().map(|it| PriceTermsRef {
        tier: it.service_tier.as_deref(),
        speed: it.speed.as_deref(),
        region: it.inference_geo.as_deref(),
        picture: None,
    });
    let (tokens, cost) = (
        record.usage.counted_tokens(),
        model.price.cost(&record.usage, terms.unwrap_or_default()),
    );
    Demand {
        requests: 1,
        tokens,
        cost,
        strict_tokens: tokens,
        strict_cost: cost,
        ..Demand::default()
    }
}
