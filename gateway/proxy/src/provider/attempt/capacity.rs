//! Keeps the requests at an endpoint within its `capacity`. The others wait, or overflow to the next choice.

use std::sync::Arc;
use std::time::Duration;

use gateway_net::upstream::{EndpointSlot, Upstream};
use pingora_core::protocols::http::ServerSession;
use policy::{LimitQueue, QueueCaller, Wait};

use super::ChoiceTarget;
use super::target::{NextTarget, TargetSelector};
use crate::intake::origin::Origin;
use crate::limits::waiter::Waiter;
use crate::settlement::account::RequestAccount;
use crate::state::request_error::{RequestError, until_disconnect};
use crate::state::services::Services;

/// The wait without a `queue`, if there is another choice. A client may send its next request just before
/// the previous one has released its slot.
const BEFORE_OVERFLOW: LimitQueue = LimitQueue::new(1_000, Duration::from_millis(100));
const AT_LAST_CHOICE: LimitQueue = LimitQueue::new(1_000, Duration::from_secs(60));

/// Returns the next target with a slot of it, or `Full` if none becomes free in time.
pub(super) async fn next(
    session: &mut ServerSession,
    targets: &mut TargetSelector<'_>,
    choice: &ChoiceTarget<'_>,
    account: &RequestAccount,
) -> Result<(NextTarget, Option<EndpointSlot>), RequestError> {
    if choice
        .upstream
        .endpoints
        .iter()
        .all(|it| it.config.capacity.is_none())
    {
        return Ok((targets.next(choice.has_alternative), None));
    }
    let waiting = next_with_slot(
        targets,
        choice.upstream,
        &account.guard.services,
        &account.guard.origin,
        QueueCaller::new(&account.guard.live.policy, &account.request.caller.key),
        choice.has_alternative,
    );
    until_disconnect(session, Box::pin(waiting)).await
}

async fn next_with_slot(
    targets: &mut TargetSelector<'_>,
    upstream: &Upstream,
    services: &Arc<Services>,
    origin: &Origin,
    caller: QueueCaller,
    has_alternative: bool,
) -> (NextTarget, Option<EndpointSlot>) {
    let queue = upstream.config.queue.unwrap_or(if has_alternative {
        BEFORE_OVERFLOW
    } else {
        AT_LAST_CHOICE
    });
    let wait = Wait::for_slot(format!("capacity/{}", upstream.config.name).into());
    let mut waiter = Waiter::new(services);
    loop {
        match targets.next(has_alternative) {
            NextTarget::Attempt(next) => {
                let services = Arc::clone(services);
                let running = services.queues.count_running(&wait.queue, caller.clone());
                let on_release = move || {
                    drop(running);
                    services.queues.wake();
                };
                match upstream.endpoints[next.target.endpoint].take_slot(on_release) {
                    None => targets.note_not_sent(),
                    slot => {
                        waiter.admit();
                        return (NextTarget::Attempt(next), slot);
                    }
                }
            }
            NextTarget::Full if waiter.wait_in(&wait, queue, &caller, origin).await.is_ok() => {}
            other => return (other, None),
        }
    }
}
