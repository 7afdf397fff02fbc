//! Passes the progress of a call from its server to the client.

use rmcp::model::{ProgressNotificationParam, ProgressToken};
use rmcp::service::RequestContext;
use rmcp::{Peer, RoleServer};
use tokio::sync::mpsc;

/// A client that falls behind by more notifications than this misses the newest.
const BACKLOG: usize = 16;

pub(crate) struct ProgressRelay {
    steps: mpsc::Receiver<ProgressNotificationParam>,
    client: Peer<RoleServer>,
    token: ProgressToken,
    /// False if guardrails would have to check the texts.
    has_texts: bool,
}

impl ProgressRelay {
    /// Returns `None` if the client has not asked for progress.
    pub(crate) fn new(
        context: &RequestContext<RoleServer>,
        has_texts: bool,
    ) -> Option<(mpsc::Sender<ProgressNotificationParam>, Self)> {
        let token = context.meta.get_progress_token()?;
        let (sender, steps) = mpsc::channel(BACKLOG);
        let relay = Self {
            steps,
            client: context.peer.clone(),
            token,
            has_texts,
        };
        Some((sender, relay))
    }

    /// Returns the result of a call, after all notifications that came before it.
    pub(crate) async fn during<T>(mut self, call: impl Future<Output = T>) -> T {
        let mut call = std::pin::pin!(call);
        let result = loop {
            tokio::select! {
                result = &mut call => break result,
                Some(step) = self.steps.recv() => self.notify(step).await,
            }
        };
        while let Ok(step) = self.steps.try_recv() {
            self.notify(step).await;
        }
        result
    }

    async fn notify(&self, mut step: ProgressNotificationParam) {
        step.progress_token = self.token.clone();
        step.message = step.message.filter(|_| self.has_texts);
        // A client that has left cancels the call.
        let _ = self.client.notify_progress(step).await;
    }
}
