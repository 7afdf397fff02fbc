//! Lets requests wait for the cluster to confirm their claims on eventual limits. `ClaimClient` is
//! the end that requests use, and `ClaimDriver` the end in the event loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_core::{ClaimInput, MIN_CLAIM_WAIT};
use policy::{ClaimNeed, ClaimOutcome};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// How long past its timeout a request still waits. The cluster thread normally ends each wait, so
/// this only matters if that thread hangs.
const GRACE: Duration = Duration::from_millis(100);

/// If a timer fires this late, the whole process must have been paused.
const PAUSE: Duration = Duration::from_millis(250);

/// The capacity of the queue from requests to the cluster thread.
const QUEUE: usize = 32_768;

type Waker = oneshot::Sender<ClaimOutcome>;

/// The handle through which requests make claims. All clones use the same queue.
#[derive(Clone, Debug)]
pub struct ClaimClient {
    inputs: mpsc::Sender<(ClaimInput, Option<Waker>)>,
    last_id: Arc<AtomicU64>,
    timeout_ms: Arc<AtomicU64>,
}

/// A claim in progress, which keeps other requests from taking the claimed amounts. Drop it right
/// after the request has tried its admission again.
#[derive(Debug)]
pub struct ClaimTicket<'a> {
    client: &'a ClaimClient,
    id: u64,
}

#[derive(Debug)]
pub(crate) struct ClaimDriver {
    inputs: mpsc::Receiver<(ClaimInput, Option<Waker>)>,
    wakers: HashMap<u64, Waker>,
    timeout_ms: Arc<AtomicU64>,
}

impl ClaimClient {
    /// Returns how long one admission may wait for its claims. It follows the round trips to the peers.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.load(Ordering::Relaxed)).max(MIN_CLAIM_WAIT)
    }

    /// Asks the peers to confirm what a request needs of eventual limits, and waits for the outcome. Cancel
    /// safe.
    pub async fn wait(
        &self,
        needs: Vec<ClaimNeed>,
        timeout: Duration,
    ) -> (ClaimOutcome, ClaimTicket<'_>) {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let ticket = ClaimTicket { client: self, id };
        let (waker, mut woken) = oneshot::channel();
        // If the queue is full or closed, the waker is dropped, which ends the wait below at once.
        let _ = self
            .inputs
            .try_send((ClaimInput::Wait { id, needs, timeout }, Some(waker)));
        loop {
            let deadline = Instant::now() + timeout + GRACE;
            match tokio::time::timeout_at(deadline, &mut woken).await {
                Ok(Ok(outcome)) => return (outcome, ticket),
                // The process was paused, so its view of usage is outdated. Keep waiting while the
                // cluster thread claims again.
                Err(_) if deadline.elapsed() >= PAUSE => {}
                _ => {
                    let _ = self.inputs.try_send((ClaimInput::Unanswered, None));
                    return (ClaimOutcome::Unanswered, ticket);
                }
            }
        }
    }
}

impl Drop for ClaimTicket<'_> {
    fn drop(&mut self) {
        // If the queue is full, this message is lost and the claim expires by its timeout.
        let _ = self
            .client
            .inputs
            .try_send((ClaimInput::Done { id: self.id }, None));
    }
}

impl ClaimDriver {
    pub(crate) fn new() -> (Self, ClaimClient) {
        let (sender, inputs) = mpsc::channel(QUEUE);
        let client = ClaimClient {
            inputs: sender,
            last_id: Arc::default(),
            timeout_ms: Arc::default(),
        };
        let driver = Self {
            inputs,
            wakers: HashMap::new(),
            timeout_ms: Arc::clone(&client.timeout_ms),
        };
        (driver, client)
    }

    pub(super) fn set_timeout(&self, timeout: Duration) {
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self.timeout_ms.store(ms, Ordering::Relaxed);
    }

    /// Waits for the next input. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<ClaimInput> {
        let (input, waker) = self.inputs.recv().await?;
        match (&input, waker) {
            (ClaimInput::Wait { id, .. }, Some(waker)) => drop(self.wakers.insert(*id, waker)),
            (ClaimInput::Done { id }, _) => drop(self.wakers.remove(id)),
            _ => {}
        }
        Some(input)
    }

    pub(super) fn wake(&mut self, id: u64, outcome: ClaimOutcome) {
        // The send fails if the request no longer waits, for example because its client has disconnected.
        let _ = self.wakers.remove(&id).map(|waker| waker.send(outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn a_request_goes_on_if_the_cluster_thread_hangs_or_has_ended() {
        let (driver, client) = ClaimDriver::new();
        for (driver, waits) in [(Some(driver), TIMEOUT + GRACE), (None, Duration::ZERO)] {
            let began = Instant::now();
            let (outcome, _) = client.wait(Vec::new(), TIMEOUT).await;
            assert_eq!(
                (outcome, began.elapsed()),
                (ClaimOutcome::Unanswered, waits)
            );
            if let Some(mut driver) = driver {
                driver.next().await;
                assert!(matches!(driver.next().await, Some(ClaimInput::Unanswered)));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_again_after_a_pause_of_the_process() {
        let (mut driver, client) = ClaimDriver::new();
        let confirmed = ClaimOutcome::Confirmed { contended: vec![] };
        let cluster_thread = async {
            driver.next().await;
            tokio::time::advance(Duration::from_secs(5)).await;
            tokio::time::advance(GRACE).await;
            driver.wake(0, confirmed.clone());
        };
        let ((outcome, _), ()) = tokio::join!(client.wait(Vec::new(), TIMEOUT), cluster_thread);
        assert_eq!(outcome, confirmed);
    }
}
