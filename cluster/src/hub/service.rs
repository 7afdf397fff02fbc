//! Authenticates and serves the gRPC calls of sites.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use cluster_core::site::CLAIMS_MAX;
use cluster_store::{StoreError, UsageRecord, traffic};
use policy::{CounterId, KeyHash};
use proto::site as wire;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::listener::Peer;
use super::{Hub, Report, SiteScope, TokenCalls, marks, records, session};
use crate::Origin;
use crate::site::{QUERIED_COUNTERS_MAX, RECORDS_MAX, UNKNOWN_TOKEN};

/// The maximum number of concurrent calls with one token. A site makes up to seven, but the calls of a
/// broken connection linger.
const CALLS_MAX: usize = 16;
const VERSION_BYTES: usize = 32;

pub(super) struct HubService(pub(super) Arc<Hub>);

/// The identity of the site behind an authenticated call. It holds one of the token's call slots.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) token: KeyHash,
    pub(super) site_name: String,
    _slot: Arc<OwnedSemaphorePermit>,
}

fn split<T>(request: Request<T>) -> Result<(Caller, T), Status> {
    let (_, mut extensions, message) = request.into_parts();
    Ok((
        extensions
            .remove()
            .ok_or_else(|| Status::internal("not authenticated"))?,
        message,
    ))
}

/// Converts a store error to the status for a site. The cause is only logged, because it may name
/// the database.
pub(super) fn unavailable(error: StoreError) -> Status {
    if !matches!(error, StoreError::Unavailable { .. }) {
        tracing::warn!(%error, "cannot serve a site");
    }
    Status::unavailable("the store of the hub is unavailable")
}

impl Hub {
    /// Returns the site that a token belongs to. Accepts current tokens, and replaced ones within
    /// their grace period.
    pub(super) fn site(&self, token: &KeyHash) -> Result<Arc<SiteScope>, Status> {
        // Current tokens are checked before replaced ones, so that a rotation between the two reads
        // cannot hide the token.
        if let Some(site) = self.source.sites().0.get(token) {
            return Ok(Arc::clone(site));
        }
        match self.source.former_tokens().get(token) {
            Some(former) if self.now() < former.until => Ok(Arc::clone(&former.site)),
            _ => Err(Status::unauthenticated(UNKNOWN_TOKEN)),
        }
    }

    pub(super) fn authenticate(&self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.cluster.is_caught_up() {
            return Err(Status::unavailable("this node of the hub is starting"));
        }
        let header = request
            .metadata()
            .get("authorization")
            .and_then(|it| it.as_bytes().strip_prefix(b"Bearer "));
        let token = KeyHash::new(
            header.ok_or_else(|| Status::unauthenticated("the call has no bearer token"))?,
        );
        let site_name = self.site(&token)?.terms.name.clone();
        if let Some(peer) = request.extensions().get::<Arc<Peer>>() {
            peer.authenticated.notify_one();
        }
        let now = Instant::now();
        let slots = Arc::clone(
            &self
                .callers()
                .calls
                .entry(token)
                .and_modify(|calls| calls.last_began = now)
                .or_insert_with(|| TokenCalls {
                    slots: Arc::new(Semaphore::new(CALLS_MAX)),
                    last_began: now,
                })
                .slots,
        );
        let slot = slots
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("too many concurrent calls with this token"))?;
        request.extensions_mut().insert(Caller {
            token,
            site_name,
            _slot: Arc::new(slot),
        });
        Ok(request)
    }

    /// Waits for a free store slot, then runs `work` on a blocking thread. Fails if the caller's
    /// site was deleted meanwhile.
    pub(super) async fn with_store<T: Send + 'static>(
        self: &Arc<Self>,
        caller: Caller,
        work: impl FnOnce(&Self, Arc<SiteScope>) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let (hub, turn) = (
            Arc::clone(self),
            Arc::clone(&self.store_calls).acquire_owned().await,
        );
        let done = tokio::task::spawn_blocking(move || {
            let (caller, _turn) = (caller, turn);
            work(&hub, hub.site(&caller.token)?)
        });
        done.await
            .map_err(|_| Status::internal("the call has failed"))?
    }

    fn register(&self, site: &SiteScope, origin: Origin) -> Result<(), Status> {
        if self.callers().registered.contains(&origin) {
            return Ok(());
        }
        let is_accepted = self
            .postgres()
            .and_then(|store| store.register_installation(site, origin.node))
            .map_err(unavailable)?;
        if !is_accepted {
            return Err(Status::resource_exhausted(
                "this token was used with too many databases in one day: give each site a token of its own, and a persistent disk",
            ));
        }
        self.callers().registered.insert(origin);
        Ok(())
    }

    /// Queues a site's report for `store_reports`, which writes the reports of many sites in one statement.
    fn queue_report(&self, mut report: Report) {
        let reports = &mut self.callers().reports;
        let spent_before = reports
            .get(&report.origin)
            .map_or(0, |earlier| earlier.spent);
        report.spent = report.spent.saturating_add(spent_before);
        reports.insert(report.origin, report);
    }

    pub(super) fn store_reports(&self) -> Result<(), StoreError> {
        let reports = Vec::from_iter(std::mem::take(&mut self.callers().reports).into_values());
        if reports.is_empty() {
            return Ok(());
        }
        if self.postgres()?.note_site_reports(&reports)? < reports.len() as u64 {
            // Some installation is no longer registered: another node or a restore has removed it.
            // All must register again.
            self.callers().registered.clear();
        }
        Ok(())
    }

    fn store_refusals(
        &self,
        report: &Report,
        totals: Vec<wire::RefusalTotal>,
    ) -> Result<(), StoreError> {
        let totals =
            records::confine_refusals(totals, &report.site, &self.source.policy(), self.now());
        traffic::store_refusal_totals(self.postgres()?, report.origin.node, &totals)
    }

    /// Returns a request to send records again, if the store has lost one that was confirmed to the site.
    fn ask_again(
        &self,
        report: &Report,
        confirmed: &[(String, policy::Timestamp)],
    ) -> Result<Option<wire::ReportResponse>, Status> {
        let lost_from = self.lost_from(report, confirmed).map_err(unavailable)?;
        Ok(lost_from.map(|from| wire::ReportResponse {
            send_again_from_ms: Some(from.0),
            usage: Vec::new(),
        }))
    }

    fn store_records(
        &self,
        report: &mut Report,
        request: &wire::ReportRequest,
    ) -> Result<wire::ReportResponse, Status> {
        let (policy, now) = (self.source.policy(), self.now());
        let confirmed = marks::last_confirmed(request, report);
        if let Some(response) = self.ask_again(report, confirmed.as_slice())? {
            return Ok(response);
        }
        let batch = request
            .records
            .iter()
            .map(|text| records::confine(text, &report.site, &policy, now))
            .collect::<Result<Vec<UsageRecord>, _>>();
        let batch = batch.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let new_records = self
            .store
            .record_usage(report.origin, &batch)
            .map_err(unavailable)?;
        // A restore between the first look and the write would be hidden once the site names this batch.
        if !batch.is_empty()
            && let Some(response) = self.ask_again(report, confirmed.as_slice())?
        {
            return Ok(response);
        }
        if new_records > 0 {
            report.spent = batch
                .iter()
                .map(|record| record.cost.0)
                .fold(0, u64::saturating_add);
        }
        let charges = batch
            .iter()
            .flat_map(|record| &record.charges)
            .filter(|charge| charge.expires_at > now);
        let counters = Vec::from_iter(BTreeSet::from_iter(
            charges.map(|charge| charge.counter.to_string()),
        ));
        let last = batch
            .last()
            .map(|it| (it.request_id.clone(), it.started_at));
        self.store_mark(report, request.stored_until_ms, last.or(confirmed).as_ref())
            .map_err(unavailable)?;
        let usage = self
            .postgres()
            .and_then(|it| it.usage_of_others(report.origin, &counters, now));
        Ok(wire::ReportResponse {
            usage: usage.map_err(unavailable)?,
            send_again_from_ms: None,
        })
    }
}

#[tonic::async_trait]
impl wire::hub_server::Hub for HubService {
    type WatchStream = ReceiverStream<Result<wire::Update, Status>>;

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (caller, request) = split(request)?;
        session::start(Arc::clone(&self.0), caller, request).map(Response::new)
    }

    async fn lease(
        &self,
        request: Request<wire::LeaseRequest>,
    ) -> Result<Response<wire::LeaseResponse>, Status> {
        let (caller, request) = split(request)?;
        if request.claims.len() > CLAIMS_MAX {
            return Err(Status::invalid_argument(format!(
                "more than {CLAIMS_MAX} claims"
            )));
        }
        let grants = self.0.with_store(caller, move |hub, site| {
            let origin = site.origin(request.installation);
            hub.refuse_outdated(origin)?;
            hub.register(&site, origin)?;
            hub.lease(&site, &request).map_err(unavailable)
        });
        Ok(Response::new(wire::LeaseResponse {
            grants: grants.await?,
            now_ms: self.0.now().0,
        }))
    }

    async fn report(
        &self,
        request: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        let (caller, request) = split(request)?;
        if request.records.len().max(request.refusals.len()) > RECORDS_MAX
            || request.version.len() > VERSION_BYTES
        {
            return Err(Status::invalid_argument(format!(
                "more than {RECORDS_MAX} records, or a version of more than {VERSION_BYTES} bytes"
            )));
        }
        let token = caller.token;
        let response = self.0.with_store(caller, move |hub, site| {
            let mut report = Report::new(&request, site, &token);
            hub.check_version(&report.site.terms.name, report.origin, &request.version)?;
            hub.register(&report.site, report.origin)?;
            let response = hub.store_records(&mut report, &request)?;
            hub.store_refusals(&report, request.refusals)
                .map_err(unavailable)?;
            hub.queue_report(report);
            Ok(response)
        });
        response.await.map(Response::new)
    }

    async fn query(
        &self,
        request: Request<wire::QueryRequest>,
    ) -> Result<Response<wire::QueryResponse>, Status> {
        let (caller, mut request) = split(request)?;
        if request.counters.len() > QUERIED_COUNTERS_MAX {
            return Err(Status::invalid_argument(format!(
                "more than {QUERIED_COUNTERS_MAX} counters"
            )));
        }
        let usage = self.0.with_store(caller, move |hub, site| {
            let (origin, policy) = (site.origin(request.installation), hub.source.policy());
            request.counters.retain(|counter| {
                let id = counter.parse::<CounterId>();
                id.is_ok_and(|id| site.covers(&policy, id.scope, &id.entity))
            });
            hub.postgres()
                .and_then(|store| store.usage_of_others(origin, &request.counters, hub.now()))
                .map_err(unavailable)
        });
        let usage = usage.await?;
        Ok(Response::new(wire::QueryResponse { usage }))
    }
}
