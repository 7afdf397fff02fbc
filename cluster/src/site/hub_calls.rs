//! Makes the calls of a site to its hub, and records their results.
//!
//! Leases and reports wait for the stream of updates. So a site that was offline applies revocations
//! before it may spend anything new, and erasures before it sends any record.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

use super::client::{HubAccess, HubClient};
use super::connector::{Connector, HubConnection};
use super::link_state::{CallKind, GRACE_PERIOD, LinkState};
use super::wire;

/// An unchanged error is logged again after this time.
const LOG_EVERY: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct HubCalls {
    url: Uri,
    pub(super) connector: Connector,
    state: watch::Sender<LinkState>,
    logged_error: Mutex<Option<(String, Instant)>>,
}

impl HubCalls {
    pub(super) fn new(access: HubAccess) -> Self {
        Self {
            url: access.url.clone(),
            connector: Connector::new(access),
            state: watch::Sender::default(),
            logged_error: Mutex::default(),
        }
    }

    pub(super) fn state(&self) -> watch::Ref<'_, LinkState> {
        self.state.borrow()
    }

    pub(super) async fn connection(&self) -> Result<Arc<HubConnection>, Status> {
        self.connector.connection().await
    }

    /// Waits until a call of this kind may start.
    pub(super) async fn ready(&self, kind: CallKind) {
        let delay = self.state().retry_delay(kind, Instant::now());
        if !delay.is_zero() {
            sleep(delay).await;
        }
        if kind != CallKind::Watch {
            let mut states = self.state.subscribe();
            // `self` owns the sender.
            let _ = states.wait_for(|state| state.works(CallKind::Watch)).await;
        }
    }

    /// Returns `None` if the call has failed.
    pub(super) async fn lease(&self, request: wire::LeaseRequest) -> Option<wire::LeaseResponse> {
        // The claims would be outdated after a longer wait.
        timeout(GRACE_PERIOD, self.ready(CallKind::Lease))
            .await
            .ok()?;
        self.call(CallKind::Lease, |mut client| async move {
            client.lease(request).await
        })
        .await
    }

    /// Returns `None` if the call has failed. Await [`Self::ready`] before reading the records.
    pub(super) async fn report(
        &self,
        request: wire::ReportRequest,
    ) -> Option<wire::ReportResponse> {
        self.call(CallKind::Report, |mut client| async move {
            client.report(request).await
        })
        .await
    }

    /// Returns `None` if the call has failed. The site works without this call, so its result does not
    /// change the state of the link.
    pub(super) async fn query(&self, request: wire::QueryRequest) -> Option<Vec<wire::Usage>> {
        let connection = self.connection().await.ok()?;
        match connection.client.clone().query(request).await {
            Ok(response) => Some(response.into_inner().usage),
            // A hub of version 0.6 has no such call, and sends the usage only with its other messages.
            Err(status) if status.code() == Code::Unimplemented => Some(Vec::new()),
            Err(status) => {
                tracing::debug!(%status, "cannot read the usage of the fleet");
                connection.on_failure(&status);
                None
            }
        }
    }

    async fn call<T, F>(&self, kind: CallKind, send: impl FnOnce(HubClient) -> F) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let result = match self.connection().await {
            // When a connection breaks, a call may notice that before the stream of updates does.
            Ok(_) if !self.state().works(CallKind::Watch) => return None,
            Ok(connection) => send(connection.client.clone())
                .await
                .inspect_err(|status| connection.on_failure(status)),
            Err(status) => Err(status),
        };
        match &result {
            Ok(_) => self.on_success(kind),
            Err(status) => self.on_failure(kind, status),
        }
        result.ok().map(Response::into_inner)
    }

    pub(super) fn on_success(&self, kind: CallKind) {
        self.state
            .send_modify(|state| state.on_success(kind, Instant::now()));
    }

    pub(super) fn on_failure(&self, kind: CallKind, status: &Status) {
        let now = Instant::now();
        let was_connected = self.state().is_connected();
        self.state.send_modify(|state| state.on_failure(kind, now));
        // The outer errors only say "transport error".
        let cause = std::iter::successors(status.source(), |&error| error.source()).last();
        let error = cause.map_or_else(|| status.message().to_owned(), ToString::to_string);
        let mut logged = self.logged_error.lock();
        let is_repeat = logged
            .as_ref()
            .is_some_and(|(text, time)| *text == error && now < *time + LOG_EVERY);
        if was_connected || !is_repeat {
            tracing::warn!(hub = %self.url, call = ?kind, error, "no connection to the hub");
            *logged = Some((error, now));
        }
    }

    /// Logs each time that the site becomes connected. Never returns.
    pub(super) async fn log_connections(&self, site_name: impl Fn() -> String) {
        let mut states = self.state.subscribe();
        while states.wait_for(LinkState::is_connected).await.is_ok() {
            tracing::info!(hub = %self.url, site = site_name(), "connected to the hub");
            let _ = states.wait_for(|state| !state.is_connected()).await;
        }
    }
}
