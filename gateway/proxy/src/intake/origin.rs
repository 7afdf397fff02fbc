//! The ids of a request and its client's address, for headers, logs and
//! records.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gateway_telemetry::otlp::TraceContext;
use http::Method;
use pingora_core::protocols::http::ServerSession;
use policy::Timestamp;
use uuid::{ContextV7, Uuid};

use crate::intake::headers::accepted_request_id;
use crate::state::services::Services;

/// The ids of one request and its client's address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// The id that the caller sees: its own if it sent a valid one.
    pub request_id: String,
    /// Always generated here, because it identifies the usage record: a caller
    /// that could choose it could have a second request counted as the first.
    pub record_id: String,
    /// The address that a trusted load balancer reports, else the connection's.
    pub client: Option<IpAddr>,
    pub method: Method,
    /// Its trace, if traces are exported.
    pub trace: Option<TraceContext>,
    /// How long it has waited in queues, and how long for leases and claims.
    pub queue_time: WaitTime,
    pub cluster_time: WaitTime,
    pub pinned: Option<Arc<PinnedRequest>>,
}

/// A request of a model test. It keeps its caller and its configuration, and has only one choice.
#[derive(Debug)]
pub(crate) struct PinnedRequest {
    pub model: policy::ModelId,
    /// Gets its usage record, and its cost with that of earlier attempts.
    pub settlements: tokio::sync::mpsc::Sender<(cluster_store::UsageRecord, policy::NanoUsd)>,
}

/// The time that a request has waited for one thing.
#[derive(Debug, Default)]
pub(crate) struct WaitTime {
    micros: AtomicU64,
}

impl WaitTime {
    pub(crate) fn add(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or_default();
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// `None` if the request has not waited.
    pub(crate) fn total(&self) -> Option<Duration> {
        match self.micros.load(Ordering::Relaxed) {
            0 => None,
            micros => Some(Duration::from_micros(micros)),
        }
    }
}

impl Clone for WaitTime {
    /// A further call has not waited yet.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Origin {
    /// The origin of the request that `session` has just read.
    pub(crate) fn from_session(
        session: &ServerSession,
        services: &Services,
        now: Timestamp,
    ) -> Self {
        let headers = &session.req_header().headers;
        let record_id = new_record_id(services, now);
        let request_id = match accepted_request_id(headers) {
            Some(id) => id.to_owned(),
            None => record_id.clone(),
        };
        Origin {
            request_id,
            record_id,
            method: session.req_header().method.clone(),
            client: peer_address(session)
                .map(|sender| services.trusted_proxies.client_of(sender, headers)),
            trace: services
                .exporter
                .as_ref()
                .map(|exporter| exporter.trace(headers)),
            queue_time: WaitTime::default(),
            cluster_time: WaitTime::default(),
            pinned: None,
        }
    }

    /// The origin of a further call of this request, which has its own usage record and span.
    pub(crate) fn next(&self, services: &Services) -> Self {
        Origin {
            record_id: new_record_id(services, services.clock.now()),
            trace: self.trace.as_ref().map(TraceContext::sibling),
            ..self.clone()
        }
    }
}

pub(crate) fn new_record_id(services: &Services, now: Timestamp) -> String {
    let mut id = ascending_uuid(now);
    if let Some(site) = &services.site {
        site.mark_record_id(&mut id);
    }
    id
}

/// Returns an id with the time `now`, which is that of the cluster: reports and audits select
/// records by their ids. The ids of one thread ascend, unless the clock is set back.
fn ascending_uuid(now: Timestamp) -> String {
    thread_local! {
        static SEQUENCE: RefCell<(ContextV7, Timestamp)> =
            const { RefCell::new((ContextV7::new(), Timestamp(0))) };
    }
    SEQUENCE.with_borrow_mut(|(context, latest)| {
        // A context would keep the later time.
        if latest.since(now) > Duration::from_secs(1) {
            *context = ContextV7::new();
        }
        *latest = now;
        let time = Duration::from_millis(now.millis());
        let time = uuid::Timestamp::from_unix(&*context, time.as_secs(), time.subsec_nanos());
        Uuid::new_v7(time).to_string()
    })
}

/// The address at the other end of the connection.
pub(crate) fn peer_address(session: &ServerSession) -> Option<IpAddr> {
    Some(session.client_addr()?.as_inet()?.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_ascend_and_follow_a_clock_that_is_set_back() {
        let now = Timestamp(1_800_000_000_000);
        let ids = [0, 0, 0, 1].map(|later| ascending_uuid(Timestamp(now.0 + later)));
        assert!(ids.is_sorted_by(|first, second| first < second), "{ids:?}");
        let ahead = ascending_uuid(now.plus(Duration::from_secs(86_400)));
        let corrected = ascending_uuid(Timestamp(now.0 + 2));
        assert!(ids[3] < corrected && corrected < ahead, "{corrected}");
    }
}
