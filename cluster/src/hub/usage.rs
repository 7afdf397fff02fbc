//! Sends a site the usage of the rest of the fleet.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{Snapshot, Timestamp, Unit};
use proto::site as wire;
use tokio::time::sleep;
use tonic::Status;

use super::SiteScope;
use super::service::unavailable;
use super::session::Session;
use crate::site::SiteEntities;

/// The longest interval between two updates that tell a site what all nodes and other sites have spent. They
/// matter for budgets that the site itself is not using.
const USAGE_EVERY: Duration = Duration::from_secs(30);

/// The period and the total usage that were last sent to a site, by counter name.
type SentTotals = HashMap<String, (i64, u64)>;

impl Session {
    pub(super) async fn send_usage(&self) -> Result<(), Status> {
        let mut sent = Arc::new(SentTotals::new());
        loop {
            let origin = self.origin;
            let entities = self.entities().unwrap_or_default();
            let before = Arc::clone(&sent);
            let read = self.hub.with_store(self.caller.clone(), move |hub, site| {
                let budgets =
                    changed_budgets(&site, &entities, &hub.source.policy(), &before, hub.now());
                hub.postgres()
                    .and_then(|store| store.usage_of_others(origin, &budgets, hub.now()))
                    .map_err(unavailable)
            });
            // A failed read does not end the stream, because revocations must reach the site even
            // while the store is down.
            if let Ok(mut usage) = read.await {
                let sent = Arc::make_mut(&mut sent);
                usage.retain(|usage| {
                    let total = (usage.epoch, usage.amount.saturating_add(usage.own));
                    sent.insert(usage.counter.clone(), total) != Some(total)
                });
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

/// Returns the budgets whose usage has grown since the last update to the site, so that idle ones
/// cost no query.
fn changed_budgets(
    site: &SiteScope,
    entities: &SiteEntities,
    policy: &Snapshot,
    sent: &SentTotals,
    now: Timestamp,
) -> Vec<String> {
    let keys: Vec<_> = entities
        .names_of("virtual_key")
        .filter_map(|name| policy.seen_key(name))
        .collect();
    let scopes = policy
        .base_scopes()
        .chain(keys.iter().flat_map(|key| key.scopes()));
    let limits = scopes
        .filter(|scope| site.covers(policy, scope.kind, &scope.entity))
        .flat_map(|scope| &scope.limits);
    // All keys of one person share the same limits, so duplicates are skipped.
    let mut seen = std::collections::BTreeSet::new();
    limits
        .filter(|limit| limit.id.unit == Unit::Usd && seen.insert(&limit.id))
        .filter_map(|limit| {
            let counter = limit.seen_counter();
            let last_sent = sent
                .get(&**counter.text())
                .filter(|(period, _)| *period == counter.period(now));
            (counter.total(now) > last_sent.map_or(0, |(_, total)| *total))
                .then(|| counter.text().to_string())
        })
        .collect()
}
