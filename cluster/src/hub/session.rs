//! The stream of updates to one site.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use proto::site as wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::service::Caller;
use super::{Hub, outdated};
use crate::Origin;
use crate::runtime::every;
use crate::site::{BUNDLE_PROTOCOL, HEARTBEAT_INTERVAL, SiteEntities};

pub(super) struct Session {
    pub(super) hub: Arc<Hub>,
    pub(super) caller: Caller,
    pub(super) origin: Origin,
    pub(super) request: wire::WatchRequest,
    updates: mpsc::Sender<Result<wire::Update, Status>>,
}

pub(super) fn start(
    hub: Arc<Hub>,
    caller: Caller,
    request: wire::WatchRequest,
) -> Result<ReceiverStream<Result<wire::Update, Status>>, Status> {
    let origin = hub.site(&caller.token)?.origin(request.installation);
    if request.protocol < BUNDLE_PROTOCOL {
        return Err(outdated::refusal());
    }
    hub.refuse_outdated(origin)?;
    let (updates, stream) = mpsc::channel(1);
    let session = Session {
        hub,
        caller,
        origin,
        request,
        updates,
    };
    tokio::spawn(async move {
        let ended = tokio::select! {
            () = session.updates.closed() => return,
            ended = session.await_deletion() => ended,
            ended = session.run() => ended,
        };
        if let Err(status) = ended {
            // The final status is sent with a timeout, because the site may have disconnected or
            // stopped reading.
            let _ = session
                .updates
                .send_timeout(Err(status), HEARTBEAT_INTERVAL)
                .await;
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
        // A site that was just created has no bundle yet, so wait for the next export.
        drop(
            exports
                .wait_for(|all| all.contains_key(&self.caller.site_name))
                .await,
        );
        let mut sent = self.bundle_at_site()?;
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

    pub(super) async fn send(&self, update: wire::Update) -> Result<(), Status> {
        self.updates
            .send(Ok(update))
            .await
            .map_err(|_| Status::cancelled("the site has disconnected"))
    }

    pub(super) fn entities(&self) -> Option<Arc<SiteEntities>> {
        let exports = self.hub.exports.borrow();
        Some(Arc::clone(&exports.get(&self.caller.site_name)?.current))
    }

    async fn send_heartbeats_and_recalls(&self) -> Result<(), Status> {
        let (mut recalls, mut heartbeats) =
            (self.hub.recalls.subscribe(), every(HEARTBEAT_INTERVAL));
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
            self.hub.refuse_outdated(self.origin)?;
            self.send(update).await?;
        }
    }
}
