//! Keeps a site connected to its hub: applies the hub's updates, and sends usage records.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};

use super::erasures::ReceivedErasures;
use super::lease_driver::LinkEvent;
use super::{Contact, Context, HEARTBEAT, HubAccess, HubClient, RECORDS_MAX, UNKNOWN_TOKEN, wire};
use crate::store::site::SiteRow;

/// The wait before a new connection, which doubles.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// After this long without an update, or without a successful report, another node of the hub is tried.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// A report is small enough not to delay a ping beyond its timeout on a link of 256 kbit/s.
const REPORT_BYTES: usize = 192 << 10;

pub(super) struct Link {
    pub(super) context: Arc<Context>,
    pub(super) access: HubAccess,
    pub(super) events: mpsc::Sender<LinkEvent>,
    pub(super) erasures: RefCell<ReceivedErasures>,
}

impl Link {
    pub(super) async fn run(&self) {
        tokio::join!(self.stay_connected(), self.count_unsent());
    }

    async fn stay_connected(&self) {
        let (mut backoff, mut last_error) = (BACKOFF_MIN, String::new());
        loop {
            let Err(status) = self.serve().await;
            let before = self.context.site.contact.load_full();
            let is_refused =
                status.code() == Code::Unauthenticated && status.message() == UNKNOWN_TOKEN;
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
            self.notify(LinkEvent::Disconnected).await;
            if has_changed {
                self.save_contact();
                backoff = BACKOFF_MIN;
            }
            if is_refused && let Err(status) = self.apply(Vec::new(), true).await {
                tracing::error!(
                    error = status.message(),
                    "cannot remove the configuration of the hub"
                );
            }
            if has_changed || last_error != status.message() {
                status.message().clone_into(&mut last_error);
                tracing::warn!(hub = %self.access.url, error = last_error, "no connection to the hub");
            }
            sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Runs one connection until it fails.
    async fn serve(&self) -> Result<Infallible, Status> {
        let mut client = self.access.connect().await?;
        let mut updates = in_time(client.watch(self.watch_request()))
            .await?
            .into_inner();
        // Revocations apply before the site may spend anything new.
        self.receive(&mut updates, true).await?;
        tracing::info!(hub = %self.access.url, site = self.context.site.contact.load().terms.name, "connected to the hub");
        self.notify(LinkEvent::Connected(Box::new(client.clone())))
            .await;
        let receiving = async {
            loop {
                self.receive(&mut updates, false).await?;
            }
        };
        tokio::select! {
            failed = receiving => failed,
            failed = self.keep_reporting(client) => failed,
        }
    }

    async fn receive(
        &self,
        updates: &mut Streaming<wire::Update>,
        is_first: bool,
    ) -> Result<(), Status> {
        let update = in_time(updates.message())
            .await?
            .ok_or_else(|| Status::unavailable("the hub has closed the connection"))?;
        self.on_update(update, is_first).await
    }

    /// A failed report does not end the connection at once, because updates may still arrive on it.
    async fn keep_reporting(&self, mut client: HubClient) -> Result<Infallible, Status> {
        let (mut reported_at, mut reported_left) = (Instant::now(), None);
        loop {
            let erasures = self.erasures.take();
            let unsent = self
                .blocking(|context| {
                    // First, so that no record brings an erased name back to the hub.
                    erasures.apply(&context.store, &context.content)?;
                    context.store.unsent(RECORDS_MAX)
                })
                .await?;
            let (waiting, mut bytes) = (unsent.len(), 0);
            let records = unsent
                .into_iter()
                .map(|record| (json!(record).to_string(), record.request_id));
            let (records, ids): (Vec<_>, Vec<_>) = records
                .take_while(|(text, _)| {
                    bytes += text.len();
                    bytes - text.len() < REPORT_BYTES
                })
                .unzip();
            let (status, mut has_more) = (
                self.context.site.status(),
                ids.len() < waiting || waiting == RECORDS_MAX,
            );
            if waiting > 0
                || reported_left != Some(status.allowance_left)
                || reported_at.elapsed() >= HEARTBEAT
            {
                let request = wire::ReportRequest {
                    installation: self.context.installation,
                    records,
                    allowance_left_nano_usd: status.allowance_left,
                    version: status.version,
                    health: Some(self.context.site.health()),
                };
                match in_time(client.report(request)).await {
                    Ok(response) => {
                        (reported_at, reported_left) =
                            (Instant::now(), Some(status.allowance_left));
                        self.notify(LinkEvent::Usage(response.into_inner().usage))
                            .await;
                        self.blocking(move |context| context.store.mark_sent(&ids))
                            .await?;
                    }
                    Err(status) if reported_at.elapsed() >= GIVE_UP_AFTER => return Err(status),
                    Err(_) => has_more = false,
                }
            }
            if !has_more {
                sleep(REPORT_EVERY).await;
            }
        }
    }

    async fn count_unsent(&self) {
        loop {
            let began = Instant::now();
            if let Ok(count) = self.blocking(|context| context.store.count_unsent()).await {
                self.context
                    .site
                    .unsent_records
                    .store(count, Ordering::Relaxed);
            }
            // Counting the records of a week offline takes a while.
            sleep(REPORT_EVERY.max(began.elapsed() * 50)).await;
        }
    }

    pub(super) fn save_contact(&self) {
        let contact = self.context.site.contact.load();
        if let Err(error) = self.context.store.save(&[SiteRow::Contact {
            at_ms: contact.at.0,
            terms: contact.terms.clone(),
        }]) {
            tracing::warn!(%error, "cannot save the state of the site");
        }
    }

    pub(super) async fn notify(&self, event: LinkEvent) {
        // Both tasks end together.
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

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(GIVE_UP_AFTER, call)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("the hub does not respond")))
}
