//! Keeps the stream of updates from the hub open.
//!
//! The stream carries revocations, so it does not end when a lease or a report fails. It stays on its
//! retired connection until these calls work on another one, and then follows them. That lets a
//! reloaded load balancer end its old process, and takes the site off a node that has lost its cluster.
//! It moves only between two updates, so that a large bundle is not sent twice.
//!
//! If the stream itself fails, the site may have missed revocations. Leases and reports then pause
//! until the first update of a new stream is applied.

use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::{Code, Status, Streaming};

use super::connector::HubConnection;
use super::erasures::ReceivedErasures;
use super::lease_driver::LinkEvent;
use super::link_state::CallKind;
use super::reporter::Reporter;
use super::{BearerToken, Contact, Context, UNKNOWN_TOKEN, wire};

const COUNT_UNSENT_EVERY: Duration = Duration::from_secs(1);
/// The minimum age of a stream before it moves to another connection, because the hub resends the
/// usage of all limits on each new stream.
const STREAM_AGE_MIN: Duration = Duration::from_secs(5);

pub(super) struct Link {
    pub(super) context: Arc<Context>,
    /// Notifying this makes the site send its next report at once.
    pub(super) report_now: Notify,
    pub(super) events: mpsc::Sender<LinkEvent>,
    pub(super) erasures: RefCell<ReceivedErasures>,
    /// The ids of usage records that the hub has acknowledged before they reached the outbox, the queue of
    /// unsent records on the site's disk.
    pub(super) sent_early: RefCell<HashSet<String>>,
}

impl Link {
    pub(super) async fn run(&self) {
        let site = &self.context.site;
        tokio::join!(
            self.keep_watching(),
            Reporter::new(self).run(),
            self.count_unsent(),
            self.follow_token(),
            site.hub.log_connections(|| site.status().name),
        );
    }

    async fn keep_watching(&self) {
        let hub = &self.context.site.hub;
        loop {
            hub.ready(CallKind::Watch).await;
            let access = hub.connector.access();
            if let Err(status) = self.watch().await {
                hub.on_failure(CallKind::Watch, &status);
                self.on_stream_failure(&status, &access.token).await;
            }
        }
    }

    /// Receives updates on one stream, until it fails or should move to another connection.
    async fn watch(&self) -> Result<(), Status> {
        let connection = self.context.site.hub.connection().await?;
        let mut receiving = std::pin::pin!(self.receive_all(&connection));
        let result = tokio::select! {
            result = &mut receiving => result,
            () = connection.closing() => {
                // The connection is closing. A report opens the next one now, before a lease
                // request has to wait for it.
                self.report_now.notify_one();
                receiving.await
            }
        };
        result.inspect_err(|status| connection.on_failure(status))
    }

    async fn receive_all(&self, connection: &HubConnection) -> Result<(), Status> {
        let hub = &self.context.site.hub;
        let mut client = connection.client.clone();
        let mut updates = client.watch(self.watch_request()).await?.into_inner();
        self.receive(&mut updates, true).await?;
        if !hub.state().works(CallKind::Watch) {
            hub.on_success(CallKind::Watch);
            self.notify(LinkEvent::Connected).await;
            self.report_now.notify_one();
        }
        let movable_at = Instant::now() + STREAM_AGE_MIN;
        loop {
            self.receive(&mut updates, false).await?;
            let has_successor = connection.is_retired() && hub.state().works(CallKind::Report);
            if has_successor && Instant::now() >= movable_at {
                return Ok(());
            }
        }
    }

    async fn on_stream_failure(&self, status: &Status, token: &BearerToken) {
        let is_refused = status.code() == Code::Unauthenticated
            && status.message() == UNKNOWN_TOKEN
            && !self.replace_refused_token(token).await;
        let before = self.context.site.contact.load_full();
        let terms = if is_refused {
            wire::Terms::default()
        } else {
            before.terms.clone()
        };
        let has_changed = before.is_connected || terms != before.terms;
        self.context.site.contact.store(Arc::new(Contact {
            terms,
            at: before.at,
            is_connected: false,
        }));
        if has_changed {
            self.context.save_contact();
        }
        if is_refused && let Err(status) = self.remove_bundle().await {
            tracing::error!(
                error = status.message(),
                "cannot remove the configuration of the hub"
            );
        }
    }

    async fn receive(
        &self,
        updates: &mut Streaming<wire::Update>,
        is_first: bool,
    ) -> Result<(), Status> {
        let update = updates
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the hub has closed the connection"))?;
        self.on_update(update, is_first).await
    }

    async fn count_unsent(&self) {
        loop {
            let began = Instant::now();
            // Memory is counted before the outbox, so that a record which moves to the outbox
            // meanwhile is not missed.
            let in_memory = self.context.recorder.unstored_count();
            if let Ok(in_outbox) = self.blocking(|context| context.store.count_unsent()).await {
                let sent = self.sent_early.borrow().len() as u64;
                let count = (in_memory + in_outbox).saturating_sub(sent);
                self.context
                    .site
                    .unsent_records
                    .store(count, Ordering::Relaxed);
            }
            // Counting the records of a week offline is slow, so the pause is at least 50 times as
            // long as the count took.
            sleep(COUNT_UNSENT_EVERY.max(began.elapsed() * 50)).await;
        }
    }

    pub(super) async fn notify(&self, event: LinkEvent) {
        // The send fails only at shutdown, because the link and the lease driver end together.
        let _ = self.events.send(event).await;
    }

    pub(super) async fn blocking<T: Send + 'static, E: ToString>(
        &self,
        work: impl FnOnce(&Context) -> Result<T, E> + Send + 'static,
    ) -> Result<T, Status> {
        let context = Arc::clone(&self.context);
        let done = spawn_blocking(move || work(&context).map_err(|error| error.to_string())).await;
        done.unwrap_or_else(|error| Err(error.to_string()))
            .map_err(Status::internal)
    }
}
