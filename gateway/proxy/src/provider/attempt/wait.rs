//! Waits for a provider before the client has any of its response.

use std::pin::{Pin, pin};
use std::time::Instant;

use gateway_net::clock;
use gateway_net::upstream::SendProgress;
use pingora_core::protocols::http::ServerSession;

use crate::reply::early_head;
use crate::settlement::account::{LONG_WAIT, RequestAccount};
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_disconnect};

/// The settings for one wait on a provider.
pub(super) struct Wait<'a> {
    pub ctx: &'a RequestContext,
    /// The deadline of the wait; `None` if the future has its own timeouts.
    pub until: Option<Instant>,
    /// True if a long wait starts the client's stream with keep-alives.
    pub begins_early: bool,
    /// Shows whether the request has been sent to the provider; `None` if it is known to have been sent.
    pub progress: Option<&'a SendProgress>,
}

impl Wait<'_> {
    /// Returns the output of the future, or `None` if the time is over. Fails if the client
    /// disconnects, unless the account needs the usage of the response.
    pub(super) async fn until_done<F: Future>(
        self,
        session: &mut ServerSession,
        account: &mut RequestAccount,
        mut future: Pin<&mut F>,
    ) -> Result<Option<F::Output>, RequestError> {
        let interval = if self.begins_early {
            self.ctx.live.bounds.keep_alive
        } else {
            LONG_WAIT
        };
        let mut tick = clock::monotonic() + interval;
        loop {
            let wake_at = tick.min(account.checkpoint_at());
            let wake_at = self.until.map_or(wake_at, |until| until.min(wake_at));
            let waiting = pin!(tokio::time::timeout_at(wake_at.into(), future.as_mut()));
            let waited = if account.is_client_gone {
                Ok(waiting.await)
            } else {
                until_disconnect(session, waiting).await
            };
            match waited {
                Ok(Ok(output)) => return Ok(Some(output)),
                Ok(Err(_)) if self.until == Some(wake_at) => return Ok(None),
                Ok(Err(_)) if wake_at < tick => account.checkpoint_if_due(clock::monotonic()),
                Ok(Err(_)) => {
                    tick = clock::monotonic() + interval;
                    account.note_long_wait(account.suspect_at);
                    if self.begins_early {
                        // Ignore a failed write. The next iteration notices that the client has disconnected.
                        let _ = Box::pin(early_head::keep_alive(session, self.ctx, account)).await;
                    }
                }
                Err(_) => {
                    let is_sent = self.progress.is_none_or(SendProgress::started);
                    account.on_disconnect(account.is_model_hung(), is_sent)?;
                }
            }
        }
    }
}
