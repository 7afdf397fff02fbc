//! Asks the hub for the fleet's usage of the counters that requests wait for.
//!
//! For example, an end user has spent a budget at the hub and then sends 30 requests to this site, which has
//! never seen that user. They all wait for one round trip, and are then refused.
//!
//! The site must not depend on its hub. So a request waits only briefly, and none waits while the site is
//! offline or the hub's responses are overdue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use policy::{ClaimOutcome, Counter, CounterTable};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{Context, QUERIED_COUNTERS_MAX, Site, wire};

/// The longest that one admission waits for the hub's usage.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// Further requests wait in the queue, and share the next call.
const MAX_CALLS: usize = 4;
/// The most waiting requests that share one call.
const MAX_CALL_WAITERS: usize = 64;
pub(super) const QUEUE: usize = 16_384;

/// A request that waits for the usage of its counters.
#[derive(Debug)]
pub(super) struct UsageWaiter {
    counters: Vec<Arc<str>>,
    waker: oneshot::Sender<()>,
}

/// The result of one call.
#[derive(Debug)]
pub(super) struct QueryResult {
    pub(super) usage: Vec<wire::Usage>,
    counters: Vec<Arc<Counter>>,
    waiters: Vec<UsageWaiter>,
}

pub(super) struct UsageQueries {
    context: Arc<Context>,
    table: Arc<CounterTable>,
    queue: mpsc::Receiver<UsageWaiter>,
    /// A failed call returns `None`. That drops its waiters, which ends their wait.
    calls: JoinSet<Option<QueryResult>>,
    /// When a call last ended, or the first of the running ones started.
    progress_at: Instant,
}

impl Site {
    /// Waits until these counters have the fleet's usage. All waits of one admission share
    /// `deadline`, which the first one sets. Cancel safe.
    pub async fn query_usage(
        &self,
        counters: Vec<Arc<str>>,
        deadline: &mut Option<Instant>,
    ) -> ClaimOutcome {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + MAX_WAIT);
        let (waker, woken) = oneshot::channel();
        // If the queue is full or closed, the waker is dropped, which ends the wait at once.
        let _ = self.usage_waiters.try_send(UsageWaiter { counters, waker });
        match timeout_at(deadline, woken).await {
            Ok(Ok(())) => ClaimOutcome::Confirmed {
                contended: Vec::new(),
            },
            _ => ClaimOutcome::Unanswered,
        }
    }
}

impl UsageWaiter {
    fn wake(self) {
        // The send fails if the request no longer waits.
        let _ = self.waker.send(());
    }
}

impl UsageQueries {
    pub(super) fn new(
        context: Arc<Context>,
        table: Arc<CounterTable>,
        queue: mpsc::Receiver<UsageWaiter>,
    ) -> Self {
        Self {
            context,
            table,
            queue,
            calls: JoinSet::new(),
            progress_at: Instant::now(),
        }
    }

    /// Lets requests wait for the hub only while it can be expected to respond.
    pub(super) fn follow_link(&self) {
        let is_overdue = !self.calls.is_empty() && self.progress_at.elapsed() >= MAX_WAIT;
        let now = std::time::Instant::now();
        let can_query = self.context.site.hub.state().can_query(now);
        self.table.require_fleet_usage(can_query && !is_overdue);
    }

    /// Makes calls for waiting requests, and returns the next result. Cancel safe.
    pub(super) async fn next(&mut self) -> QueryResult {
        loop {
            let has_capacity = self.calls.len() < MAX_CALLS;
            tokio::select! {
                Some(result) = self.calls.join_next() => {
                    self.progress_at = Instant::now();
                    if let Ok(Some(result)) = result {
                        return result;
                    }
                }
                Some(first) = self.queue.recv(), if has_capacity => self.start_call(first),
                else => std::future::pending().await,
            }
        }
    }

    /// Wakes the requests of a call. The counters must have its usage already.
    pub(super) fn finish(&self, result: QueryResult) {
        let now = self.context.clock.now();
        for counter in result.counters {
            counter.record_fleet_usage(now);
        }
        result.waiters.into_iter().for_each(UsageWaiter::wake);
    }

    fn start_call(&mut self, first: UsageWaiter) {
        let (now, local) = (self.context.clock.now(), self.context.config.limits().local);
        let (mut names, mut counters, mut waiters) = (BTreeSet::new(), Vec::new(), Vec::new());
        let queued = std::iter::from_fn(|| self.queue.try_recv().ok());
        let all = std::iter::once(first).chain(queued);
        for waiter in all.filter(|waiter| !waiter.waker.is_closed()) {
            let ids = waiter.counters.iter().filter_map(|name| name.parse().ok());
            let mut unknown = Vec::from_iter(ids.map(|id| self.table.counter(&id)));
            // The hub does not know the limits of the site's own file.
            unknown.retain(|counter| {
                let owner = (counter.id().scope, Arc::clone(&counter.id().entity));
                !counter.has_fleet_usage(now) && !local.contains(&owner)
            });
            if unknown.is_empty() {
                waiter.wake();
                continue;
            }
            unknown.retain(|counter| names.insert(counter.text().to_string()));
            counters.append(&mut unknown);
            waiters.push(waiter);
            // Half of the bound is left for the counters of the last request.
            if waiters.len() == MAX_CALL_WAITERS || names.len() >= QUERIED_COUNTERS_MAX / 2 {
                break;
            }
        }
        if waiters.is_empty() {
            return;
        }
        if self.calls.is_empty() {
            self.progress_at = Instant::now();
        }
        let site = Arc::clone(&self.context.site);
        let request = wire::QueryRequest {
            installation: self.context.installation,
            counters: Vec::from_iter(names),
        };
        self.calls.spawn(async move {
            Some(QueryResult {
                usage: site.hub.query(request).await?,
                counters,
                waiters,
            })
        });
    }
}
