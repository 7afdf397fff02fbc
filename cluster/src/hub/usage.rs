//! Tells a site what the rest of the fleet has spent.

use std::collections::HashMap;
use std::time::Duration;

use policy::{Snapshot, Unit};
use proto::site as wire;
use tokio::time::sleep;
use tonic::Status;

use super::SiteScope;
use super::service::unavailable;
use super::session::Session;
use crate::site::SiteEntities;

/// How often a site learns what the fleet has spent of the budgets that the site itself is not using.
const USAGE_EVERY: Duration = Duration::from_secs(30);

impl Session {
    pub(super) async fn send_usage(&self) -> Result<(), Status> {
        let mut sent = HashMap::new();
        loop {
            let (origin, entities) = (self.origin, self.entities().unwrap_or_default());
            let read = self.hub.with_store(self.caller.clone(), move |hub, site| {
                let budgets = budgets(&site, &entities, &hub.source.policy());
                hub.postgres()
                    .and_then(|it| it.usage_of_others(origin, &budgets, hub.now()))
                    .map_err(unavailable)
            });
            // Revocations must reach the site even without the store.
            if let Ok(mut usage) = read.await {
                let before = std::mem::replace(
                    &mut sent,
                    usage
                        .iter()
                        .map(|it| (it.counter.clone(), (it.epoch, it.amount)))
                        .collect(),
                );
                usage.retain(|it| before.get(&it.counter) != Some(&(it.epoch, it.amount)));
                if !usage.is_empty() {
                    self.send(wire::Update {
                        usage,
                        ..wire::Update::default()
                    })
                    .await?;
                }
            }
            sleep(USAGE_EVERY.mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }
}

fn budgets(site: &SiteScope, entities: &SiteEntities, policy: &Snapshot) -> Vec<String> {
    let keys: Vec<_> = entities
        .names_of("virtual_key")
        .filter_map(|name| policy.seen_key(name))
        .collect();
    let scopes = policy
        .base_scopes()
        .chain(keys.iter().flat_map(|key| key.scopes()));
    let limits = scopes
        .filter(|it| site.covers(policy, it.kind, &it.entity))
        .flat_map(|it| &it.limits);
    limits
        .filter(|it| it.id.unit == Unit::Usd)
        .map(|it| it.id.to_string())
        .collect()
}
