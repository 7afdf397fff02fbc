//! Admission against limits, for every type of request.
//!
//! Model requests, batches, realtime responses and MCP calls differ in what they reserve. What
//! follows a rejection is the same for all: the wait for the cluster, the wait in a queue, the check of
//! the key after a wait, and the metrics.

mod cluster_wait;

use std::sync::Arc;
use std::time::Duration;

use policy::{AdmissionState, Admitted, Rejection, Unit};
use tokio::time::Instant;

use self::cluster_wait::ClusterWait;
pub(crate) use self::cluster_wait::with_cluster;
use crate::limits::waiter::Waiter;
use crate::reply::error_reply::ErrorReply;
use crate::state::context::CallContext;
use crate::state::services::Services;

/// How long a request waits for the provider account that has its prompt cached, before it fails over.
const MAX_WAIT_FOR_CACHE: Duration = Duration::from_secs(5);

/// The result of one attempt to reserve.
pub(crate) type Reserved = Result<Admitted, Box<Rejection>>;

/// The admission of one call. Drop it right after the reservation: until then it keeps its turn in a
/// queue, and leases and claims that other nodes may need.
pub(crate) struct Admission<'a> {
    cluster: ClusterWait<'a>,
    waiter: Waiter<'a>,
    /// When the call stops waiting for the provider account that has its prompt cached.
    moves_at: Option<Instant>,
}

/// Why a call is not admitted.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub reply: ErrorReply,
    /// `None` if the virtual key became invalid during a wait.
    pub rejection: Option<Box<Rejection>>,
}

impl<'a> Admission<'a> {
    pub(crate) fn new(services: &'a Services) -> Self {
        Admission {
            cluster: ClusterWait::new(services),
            waiter: Waiter::new(services),
            moves_at: None,
        }
    }

    /// Returns the results of earlier waits, which the next attempt to reserve takes as input.
    pub(crate) fn state(&self) -> &AdmissionState {
        &self.cluster.state
    }

    /// Lets the call wait briefly for its preferred model, which has its prompt cached, if only reservations
    /// of running requests fill that model's limit.
    pub(crate) fn stay_with_cache(&mut self) {
        self.cluster.state.stays_with_cache = true;
    }

    /// Admits the call, refuses it, or waits and returns `None`. After a wait, `call` has the current
    /// configuration, and must be authorized and reserved again.
    pub(crate) async fn decide(
        &mut self,
        call: &mut CallContext,
        mut reserved: Reserved,
    ) -> Result<Option<Admitted>, Box<Refusal>> {
        let Err(rejection) = &mut reserved else {
            self.waiter.admit();
            return conclude(call, reserved).map(Some);
        };
        let began = Instant::now();
        tracing::debug!(request_id = %call.origin.request_id, limit = %rejection.limit_label(),
            "a limit has no room for the request now");
        if self.cluster.wait(rejection, &call.origin.timeline).await {
            // The wait for the cluster to grant part of a limit has ended, so the caller reserves again.
        } else if rejection.has_other_choices {
            let moves_at = *self.moves_at.get_or_insert(began + MAX_WAIT_FOR_CACHE);
            let waited = self.waiter.wait(call, rejection).await;
            self.cluster.state.stays_with_cache = waited.is_ok() && Instant::now() < moves_at;
        } else if let Err(error) = self.waiter.wait(call, rejection).await {
            return conclude(call, reserved).map(Some).map_err(|mut refusal| {
                refusal.reply = error.add_to(refusal.reply);
                refusal
            });
        }
        let before = call.live.clone();
        call.reauthenticate().map_err(|reply| Refusal {
            reply,
            rejection: None,
        })?;
        if !Arc::ptr_eq(&before, &call.live) {
            // The configuration has changed, so the leases and claims may be for limits that no longer apply.
            self.cluster.reset();
        }
        self.cluster.state.claims.seniority = self.waiter.seniority;
        Ok(None)
    }
}

/// Turns the result of a reservation into the final admission or refusal, and counts it. Realtime
/// responses call this directly: the provider has already started them, so they cannot wait in a queue.
pub(crate) fn conclude(call: &CallContext, reserved: Reserved) -> Result<Admitted, Box<Refusal>> {
    let metrics = call.services.metrics.governance();
    let admitted = reserved.map_err(|rejection| {
        metrics.limit_refused(rejection.scope, rejection.unit);
        let now = call.services.clock.now();
        let status = call.live.budget_status;
        let mut reply = ErrorReply::from_rejection(&rejection, status, call.protocol, now);
        if rejection.unit == Unit::Tokens {
            reply.add_jitter();
        }
        Refusal {
            reply,
            rejection: Some(rejection),
        }
    })?;
    for shadowed in &admitted.shadowed {
        metrics.shadow_refused(shadowed.scope, shadowed.unit);
    }
    Ok(admitted)
}
