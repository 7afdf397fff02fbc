//! The calls of sites.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_core::site::CLAIMS_MAX;
use policy::KeyHash;
use proto::site as wire;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::listener::Peer;
use super::{Contact, Hub, SiteScope, records, session};
use crate::site::{RECORDS_MAX, UNKNOWN_TOKEN};
use crate::{StoreError, UsageRecord};

/// Concurrent calls of one token. A site makes three, and those of a broken connection linger.
const CALLS_MAX: usize = 16;
const VERSION_BYTES: usize = 32;

pub(super) struct HubService(pub(super) Arc<Hub>);

/// An authenticated call.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) token: KeyHash,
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

/// The cause stays in the log, because it may name the database.
pub(super) fn unavailable(error: StoreError) -> Status {
    if !matches!(error, StoreError::Unavailable { .. }) {
        tracing::warn!(%error, "cannot serve a site");
    }
    Status::unavailable("the store of the hub is unavailable")
}

impl Hub {
    pub(super) fn site(&self, token: &KeyHash) -> Result<Arc<SiteScope>, Status> {
        self.source
            .sites()
            .0
            .get(token)
            .cloned()
            .ok_or_else(|| Status::unauthenticated(UNKNOWN_TOKEN))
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
        self.site(&token)?;
        if let Some(peer) = request.extensions().get::<Arc<Peer>>() {
            peer.authenticated.notify_one();
        }
        let slots = Arc::clone(
            self.callers()
                .calls
                .entry(token)
                .or_insert_with(|| Arc::new(Semaphore::new(CALLS_MAX))),
        );
        let slot = slots
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("too many concurrent calls with this token"))?;
        request.extensions_mut().insert(Caller {
            token,
            _slot: Arc::new(slot),
        });
        Ok(request)
    }

    /// Runs blocking work for a site when it has its turn, unless the site was deleted meanwhile.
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

    fn register(&self, contact: &Contact) -> Result<(), Status> {
        if self.callers().registered.contains(&contact.origin) {
            return Ok(());
        }
        if self
            .postgres()
            .and_then(|it| it.note_site_contacts(std::slice::from_ref(contact)))
            .map_err(unavailable)?
            == 0
        {
            return Err(Status::resource_exhausted(
                "this token was used with too many databases in one day: give each site a token of its own, and a persistent disk",
            ));
        }
        self.callers().registered.insert(contact.origin);
        Ok(())
    }

    fn store_records(
        &self,
        contact: &Contact,
        texts: &[String],
    ) -> Result<Vec<wire::Usage>, Status> {
        let (policy, now) = (self.source.policy(), self.now());
        let batch = texts
            .iter()
            .map(|text| records::confine(text, &contact.site, &policy, now))
            .collect::<Result<Vec<UsageRecord>, _>>();
        let batch = batch.map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.store
            .record_usage(contact.origin, &batch)
            .map_err(unavailable)?;
        let charges = batch
            .iter()
            .flat_map(|record| &record.charges)
            .filter(|charge| charge.expires_at > now);
        let counters = Vec::from_iter(BTreeSet::from_iter(
            charges.map(|charge| charge.counter.to_string()),
        ));
        self.postgres()
            .and_then(|it| it.usage_of_others(contact.origin, &counters, now))
            .map_err(unavailable)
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
        session::start(Arc::clone(&self.0), caller, request.installation).map(Response::new)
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
            hub.register(&Contact {
                origin: site.origin(request.installation),
                site: Arc::clone(&site),
                allowance_left: None,
                version: None,
            })?;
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
        if request.records.len() > RECORDS_MAX || request.version.len() > VERSION_BYTES {
            return Err(Status::invalid_argument(format!(
                "more than {RECORDS_MAX} records, or a version of more than {VERSION_BYTES} bytes"
            )));
        }
        let usage = self.0.with_store(caller, move |hub, site| {
            let allowance_left = request
                .allowance_left_nano_usd
                .min(site.terms.allowance_nano_usd);
            let contact = Contact {
                origin: site.origin(request.installation),
                site,
                allowance_left: Some(allowance_left),
                version: Some(request.version),
            };
            hub.register(&contact)?;
            let usage = hub.store_records(&contact, &request.records)?;
            hub.callers().contacts.insert(contact.origin, contact);
            Ok(usage)
        });
        Ok(Response::new(wire::ReportResponse {
            usage: usage.await?,
        }))
    }
}
