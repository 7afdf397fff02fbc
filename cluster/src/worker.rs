//! A thread with an async runtime of its own.

use std::thread::{self, JoinHandle};

use tokio::sync::oneshot;

use crate::{StartError, control_plane_runtime};

/// A running thread. Dropping it asks the thread to stop.
#[derive(Debug)]
pub struct Worker {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Worker {
    /// `work` must end soon after its argument has completed.
    pub(crate) fn start(
        name: &'static str,
        work: impl AsyncFnOnce(oneshot::Receiver<()>) + Send + 'static,
    ) -> Result<Self, StartError> {
        let failed = |source| StartError::Thread { name, source };
        let runtime = control_plane_runtime()
            .thread_name(name)
            .build()
            .map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.block_on(work(stopped));
            runtime.shutdown_background();
        });
        Ok(Self {
            stop,
            thread: thread.map_err(failed)?,
        })
    }

    /// Stops the thread and waits for its end.
    pub fn stop(self) {
        drop(self.stop);
        let thread = self.thread.thread().clone();
        if self.thread.join().is_err() {
            tracing::error!(thread = thread.name(), "thread panicked");
        }
    }
}
