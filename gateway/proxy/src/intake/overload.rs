//! Refuses new requests while the node has more than it can serve, so that it finishes the others in time.
//!
//! Each thread has an [`AdmissionQueue`]. This module drives it: while requests wait, a task ends
//! one cycle for each turn of the thread's event loop.
//!
//! Example: with `max_requests: 100`, the 101st concurrent request is refused at once, before its body is
//! read. The first 100 are admitted, or queued if their thread is busy. At most 50 requests may continue
//! after their clients have disconnected.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_store::Phase;
use gateway_config::live::RequestBounds;
use gateway_net::admission_queue::{AdmissionQueue, Verdict};
use gateway_net::clock;
use parking_lot::Mutex;
use pingora_core::protocols::http::ServerSession;
use tokio::sync::oneshot;

use crate::reply::error_reply::{ErrorReason, ErrorReply, SHED_RETRY};
use crate::state::request_error::RequestError;
use crate::state::timeline::Timeline;

/// Linux's `TCP_CLOSE` and `TCP_CLOSE_WAIT`: the client has reset or closed the connection.
const TCP_CLOSED_STATES: [u8; 2] = [7, 8];

/// After a shorter wait, asking the kernel whether the client has left is not worth the system call.
const SHORT_WAIT: Duration = Duration::from_millis(5);

thread_local! {
    /// Each thread that serves requests has a runtime of its own, and tasks never move.
    static QUEUE: ThreadQueue = ThreadQueue::default();
}

/// What the threads of a node share to prevent an overload.
#[derive(Debug, Default)]
pub struct Overload {
    /// The number of requests that continue although their clients have disconnected.
    completing: Arc<AtomicU64>,
}

/// Counts one request that continues without its client, until the permit is dropped.
#[derive(Debug)]
pub(crate) struct CompletionPermit(Arc<AtomicU64>);

impl Drop for CompletionPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Overload {
    /// Lets a request continue after its client has disconnected, unless half of `max_requests` already
    /// do. Otherwise a provider that hangs could leave no room for requests to other providers.
    pub(crate) fn permit_completion(&self, bounds: &RequestBounds) -> Option<CompletionPermit> {
        let others = self.completing.fetch_add(1, Ordering::Relaxed);
        let permit = CompletionPermit(Arc::clone(&self.completing));
        (others < bounds.max_requests / 2).then_some(permit)
    }
}

/// Returns the refusal message if the node has too many requests or uses too much memory. `running`
/// includes the new request, and `memory` is the size of the process in bytes.
fn reason(running: u64, memory: u64, bounds: &RequestBounds) -> Option<&'static str> {
    if running > bounds.max_requests {
        Some("too many requests are running on this node; retry later")
    } else if memory > bounds.max_memory {
        Some("this node has no memory left for new requests; retry later")
    } else {
        None
    }
}

/// Returns true if accepting must wait for the next cycle of the event loop. The node has `open` connections.
///
/// An overloaded thread replaces only one closed connection per cycle. Clients that time out connect again,
/// and accepting all of them would leave no time for requests. They wait in the kernel's backlog instead.
pub fn delays_accept(open: usize) -> bool {
    QUEUE.with(|queue| queue.0.lock().delays_accept(open, clock::monotonic()))
}

/// Waits until the thread has time for the request, or refuses it. The body is not read.
///
/// A busy thread drops a request whose client has disconnected. Otherwise it would spend so long on
/// abandoned requests that the clients behind them would time out too.
pub(crate) async fn admit(
    session: &ServerSession,
    running: u64,
    memory: u64,
    bounds: &RequestBounds,
    timeline: &Timeline,
) -> Result<(), RequestError> {
    if let Some(message) = reason(running, memory, bounds) {
        return Err(refusal(message).into());
    }
    if QUEUE.with(|queue| queue.0.lock().try_admit()) {
        return Ok(());
    }
    let entered = clock::monotonic();
    let is_busy = QUEUE.with(|queue| queue.0.lock().is_busy(entered));
    if is_busy {
        check_open(session)?;
    }
    let verdict = QUEUE.with(|queue| queue.enter(bounds.max_thread_delay));
    let verdict = verdict.await;
    timeline.assign(Phase::Node, entered);
    if is_busy || entered.elapsed() > SHORT_WAIT {
        check_open(session)?;
    }
    match verdict {
        Ok(Verdict::Admit) => Ok(()),
        Ok(Verdict::Refuse) | Err(_) => Err(refusal("this node is overloaded; retry later").into()),
    }
}

/// Fails if the client has closed its connection. The kernel knows that before the body is read.
fn check_open(session: &ServerSession) -> Result<(), RequestError> {
    let socket = session.digest().and_then(|it| it.socket_digest.as_ref());
    match socket.and_then(|socket| socket.tcp_info()) {
        Some(info) if TCP_CLOSED_STATES.contains(&info.tcpi_state) => Err(RequestError::ClientGone),
        _ => Ok(()),
    }
}

/// Sends a refusal, and charges the time that it takes to the thread's budget for refusals.
pub(crate) async fn charged<F: Future>(mut refusing: Pin<&mut F>) -> F::Output {
    poll_fn(|context| {
        let begun = clock::monotonic();
        let polled = refusing.as_mut().poll(context);
        QUEUE.with(|queue| queue.0.lock().charge_refusal(begun, begun.elapsed()));
        polled
    })
    .await
}

fn refusal(message: &'static str) -> ErrorReply {
    ErrorReply {
        retry_after: Some(SHED_RETRY),
        ..ErrorReply::new(ErrorReason::Overloaded, message)
    }
}

/// The queue of one thread. The mutex is never contended; Tokio requires tasks to be `Send`.
#[derive(Clone, Default)]
struct ThreadQueue(Arc<Mutex<AdmissionQueue<oneshot::Sender<Verdict>>>>);

impl ThreadQueue {
    /// Queues a request, and returns a channel that will say whether the thread serves or refuses it.
    fn enter(&self, max_delay: Duration) -> oneshot::Receiver<Verdict> {
        let mut queue = self.0.lock();
        if queue.is_empty() {
            tokio::spawn(self.clone().run_cycles());
        }
        let (waiter, verdict) = oneshot::channel();
        queue.push(waiter, clock::monotonic(), max_delay);
        verdict
    }

    /// Lets the queue decide on waiting requests once per turn of the event loop, until none is left.
    async fn run_cycles(self) {
        loop {
            // Resumes after Tokio has polled the sockets and run the tasks that were ready.
            tokio::task::yield_now().await;
            let mut queue = self.0.lock();
            queue.end_cycle(clock::monotonic(), |waiter, verdict| {
                // Sending fails only if the request has already ended.
                let _ = waiter.send(verdict);
            });
            if queue.is_empty() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gateway_net::admission_queue::REQUESTS_PER_CYCLE;

    use super::*;

    #[test]
    fn each_bound_refuses_new_requests() {
        let bounds = RequestBounds {
            max_requests: 10,
            max_thread_delay: Duration::ZERO,
            max_memory: 1_000,
            max_body: 1,
            max_held_bodies: 1,
            body_min_rate: 1,
            max_json_depth: 1,
            max_json_values: 1,
            write_stall: Duration::ZERO,
            keep_alive: Duration::ZERO,
        };
        for (running, memory, reason) in [
            (10, 1_000, None),
            (11, 0, Some("too many requests")),
            (1, 1_001, Some("no memory")),
        ] {
            let found = super::reason(running, memory, &bounds);
            let is_right = match reason {
                None => found.is_none(),
                Some(reason) => found.is_some_and(|found| found.contains(reason)),
            };
            assert!(is_right, "{running} {memory}: {found:?}");
        }
    }

    #[tokio::test]
    async fn every_waiting_request_gets_its_verdict() {
        let queue = ThreadQueue::default();
        // The task that ends cycles has exited after the first burst, so the second must start a new one.
        for _ in 0..2 {
            let entered = (0..100).filter(|_| !queue.0.lock().try_admit());
            let entered = entered.map(|_| queue.enter(Duration::MAX));
            let verdicts: Vec<_> = entered.collect();
            assert!(verdicts.len() >= 100 - REQUESTS_PER_CYCLE);
            // Every second client has disconnected.
            for verdict in verdicts.into_iter().step_by(2) {
                assert_eq!(verdict.await, Ok(Verdict::Admit));
            }
        }
    }
}
