//! Watches the pending jobs of this node, away from the threads that serve requests.

use std::sync::Arc;
use std::time::Duration;

use cluster_store::StoredObjects;
use gateway_protocol::PriceTerms;
use policy::{Demand, NanoUsd, Reservation};
use tokio::sync::Semaphore;
use tokio::time::{Instant, MissedTickBehavior};

use super::poll::{give_up, poll};
use crate::endpoints::objects::ObjectAccount;
use crate::settlement::pending_jobs::{Job, WATCHED_MAX};
use crate::state::services::Services;

/// How often due jobs are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Most polls at the same time.
const POLLS_MAX: usize = 32;

/// Runs until it is dropped. Must not run on a thread that serves requests.
pub async fn watch_jobs(services: Arc<Services>) {
    let room = Arc::new(Semaphore::new(POLLS_MAX));
    let mut claims_at = Instant::now();
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        // The successor of a process that drains has the same jobs. A node that catches up may not
        // know their virtual keys yet.
        if services.readiness.is_draining() || services.readiness.is_catching_up() {
            continue;
        }
        if Instant::now() >= claims_at {
            claims_at = Instant::now() + StoredObjects::CLAIM_EVERY;
            tokio::spawn(claim(Arc::clone(&services)));
        }
        for job in services.jobs.take_due(room.available_permits()) {
            let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
                services.jobs.postpone(&job);
                continue;
            };
            let account = ObjectAccount::configured(&services.live.load(), &job.object);
            let services = Arc::clone(&services);
            tokio::spawn(async move {
                let _permit = permit;
                let has_ended = match account {
                    Some(account) => poll(&services, &job, &account).await,
                    None => give_up(&services, &job),
                };
                if !has_ended {
                    services.jobs.postpone(&job);
                }
            });
        }
    }
}

/// Renews the lease of this node's jobs, and takes over those of nodes that have died.
async fn claim(services: Arc<Services>) {
    let limit = u32::try_from(WATCHED_MAX).unwrap_or(u32::MAX);
    let claimed = services
        .objects
        .read(move |stored| stored.claim_jobs(limit));
    // Without the store, the node goes on with those that it has.
    let Ok(claimed) = claimed.await else {
        return;
    };
    for job in services.jobs.compare(claimed) {
        tracing::debug!(id = job.object.id, "a pending job is taken from the store");
        let reservation = reserve(&services, &job);
        services.jobs.add(job, reservation);
    }
}

/// Reserves the estimated cost again; nothing if the virtual key does not exist any more.
fn reserve(services: &Services, job: &Job) -> Reservation {
    let live = services.live.load_full();
    let policy = &live.policy;
    let now = services.clock.now();
    let record = &job.details.record;
    // A later key of the same name does not pay for the job.
    let key = policy
        .key_named(&record.key)
        .filter(|key| live.qualified_name(key).as_deref().unwrap_or(&key.name) == job.object.owner);
    let Some(key) = key else {
        return Reservation::of_nothing(now);
    };
    let user = record.user.as_deref();
    let user = user.and_then(|user| policy.users()?.scope(user, now));
    let provider = record.provider.as_deref().unwrap_or_default();
    let model = policy.model_of(provider, record.model_served.as_deref().unwrap_or_default());
    let usage = job.details.estimate();
    let price = model.map(|model| &policy.model(model).price);
    let terms = PriceTerms::default();
    let cost = price.map_or(NanoUsd::ZERO, |price| price.cost(&usage, terms.as_terms()));
    let quota = model.map(|model| policy.model(model).quota);
    let tokens = quota.unwrap_or_default().used(&usage, 0);
    let demand = match &job.details.batch {
        Some(batch) => batch.demand(),
        None => Demand {
            tokens,
            cost,
            strict_tokens: tokens,
            strict_cost: cost,
            ..Demand::default()
        },
    };
    policy::readmit(policy, key, user.as_ref(), model, &demand, now)
}
