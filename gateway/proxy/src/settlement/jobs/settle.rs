//! Settles a job: books its usage in the place of its reservation and writes the record.

use cluster_store::{Basis, EndReason, StoredObject, UsageDetails, UsageRecord};
use policy::{ActualUsage, NanoUsd, Usage};

use crate::settlement::guard::millis;
use crate::settlement::pending_jobs::Job;
use crate::state::services::Services;

/// How a job ended.
#[derive(Debug)]
pub(crate) struct JobResult {
    pub(crate) usage: Usage,
    pub(crate) cost: NanoUsd,
    pub(crate) basis: Basis,
    pub(crate) end: EndReason,
    pub(crate) details: Option<Box<UsageDetails>>,
    /// Objects that it has created, such as files with results.
    pub(crate) objects: Vec<StoredObject>,
    /// What lists show of it from now on.
    pub(crate) body: Option<String>,
}

/// Settles a job that this node watches. Does nothing if it is settled already.
pub(crate) fn settle(services: &Services, job: &Job, result: JobResult) {
    let Some(reservation) = services.jobs.take(job) else {
        return;
    };
    let now = services.clock.now();
    let started = &job.details.record;
    let provider = started.provider.as_deref().unwrap_or_default();
    let model = started.model_served.as_deref().unwrap_or_default();
    let policy = &services.live.load_full().policy;
    let quota = policy
        .model_of(provider, model)
        .map(|it| policy.model(it).quota);
    let actual = ActualUsage {
        // The request that creates a batch is charged by itself.
        requests: u64::from(job.details.batch.is_none()),
        tokens: quota.unwrap_or_default().used(&result.usage, 0),
        cost: result.cost,
    };
    let charges = reservation.settle(&actual, now);
    services.queues.wake();
    let series = services.metrics.series(provider, model);
    series.tokens(&result.usage);
    series.cost(result.cost);
    if let Some(max_teams) = services.live.load().max_teams_in_metrics {
        let team = services
            .metrics
            .teams()
            .series(started.team.as_deref(), max_teams);
        team.usage(&result.usage, result.cost);
    }
    let duration_ms = millis(now.since(started.started_at));
    tracing::info!(
        target: "tyr::access",
        record_id = started.request_id,
        id = job.object.id,
        key = started.key,
        provider,
        served = model,
        end = result.end.as_str(),
        tokens = result.usage.total(),
        cost_nano_usd = result.cost.0,
        duration_ms,
        "background work has ended",
    );
    let done = StoredObject {
        job: None,
        body: result.body.or_else(|| job.object.body.clone()),
        ..StoredObject::clone(&job.object)
    };
    services.objects.note(done.clone());
    let mut objects = result.objects;
    objects.push(done);
    services.recorder.record(UsageRecord {
        // The same on every node, and not the id of a request: reports count that one.
        request_id: format!("{}{}", started.request_id, UsageRecord::RESULT),
        usage: result.usage,
        cost: result.cost,
        basis: result.basis,
        end: result.end,
        duration_ms,
        first_byte_ms: None,
        details: result.details,
        objects,
        charges,
        ..started.clone()
    });
}
