//! Waits for the next event of a relay: data, a disconnect or a timeout.

use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_net::clock;
use gateway_protocol::meter::{Ending, Meter};
use gateway_protocol::{ApiOperation, event_stream};
use tokio::sync::watch;

use super::ResponseRelay;
use crate::provider::outcome::error::AttemptError;
use crate::state::request_error::{RequestError, client_disconnected};

/// How long a response is read after its client has disconnected. Streams have no total timeout.
const COMPLETE_WITHIN: Duration = Duration::from_secs(600);

/// How long a provider may take to end its body after the last event. Its connection is reused if it does.
const END_WAIT: Duration = Duration::from_secs(1);

/// How long a stream that lacks only its closing event may take for that.
const CLOSING_EVENT_WAIT: Duration = Duration::from_secs(5);

/// What happened next.
pub(super) enum RelayEvent {
    Data(Bytes),
    /// The provider's body ended without an error.
    End,
    /// The provider's connection failed, or a timeout expired.
    Failed(AttemptError),
    /// Nothing was sent for a while; a keep-alive comment is due.
    Quiet,
}

/// When the provider last sent something.
pub(super) struct Activity {
    last_received: Instant,
    /// Keep-alives do not count.
    last_content: Instant,
    has_content: bool,
    /// For a response that is not streamed: until when it may have only keep-alives.
    content_by: Option<Instant>,
    /// Set once the model has finished: how long the rest of the stream may take.
    rest_within: Option<Duration>,
}

impl Activity {
    pub(super) fn new(head_at: Instant, content_by: Option<Instant>) -> Self {
        Self {
            last_received: head_at,
            last_content: head_at,
            has_content: false,
            content_by,
            rest_within: None,
        }
    }
}

/// Waits until running requests must end; forever if the sender is gone.
pub(crate) async fn cut_off(cut: &mut watch::Receiver<bool>) {
    if cut.wait_for(|cut| *cut).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl ResponseRelay<'_> {
    /// The next thing that happens, or `ClientGone`.
    pub(super) async fn next(&mut self) -> Result<RelayEvent, RequestError> {
        if let Some(step) = self.ahead.pop_front() {
            return Ok(step);
        }
        // A client that knows the length has its whole response already.
        // Checking for a disconnect would consume its next request.
        if self.body.is_over() {
            return Ok(RelayEvent::End);
        }
        // A fast provider always has data ready, and the timer below would
        // never be polled.
        let now = clock::monotonic();
        if now >= self.deadline {
            return Ok(RelayEvent::Failed(AttemptError::TotalTimeout));
        }
        self.account.checkpoint_if_due(now);
        loop {
            tokio::select! {
                biased;
                frame = self.body.frame() => match frame {
                    None => return Ok(RelayEvent::End),
                    Some(Err(error)) => return Ok(RelayEvent::Failed(AttemptError::broken(Some(&error)))),
                    Some(Ok(frame)) => {
                        // Trailers belong to the provider's connection and are
                        // dropped.
                        if let Ok(data) = frame.into_data() {
                            self.on_data(&data);
                            return Ok(RelayEvent::Data(data));
                        }
                    }
                },
                () = client_disconnected(self.session), if !self.account.is_client_gone => {
                    self.on_disconnect()?;
                }
                () = cut_off(&mut self.cut) => return Ok(RelayEvent::Failed(AttemptError::Aborted)),
                () = &mut self.timer => if let Some(step) = self.on_timer() {
                    return Ok(step);
                },
            }
        }
    }

    fn on_data(&mut self, data: &[u8]) {
        let activity = &mut self.activity;
        activity.last_received = clock::monotonic();
        if !event_stream::is_keep_alive(data) {
            activity.last_content = activity.last_received;
            if !std::mem::replace(&mut activity.has_content, true) {
                self.account.note_first_event();
            }
        }
    }

    /// Shortens the wait for a provider that keeps its body open after the response. Its own SDK stops
    /// reading at the closing event, but that of the client may wait for the end.
    pub(super) fn expect_end(&mut self) {
        let Some(meter) = &self.account.meter else {
            return;
        };
        // Some servers of Gemini's API, and those of media, send more after a finish reason.
        let may_go_on = !self.provider_endpoint.has_fixed_form()
            || self.provider_endpoint == ApiOperation::GenerateContent;
        let rest_within = match meter.ending() {
            Ending::Open => None,
            Ending::Error(_) => Some(END_WAIT),
            _ if may_go_on || !meter.has_all() => Some(self.idle),
            _ if meter.saw_terminal() => Some(END_WAIT),
            _ => Some(CLOSING_EVENT_WAIT),
        };
        if self.translator.is_some() && self.has_ended() {
            self.deadline = self.deadline.min(clock::monotonic() + END_WAIT);
        } else if rest_within == self.activity.rest_within {
            return;
        }
        self.activity.rest_within = rest_within;
        self.arm();
    }

    /// When the wait for the provider ends. Keep-alives delay that only between the model's first event
    /// and its last, where they stand for hidden reasoning, and only for a client that waits.
    fn idle_at(&self) -> Instant {
        let activity = &self.activity;
        let silent_at = activity.last_received + self.idle;
        match (activity.rest_within, activity.content_by) {
            (Some(wait), _) => activity.last_content + wait.min(self.idle),
            _ if self.account.is_client_gone => activity.last_content + self.idle,
            _ if activity.has_content => silent_at,
            (None, Some(content_by)) => silent_at.min(content_by),
            (None, None) => activity.last_content + self.idle,
        }
    }

    /// Fails with `ClientGone`, unless the response must be read to its end.
    pub(super) fn on_disconnect(&mut self) -> Result<(), RequestError> {
        if !self.account.is_client_gone {
            let keep_alives_for = self.activity.last_received - self.activity.last_content;
            let has_ended = self.account.meter.as_ref().is_some_and(Meter::saw_terminal);
            let is_stalled =
                self.activity.has_content && keep_alives_for >= self.idle && !has_ended;
            self.account
                .on_disconnect(is_stalled || self.account.is_model_hung(), true)?;
        }
        self.deadline = self.deadline.min(clock::monotonic() + COMPLETE_WITHIN);
        self.arm();
        Ok(())
    }

    /// The timer is set to the earliest of several deadlines, which move while it
    /// runs. Checking them when it fires is cheaper than resetting it each
    /// time.
    fn on_timer(&mut self) -> Option<RelayEvent> {
        let now = clock::monotonic();
        if now >= self.deadline {
            return Some(RelayEvent::Failed(AttemptError::TotalTimeout));
        }
        if now >= self.idle_at() {
            let is_late =
                !self.activity.has_content && self.activity.content_by.is_some_and(|by| by <= now);
            let timeout = if is_late {
                AttemptError::FirstByteTimeout
            } else {
                AttemptError::IdleTimeout
            };
            return Some(RelayEvent::Failed(timeout));
        }
        self.account.checkpoint_if_due(now);
        let due = !self.keep_alive.is_zero() && now >= self.last_sent + self.keep_alive;
        if due {
            self.last_sent = now;
        }
        self.arm();
        due.then_some(RelayEvent::Quiet)
    }

    /// Sets the timer to the earliest deadline.
    pub(super) fn arm(&mut self) {
        let mut next = self
            .deadline
            .min(self.idle_at())
            .min(self.account.checkpoint_at());
        if !self.keep_alive.is_zero() {
            next = next.min(self.last_sent + self.keep_alive);
        }
        self.timer
            .as_mut()
            .reset(tokio::time::Instant::from_std(next));
    }
}
