//! Keeps the requests at an endpoint within its `capacity`. The others wait, or overflow to the next choice.

use std::sync::Arc;
use std::time::Duration;

use gateway_net::upstream::{EndpointSlot, Upstream};
use policy::LimitQueue;

use super::target::{NextTarget, TargetSelector};
use crate::services::Services;
use crate::wait_queue::Waiter;

/// The wait without a `queue`, if there is another choice. A client may send its next request just before
/// the previous one has released its slot.
const BEFORE_OVERFLOW: LimitQueue = LimitQueue {
    max: 1_000,
    timeout: Duration::from_millis(100),
};
const AT_LAST_CHOICE: LimitQueue = LimitQueue {
    max: 1_000,
    timeout: Duration::from_secs(60),
};

/// Returns the next target with a slot of it, or `Full` if none becomes free in time.
pub(super) async fn next_with_slot(
    targets: &mut TargetSelector<'_>,
    upstream: &Upstream,
    services: &Arc<Services>,
    key: &Arc<str>,
    has_alternative: bool,
) -> (NextTarget, Option<EndpointSlot>) {
    let queue = upstream.config.queue.unwrap_or(if has_alternative {
        BEFORE_OVERFLOW
    } else {
        AT_LAST_CHOICE
    });
    let mut waiter = Waiter::new(&services.queues, &services.metrics);
    loop {
        match targets.next(has_alternative) {
            NextTarget::Attempt(next) => {
                let services = Arc::clone(services);
                match upstream.endpoints[next.target.endpoint]
                    .take_slot(move || services.queues.wake())
                {
                    None => targets.note_not_sent(),
                    slot => return (NextTarget::Attempt(next), slot),
                }
            }
            NextTarget::Full
                if waiter
                    .wait_in(format!("capacity/{}", upstream.config.name), queue, key)
                    .await
                    .is_ok() => {}
            other => return (other, None),
        }
    }
}
