//! Moves long computations off the threads that serve requests.

use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use tokio::sync::Semaphore;

/// Work on a body up to this size is too short to be worth another thread.
const INLINE_MAX: usize = 64 * 1024;

/// Runs one kind of work on other threads. At most one job per core runs at a time, because the memory
/// of a job is not counted as held.
pub(crate) struct Offload(LazyLock<Semaphore>);

impl Offload {
    pub(crate) const fn new() -> Self {
        Offload(LazyLock::new(|| {
            Semaphore::new(available_parallelism().map_or(1, usize::from))
        }))
    }

    /// Returns the result of `work`. Its panic continues in the caller.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.0.acquire().await;
        let job = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        match job.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down, and drops the caller next.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Runs `work` on another thread if its input of `size` bytes is large, and otherwise in place.
    pub(crate) async fn run_if_large<T: Send + 'static>(
        &'static self,
        size: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if size <= INLINE_MAX {
            work()
        } else {
            self.run(work).await
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::current;

    use super::*;

    static WORK: Offload = Offload::new();

    #[tokio::test]
    async fn only_large_work_leaves_the_thread() {
        for (size, stays) in [(INLINE_MAX, true), (INLINE_MAX + 1, false)] {
            let thread = WORK.run_if_large(size, || current().id()).await;
            assert_eq!(thread == current().id(), stays);
        }
    }

    #[tokio::test]
    #[should_panic(expected = "in the job")]
    async fn a_panic_reaches_the_caller() {
        WORK.run::<()>(|| panic!("in the job")).await;
    }
}
