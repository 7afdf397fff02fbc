//! Takes the progress notifications of a server from its transport.
//!
//! `rmcp` hands each notification to a task of its own, so they would overtake one another and the result.

use rmcp::RoleClient;
use rmcp::model::{JsonRpcMessage, ProgressNotificationParam, ServerNotification};
use rmcp::service::{RxJsonRpcMessage, TxJsonRpcMessage};
use rmcp::transport::Transport;
use tokio::sync::broadcast;

/// A request that falls behind by more notifications than this misses the oldest.
const BACKLOG: usize = 32;
/// The longest text of a notification, in bytes.
const MESSAGE_MAX: usize = 1_024;

/// The notifications of all requests on one connection.
pub(crate) type Progress = broadcast::Sender<ProgressNotificationParam>;

pub(crate) struct ProgressTransport<T> {
    inner: T,
    progress: Progress,
}

impl<T> ProgressTransport<T> {
    pub(crate) fn new(inner: T) -> (Self, Progress) {
        let progress = Progress::new(BACKLOG);
        let transport = Self {
            inner,
            progress: progress.clone(),
        };
        (transport, progress)
    }
}

impl<T: Transport<RoleClient>> Transport<RoleClient> for ProgressTransport<T> {
    type Error = T::Error;

    fn send(
        &mut self,
        item: TxJsonRpcMessage<RoleClient>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send + 'static {
        self.inner.send(item)
    }

    async fn receive(&mut self) -> Option<RxJsonRpcMessage<RoleClient>> {
        let message = self.inner.receive().await?;
        if let JsonRpcMessage::Notification(sent) = &message
            && let ServerNotification::ProgressNotification(sent) = &sent.notification
        {
            let sent = &sent.params;
            let mut step =
                ProgressNotificationParam::new(sent.progress_token.clone(), sent.progress);
            step.total = sent.total;
            step.message = sent
                .message
                .clone()
                .filter(|text| text.len() <= MESSAGE_MAX);
            // It fails if no request is running.
            let _ = self.progress.send(step);
        }
        Some(message)
    }

    fn close(&mut self) -> impl Future<Output = Result<(), Self::Error>> + Send {
        self.inner.close()
    }
}
