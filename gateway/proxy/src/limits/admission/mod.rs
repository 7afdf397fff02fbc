//! Admission against limits, for every type of request.
//!
//! Model requests, batches, realtime responses and MCP calls differ in what they reserve. What
//! follows a rejection is the same for all: the wait for a lease, the wait in a queue, the check of
//! the key after a wait, and the metrics.

mod lease;
mod remote_slot;

use std::sync::Arc;

use policy::{Admitted, LeaseDenials, Rejection, Unit};

use self::lease::LeaseWait;
pub(crate) use self::lease::with_leases;
use self::remote_slot::RemoteSlotWait;
use crate::limits::waiter::Waiter;
use crate::reply::error_reply::ErrorReply;
use crate::state::context::CallContext;
use crate::state::services::Services;

/// The result of one attempt to reserve.
pub(crate) type Reserved = Result<Admitted, Box<Rejection>>;

/// The admission of one call. Drop it right after the reservation: until then it keeps its turn in a
/// queue, and leases that other nodes may need.
pub(crate) struct Admission<'a> {
    leases: LeaseWait<'a>,
    remote_slot: RemoteSlotWait,
    waiter: Waiter<'a>,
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
            leases: LeaseWait::new(services),
            remote_slot: RemoteSlotWait::default(),
            waiter: Waiter::new(services),
        }
    }

    /// The leases that this call has waited for in vain.
    pub(crate) fn denials(&self) -> &LeaseDenials {
        self.leases.denials()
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
        if !self.leases.wait(rejection).await
            && !self.remote_slot.wait(rejection).await
            && let Err(error) = self.waiter.wait(call, rejection).await
        {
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
            // The limits that lacked a lease may no longer apply.
            self.leases.reset();
        }
        Ok(None)
    }
}

/// Takes an attempt to reserve as final. Realtime responses call this directly: the provider has
/// already started them, so they cannot wait in a queue.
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
