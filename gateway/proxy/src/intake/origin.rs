//! The ids of a request and its client's address, for headers, logs and
//! records.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gateway_telemetry::otlp::TraceContext;
use http::Method;
use pingora_core::protocols::http::ServerSession;
use policy::{Choice, ModelId, Snapshot, Timestamp};
use uuid::{ContextV7, Uuid};

use crate::intake::headers::accepted_request_id;
use crate::state::routing_notes::{RoutingNotes, choice_name};
use crate::state::services::Services;
use crate::state::timeline::Timeline;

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
    pub timeline: Timeline,
    pub routing: RoutingNotes,
    pub pinned: Option<Arc<PinnedRequest>>,
}

/// A request of a model test. It keeps its caller and its configuration, and has only one choice.
#[derive(Debug)]
pub(crate) struct PinnedRequest {
    pub model: ModelId,
    /// The only credential to use; `None` allows any.
    pub credential: Option<Arc<str>>,
    /// Gets its usage record, and its cost with that of earlier attempts.
    pub settlements: tokio::sync::mpsc::Sender<(cluster_store::UsageRecord, policy::NanoUsd)>,
}

impl Origin {
    /// The origin of the request that `session` has just read.
    pub(crate) fn from_session(
        session: &ServerSession,
        services: &Services,
        now: Timestamp,
        started: Instant,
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
            timeline: Timeline::new(started),
            routing: RoutingNotes::default(),
            pinned: None,
        }
    }

    /// Notes why a choice gets no attempt now. `why` must not quote the request.
    pub(crate) fn skip_choice(&self, policy: &Snapshot, model: ModelId, why: &str) {
        let choice = choice_name(policy, model);
        self.routing.skip(&self.request_id, choice, why);
    }

    /// Applies a filter to the choices, and notes those that it removes.
    pub(crate) fn filter_choices<T>(
        &self,
        policy: &Snapshot,
        choices: &mut Vec<Choice>,
        why: &str,
        filter: impl FnOnce(&mut Vec<Choice>) -> T,
    ) -> T {
        // A filter that removes the only choice refuses the request, and says why itself.
        let before = (choices.len() > 1).then(|| choices.clone());
        let result = filter(choices);
        for choice in before.iter().flatten() {
            if choices.iter().all(|kept| kept.model != choice.model) {
                self.skip_choice(policy, choice.model, why);
            }
        }
        result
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

pub fn new_record_id(services: &Services, now: Timestamp) -> String {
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
