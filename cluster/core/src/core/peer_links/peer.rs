//! What this node knows of one other node, besides its membership.

use std::collections::VecDeque;
use std::time::Duration;

use policy::Timestamp;

use crate::core::entity_sync::state::PeerEntities;
use crate::message::Hello;
use crate::origin::Origin;
use crate::replication::LinkSync;

/// Number of round trips that are kept. The fastest of them gives the best clock offset.
const ROUND_TRIP_SAMPLES: usize = 8;

/// The longest that a link may be silent before it counts as quiet, however slow it usually is.
const MAX_LINK_SILENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Peer {
    link: Option<PeerLink>,
    pub(super) dial: Dial,
    /// The peer's build version; empty until its first link.
    pub(super) build: String,
    heard: Option<Duration>,
    /// True if the peer has not reached the store for longer than a leader's lease lasts.
    pub(super) store_away: bool,
    /// The peer's applied entity revision and configuration hashes.
    pub(in crate::core) entities: PeerEntities,
}

/// The state of the attempts to open a link to one peer.
#[derive(Debug, Default)]
pub(crate) struct Dial {
    /// When the pending attempt began.
    pub(super) pending: Option<Duration>,
    pub(super) failures: u32,
    pub(super) not_before: Duration,
}

/// A link that is up.
#[derive(Debug)]
pub(crate) struct PeerLink {
    pub(super) id: u64,
    pub(super) hello: Hello,
    pub(super) since: Duration,
    /// When data last arrived over this link.
    pub(super) heard: Duration,
    /// True if something was sent since the last call of [`Self::has_been_silent`].
    pub(super) has_sent: bool,
    /// When something was last sent, as of the last call of [`Self::has_been_silent`].
    sent_at: Duration,
    /// When data arrived again after a silence that was too long; `None` once a later ping was answered.
    resumed: Option<Duration>,
    /// How long the link may be silent. It is recomputed whenever data arrives.
    silence_timeout: Duration,
    /// The exchange of cells over this link.
    pub(in crate::core) sync: LinkSync,
    /// True once the peer has sent all cells that this node's first digest requested.
    pub(super) caught_up: bool,
    pub(super) next_ping: Duration,
    pub(super) pings: u64,
    /// Round trips, and the clock offsets that they give.
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) rtt: Duration,
    /// The other node's wall clock minus this node's, in milliseconds.
    pub(crate) offset_ms: i64,
}

impl Peer {
    pub(crate) fn link(&self) -> Option<&PeerLink> {
        self.link.as_ref()
    }

    pub(crate) fn link_mut(&mut self) -> Option<&mut PeerLink> {
        self.link.as_mut()
    }

    pub(super) fn set_link(&mut self, link: PeerLink) {
        self.link = Some(link);
    }

    /// Removes and returns the link, if it is the one with the number `id`.
    pub(super) fn take_link(&mut self, id: u64) -> Option<PeerLink> {
        self.link.take_if(|link| link.id == id)
    }

    pub(super) fn note_heard(&mut self, now: Duration) {
        self.heard = Some(now);
    }

    /// Returns when data last arrived from the peer.
    pub(crate) fn heard(&self) -> Option<Duration> {
        self.heard
    }

    /// Returns the peer's build version; empty until its first link.
    pub(crate) fn build(&self) -> &str {
        &self.build
    }

    /// Returns true if the peer has not reached the store for longer than a leader's lease lasts.
    pub(crate) fn has_lost_store(&self) -> bool {
        self.store_away
    }

    /// Returns the number of failed attempts to connect to the peer since its last link.
    pub(crate) fn dial_failures(&self) -> u32 {
        self.dial.failures
    }
}

impl PeerLink {
    pub(crate) fn new(id: u64, me: Origin, hello: Hello, now: Duration) -> Self {
        Self {
            id,
            sync: LinkSync::new(me, hello.origin),
            hello,
            since: now,
            heard: now,
            has_sent: false,
            sent_at: now,
            resumed: None,
            silence_timeout: MAX_LINK_SILENCE,
            caught_up: false,
            next_ping: now,
            pings: 0,
            samples: VecDeque::new(),
        }
    }

    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns the process at the other end.
    pub(crate) fn origin(&self) -> Origin {
        self.hello.origin
    }

    pub(crate) fn up_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.since)
    }

    /// Records that the peer has sent everything that the first digest requested.
    pub(crate) fn note_caught_up(&mut self) {
        self.caught_up = true;
    }

    /// Returns true if the peer has sent everything that the first digest requested.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up
    }

    pub(crate) fn note_sent(&mut self) {
        self.has_sent = true;
    }

    /// Returns the number of a new ping.
    pub(crate) fn new_ping(&mut self) -> u64 {
        self.pings += 1;
        self.pings
    }

    /// Records the reply to a ping. `wall` is the peer's wall clock, and `raw` is this node's uncorrected
    /// one.
    pub(super) fn add_sample(&mut self, rtt: Duration, wall: Timestamp, raw: Timestamp) {
        if self.samples.len() == ROUND_TRIP_SAMPLES {
            self.samples.pop_front();
        }
        let half = i64::try_from(rtt.as_millis() / 2).unwrap_or(i64::MAX);
        let offset_ms = signed(wall)
            .saturating_add(half)
            .saturating_sub(signed(raw));
        self.samples.push_back(Sample { rtt, offset_ms });
    }

    /// Returns the fastest of the last round trips.
    pub(crate) fn best_sample(&self) -> Option<Sample> {
        self.samples.iter().min_by_key(|sample| sample.rtt).copied()
    }

    /// Returns the slowest of the last round trips.
    pub(crate) fn slowest_round_trip(&self) -> Option<Duration> {
        self.samples.iter().map(|sample| sample.rtt).max()
    }

    /// Corrects the samples after this node's clock was set `ms` ahead.
    pub(crate) fn shift_clock(&mut self, ms: i64) {
        for sample in &mut self.samples {
            sample.offset_ms = sample.offset_ms.saturating_sub(ms);
        }
    }

    /// Discounts the time `passed`, in which this process was paused, from the link's silence.
    pub(crate) fn excuse_silence(&mut self, passed: Duration, now: Duration) {
        self.heard = (self.heard + passed).min(now);
    }

    /// Records that data arrived, and updates the silence timeout, which is at least `least`.
    pub(crate) fn note_heard(&mut self, least: Duration, now: Duration) {
        if self.silent_for(now) >= self.silence_timeout {
            self.resumed = Some(now);
        }
        self.heard = now;
        // A slow link may be silent for longer. The timeout changes only when data arrives.
        let usual = self.sync.usual_lag(now) * 2;
        self.silence_timeout = usual.min(MAX_LINK_SILENCE).max(least);
    }

    /// Returns true if the link has been silent for too long.
    pub(crate) fn is_quiet(&self, now: Duration) -> bool {
        self.silent_for(now) >= self.silence_timeout
    }

    /// Records the reply to a ping from the time `sent`. All data that the peer sent before the reply has
    /// arrived.
    pub(crate) fn note_echo(&mut self, sent: Duration) {
        self.resumed = self.resumed.filter(|resumed| sent < *resumed);
    }

    /// Returns true if the link has no backlog: the peer has caught up, and has answered a ping after any
    /// silence.
    pub(crate) fn is_steady(&self) -> bool {
        self.caught_up && self.resumed.is_none()
    }

    /// Returns true if nothing has been sent for the time `silence`. Must be called often.
    pub(crate) fn has_been_silent(&mut self, silence: Duration, now: Duration) -> bool {
        if std::mem::take(&mut self.has_sent) {
            self.sent_at = now;
        }
        now.saturating_sub(self.sent_at) >= silence
    }

    pub(crate) fn silent_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.heard)
    }
}

/// Converts a timestamp to signed milliseconds since 1970, saturating.
pub(crate) fn signed(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}
