//! The stream of updates to one site.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use policy::{Snapshot, Unit};
use proto::site as wire;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::service::{Caller, unavailable};
use super::{Hub, SiteScope};
use crate::Origin;
use crate::site::{HEARTBEAT, SiteEntities};

/// How often a site learns what the fleet has spent of the budgets that the site itself is not using.
const USAGE_EVERY: Duration = Duration::from_secs(30);

struct Session {
    hub: Arc<Hub>,
    caller: Caller,
    origin: Origin,
    updates: mpsc::Sender<Result<wire::Update, Status>>,
}

pub(super) fn start(
    hub: Arc<Hub>,
    caller: Caller,
    installation: u64,
) -> Result<ReceiverStream<Result<wire::Update, Status>>, Status> {
    let origin = hub.site(&caller.token)?.origin(installation);
    let (updates, stream) = mpsc::channel(1);
    let session = Session {
        hub,
        caller,
        origin,
        updates,
    };
    tokio::spawn(async move {
        let ended = tokio::select! {
            () = session.updates.closed() => return,
            ended = session.await_deletion() => ended,
            ended = session.run() => ended,
        };
        if let Err(status) = ended {
            // The site may be gone, or may not read.
            let _ = session.updates.send_timeout(Err(status), HEARTBEAT).await;
        }
    });
    Ok(ReceiverStream::new(stream))
}

impl Session {
    async fn await_deletion(&self) -> Result<(), Status> {
        let mut sites = self.hub.sites.subscribe();
        while sites.changed().await.is_ok() {
            self.hub.site(&self.caller.token)?;
        }
        Ok(())
    }

    async fn run(&self) -> Result<(), Status> {
        let mut exports = self.hub.exports.subscribe();
        // A new site is exported within moments.
        drop(
            exports
                .wait_for(|all| all.contains_key(&self.caller.token))
                .await,
        );
        let mut sent = Default::default();
        self.send_changes(&mut sent).await?;
        let changes = async {
            while exports.changed().await.is_ok() {
                self.send_changes(&mut sent).await?;
            }
            Ok(())
        };
        tokio::try_join!(
            changes,
            self.send_heartbeats_and_recalls(),
            self.send_usage()
        )
        .map(drop)
    }

    async fn send(&self, update: wire::Update) -> Result<(), Status> {
        self.updates
            .send(Ok(update))
            .await
            .map_err(|_| Status::cancelled("the site has disconnected"))
    }

    fn entities(&self) -> Option<Arc<SiteEntities>> {
        self.hub.exports.borrow().get(&self.caller.token).cloned()
    }

    async fn send_changes(
        &self,
        sent: &mut (wire::Terms, Arc<SiteEntities>),
    ) -> Result<(), Status> {
        let terms = self.hub.site(&self.caller.token)?.terms.clone();
        let current = self
            .entities()
            .ok_or_else(|| Status::unavailable("the site has changed"))?;
        let entities = current.changes_since(&sent.1);
        let is_news = terms != sent.0 || !entities.is_empty();
        *sent = (terms.clone(), current);
        if is_news {
            self.send(wire::Update {
                terms: Some(terms),
                entities,
                ..wire::Update::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn send_heartbeats_and_recalls(&self) -> Result<(), Status> {
        let (mut recalls, mut heartbeats) = (self.hub.recalls.subscribe(), interval(HEARTBEAT));
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut update = wire::Update::default();
            tokio::select! {
                _ = heartbeats.tick() => update.lease_generation = self.hub.lease_generation.load(Ordering::Relaxed),
                all = recalls.recv() => {
                    let own = all.iter().flat_map(|all| all.iter()).filter(|(holder, _)| *holder == self.origin);
                    update.recalled = own.map(|(_, counter)| counter.clone()).collect();
                    if update.recalled.is_empty() {
                        continue;
                    }
                }
            }
            self.send(update).await?;
        }
    }

    async fn send_usage(&self) -> Result<(), Status> {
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
