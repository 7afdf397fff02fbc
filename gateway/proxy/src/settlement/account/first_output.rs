//! Times the first output of a stream, as it arrives from the provider and as it leaves for the client.
//!
//! Balancing compares the first time, which counts from the start of the attempt. Records, metrics and
//! traces show the second, which also includes queues, failed attempts and guardrails.

use std::time::Duration;

use bytes::Bytes;
use cluster_store::Phase;
use gateway_protocol::meter::Meter;

use super::RequestAccount;
use crate::reply::stream_timing;

/// How far the first output of a response has come.
#[derive(Clone, Copy, Debug)]
pub(super) enum FirstOutput {
    NotStreamed,
    Awaited,
    Received,
    /// The first output was released to the client, this long after the request began.
    Sent(Duration),
}

impl RequestAccount {
    /// Notes the first output of the provider, if the meter has just read it.
    pub(crate) fn note_received_output(&mut self) {
        if matches!(self.first_output, FirstOutput::Awaited)
            && self.meter.as_ref().is_some_and(Meter::output_seen)
        {
            self.first_output = FirstOutput::Received;
            self.guard.origin.timeline.enter(Phase::Generation);
            if let Some(active) = &mut self.active {
                active.latency = active.began().elapsed();
                active.succeeded();
            }
        }
    }

    /// Returns true if the response is a stream, and the provider has sent no output yet.
    pub(crate) fn awaits_first_output(&self) -> bool {
        matches!(self.first_output, FirstOutput::Awaited)
    }

    /// Enters the phase for a provider wait: `Provider` before the first output, then `Generation`.
    pub(crate) fn await_provider(&self) {
        self.guard.origin.timeline.enter(match self.first_output {
            FirstOutput::NotStreamed | FirstOutput::Awaited => Phase::Provider,
            FirstOutput::Received | FirstOutput::Sent(_) => Phase::Generation,
        });
    }

    /// Records the time of the first token, for output that goes to the client without being held back.
    pub(crate) fn note_relayed_output(&mut self) {
        if matches!(self.first_output, FirstOutput::Received) {
            self.first_output = FirstOutput::Sent(self.elapsed());
        }
    }

    /// Notes the events that the client gets from a translator or guardrail, which may hold output back.
    pub(crate) fn note_rewritten_output(&mut self, events: &Bytes) {
        if matches!(self.first_output, FirstOutput::Received)
            && stream_timing::has_output(self.request.profile.endpoint, events)
        {
            self.note_relayed_output();
        }
    }

    /// The time from the start of the request until the client got output in a stream.
    pub(crate) fn first_token(&self) -> Option<Duration> {
        match self.first_output {
            FirstOutput::Sent(time) => Some(time),
            _ => None,
        }
    }
}
