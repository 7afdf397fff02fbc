//! Waits for the next event of a relay: data, a disconnect or a timeout.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_store::EndReason;
use gateway_net::clock;
use gateway_net::upstream::Causes;
use gateway_protocol::event_stream;
use tokio::sync::watch;

use super::ResponseRelay;
use crate::state::request_error::{RequestError, client_disconnected};

/// How long a response is read after its client has disconnected. Streams have no total timeout.
const COMPLETE_WITHIN: Duration = Duration::from_secs(600);

/// What happened next.
pub(super) enum RelayEvent {
    Data(Bytes),
    /// The provider's body ended without an error.
    End,
    /// The provider's connection failed, or a timeout expired.
    UpstreamLost(UpstreamLost),
    /// Nothing was sent for a while; a keep-alive comment is due.
    Quiet,
}

/// When the provider last sent something.
pub(super) struct Progress {
    last_received: Instant,
    /// Keep-alives do not count.
    last_output: Instant,
    has_output: bool,
}

impl Progress {
    pub(super) fn new(head_at: Instant) -> Self {
        Self {
            last_received: head_at,
            last_output: head_at,
            has_output: false,
        }
    }

    fn on_data(&mut self, data: &[u8]) {
        self.last_received = clock::monotonic();
        if !event_stream::is_keep_alive(data) {
            (self.last_output, self.has_output) = (self.last_received, true);
        }
    }
}

/// Why a response broke off.
#[derive(Clone, Copy)]
pub(super) struct UpstreamLost {
    /// For the caller and the log.
    pub(super) why: &'static str,
    pub(super) end: EndReason,
}

const CONNECTION: UpstreamLost = UpstreamLost {
    why: "the connection to the provider failed",
    end: EndReason::UpstreamError,
};
const SILENT: UpstreamLost = UpstreamLost {
    why: "no data within the idle timeout",
    end: EndReason::Timeout,
};
const OVERTIME: UpstreamLost = UpstreamLost {
    why: "the timeout of the whole request expired",
    end: EndReason::Timeout,
};
const SHUTDOWN: UpstreamLost = UpstreamLost {
    why: "the gateway is shutting down",
    end: EndReason::Shutdown,
};
pub(super) const EARLY_END: UpstreamLost = UpstreamLost {
    why: "the response ended before it was complete",
    end: EndReason::UpstreamError,
};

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
        if clock::monotonic() >= self.deadline {
            return Ok(RelayEvent::UpstreamLost(OVERTIME));
        }
        loop {
            tokio::select! {
                biased;
                frame = self.body.frame() => match frame {
                    None => return Ok(RelayEvent::End),
                    Some(Err(error)) => {
                        self.cause = Some(Causes(&error).to_string());
                        return Ok(RelayEvent::UpstreamLost(CONNECTION));
                    }
                    Some(Ok(frame)) => {
                        // Trailers belong to the provider's connection and are
                        // dropped.
                        if let Ok(data) = frame.into_data() {
                            self.progress.on_data(&data);
                            return Ok(RelayEvent::Data(data));
                        }
                    }
                },
                () = client_disconnected(self.session), if !self.account.is_client_gone => {
                    self.on_disconnect()?;
                }
                () = cut_off(&mut self.cut) => return Ok(RelayEvent::UpstreamLost(SHUTDOWN)),
                () = &mut self.timer => if let Some(step) = self.on_timer() {
                    return Ok(step);
                },
            }
        }
    }

    /// When the idle timeout expires. Keep-alives delay it only for a client that waits: without one,
    /// they would keep the reservations of a stalled response.
    fn idle_at(&self) -> Instant {
        match self.account.is_client_gone {
            true => self.progress.last_output + self.idle,
            false => self.progress.last_received + self.idle,
        }
    }

    /// Fails with `ClientGone`, unless the response must be read to its end.
    pub(super) fn on_disconnect(&mut self) -> Result<(), RequestError> {
        if !self.account.is_client_gone {
            let stall = self.progress.last_received - self.progress.last_output;
            let has_output = self.progress.has_output;
            self.account.note_stall(stall, has_output, self.idle);
        }
        if !self.account.is_client_gone && !self.account.must_complete() {
            return Err(RequestError::ClientGone);
        }
        self.account.is_client_gone = true;
        self.deadline = self.deadline.min(clock::monotonic() + COMPLETE_WITHIN);
        self.arm();
        Ok(())
    }

    /// The timer is set to the earliest of three deadlines, which move while it
    /// runs. Checking them when it fires is cheaper than resetting it each
    /// time.
    fn on_timer(&mut self) -> Option<RelayEvent> {
        let now = clock::monotonic();
        let is_over = now >= self.deadline;
        if is_over || now >= self.idle_at() {
            if let Some(active) = self.account.active.take() {
                active.broke_off();
            }
            return Some(RelayEvent::UpstreamLost(if is_over {
                OVERTIME
            } else {
                SILENT
            }));
        }
        let due = !self.keep_alive.is_zero() && now >= self.last_sent + self.keep_alive;
        if due {
            self.last_sent = now;
        }
        self.arm();
        due.then_some(RelayEvent::Quiet)
    }

    /// Sets the timer to the earliest deadline.
    pub(super) fn arm(&mut self) {
        let mut next = self.deadline.min(self.idle_at());
        if !self.keep_alive.is_zero() {
            next = next.min(self.last_sent + self.keep_alive);
        }
        self.timer
            .as_mut()
            .reset(tokio::time::Instant::from_std(next));
    }
}
