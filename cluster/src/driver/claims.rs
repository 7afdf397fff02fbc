//! How requests wait for their claims to eventual limits, and the other end in the event loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_core::ClaimInput;
use policy::{ClaimNeed, ClaimOutcome};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The cluster thread ends each wait. A request goes on this much later if that thread hangs.
const GRACE: Duration = Duration::from_millis(100);

/// A timer that is this late shows that the whole process did not run.
const PAUSE: Duration = Duration::from_millis(250);

/// Most queued inputs from requests.
const QUEUE: usize = 32_768;

type Waker = oneshot::Sender<ClaimOutcome>;

/// A handle to the claims of this process. Clones refer to the same ones.
#[derive(Clone, Debug)]
pub struct ClaimClient {
    inputs: mpsc::Sender<(ClaimInput, Option<Waker>)>,
    last_id: Arc<AtomicU64>,
}

/// Keeps other requests from taking the claimed amounts. Drop it right after the next admission.
#[derive(Debug)]
pub struct ClaimTicket<'a> {
    client: &'a ClaimClient,
    id: u64,
}

#[derive(Debug)]
pub(crate) struct ClaimDriver {
    inputs: mpsc::Receiver<(ClaimInput, Option<Waker>)>,
    wakers: HashMap<u64, Waker>,
}

impl ClaimClient {
    /// Makes a claim, and waits for its outcome. Cancel safe.
    pub async fn wait(
        &self,
        needs: Vec<ClaimNeed>,
        timeout: Duration,
    ) -> (ClaimOutcome, ClaimTicket<'_>) {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let ticket = ClaimTicket { client: self, id };
        let (waker, mut woken) = oneshot::channel();
        // A failure drops the waker, which ends the wait.
        let _ = self
            .inputs
            .try_send((ClaimInput::Wait { id, needs, timeout }, Some(waker)));
        loop {
            let deadline = Instant::now() + timeout + GRACE;
            match tokio::time::timeout_at(deadline, &mut woken).await {
                Ok(Ok(outcome)) => return (outcome, ticket),
                // After a pause the known usage is outdated, and the cluster thread claims again.
                Err(_) if deadline.elapsed() >= PAUSE => {}
                _ => return (ClaimOutcome::Unanswered, ticket),
            }
        }
    }
}

impl Drop for ClaimTicket<'_> {
    fn drop(&mut self) {
        // With a full queue, the claim ends by time.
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
        };
        let wakers = HashMap::new();
        (Self { inputs, wakers }, client)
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
        // The client may have left.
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
            drop(driver);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_again_after_a_pause_of_the_process() {
        let (mut driver, client) = ClaimDriver::new();
        let cluster_thread = async {
            driver.next().await;
            tokio::time::advance(Duration::from_secs(5)).await;
            tokio::time::advance(GRACE).await;
            driver.wake(0, ClaimOutcome::Confirmed);
        };
        let ((outcome, _), ()) = tokio::join!(client.wait(Vec::new(), TIMEOUT), cluster_thread);
        assert_eq!(outcome, ClaimOutcome::Confirmed);
    }
}
