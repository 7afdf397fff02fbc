//! Fast failure detection after a link closes.
//!
//! When a member's link closes, its gRPC port is probed. If the port refuses connections, or is
//! silent while gossip suspects the member, the other members are asked. The member is gone as soon
//! as two of them confirm it. With a single other member one confirmation is enough; with none, the
//! evidence must stand for 2 s.
//!
//! A packet from the member, or a port that accepts connections, refutes the evidence. Within 2 s
//! of the link's end it only restarts the examination, because the packet may be older than the
//! failure. If no other member answers, gossip decides.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;

use crate::origin::NodeKey;
use crate::reachability::ProbeOutcome;

/// How often the port is probed and the other members are asked.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probe without an answer for this long counts as silent.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long the evidence must stand if there is no other member to ask.
const UNCONFIRMED_EVIDENCE_DELAY: Duration = Duration::from_secs(2);
/// How long the answer of another member is valid.
const VOTE_VALIDITY: Duration = Duration::from_secs(3);
/// Packets that arrive this soon after the link's end were sent before it and refute nothing.
const ON_THE_WAY: Duration = Duration::from_millis(200);
/// Packets that arrive this soon may have been queued on this machine: the examination restarts.
const QUEUED_PACKET_WINDOW: Duration = Duration::from_secs(2);
/// Wait before an open port is probed again: a process that is being killed still accepts
/// connections for a moment.
const EXIT_GRACE: Duration = Duration::from_millis(200);
/// Most members whose answers are kept.
const MAX_VOTES: usize = 64;

/// Evidence, besides gossip, that a member is gone. It exists from the end of the member's link
/// until there is a new link or a packet refutes it.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    closed_at: Duration,
    asked_at: Option<Duration>,
    next_round: Duration,
    probe: Option<ProbeOutcome>,
    /// Since when the evidence is strong enough to ask other members.
    grave_since: Option<Duration>,
    votes: BTreeMap<NodeKey, (Duration, bool)>,
    /// The member is confirmed to be gone.
    confirmed: bool,
}

/// The next actions for one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EvidenceActions {
    pub(super) probe: bool,
    pub(super) ask: bool,
    /// The member is gone.
    pub(super) gone: bool,
}

impl Evidence {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            closed_at: now,
            asked_at: None,
            next_round: now,
            probe: None,
            grave_since: None,
            votes: BTreeMap::new(),
            confirmed: false,
        }
    }

    /// Records the outcome of a connection attempt.
    pub(super) fn probed(&mut self, outcome: ProbeOutcome, now: Duration) {
        if self.probe != Some(outcome) {
            // Ask the other members at once.
            self.next_round = now;
        }
        self.probe = Some(outcome);
        self.asked_at = None;
    }

    /// Makes the next round try the connection that was not attempted.
    pub(super) fn probe_skipped(&mut self) {
        self.asked_at = None;
    }

    /// Records what another member sees.
    pub(super) fn vote(&mut self, by: NodeKey, gone: bool, now: Duration) {
        if self.votes.len() < MAX_VOTES || self.votes.contains_key(&by) {
            self.votes.insert(by, (now, gone));
        }
    }

    /// Returns the evidence that remains after a packet from the member.
    pub(super) fn after_packet(self, now: Duration) -> Option<Self> {
        if now <= self.closed_at + ON_THE_WAY {
            return Some(self);
        }
        self.anew(now, PROBE_INTERVAL)
    }

    /// Returns the evidence that remains after the member's port accepted a connection.
    pub(super) fn after_open(self, now: Duration) -> Option<Self> {
        self.anew(now, EXIT_GRACE)
    }

    fn anew(self, now: Duration, wait: Duration) -> Option<Self> {
        let anew = Self {
            closed_at: self.closed_at,
            next_round: now + wait,
            ..Self::new(now)
        };
        (now <= self.closed_at + QUEUED_PACKET_WINDOW).then_some(anew)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.probe == Some(ProbeOutcome::Refused)
    }

    /// Returns true if the port refused the connection or did not answer.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(
            self.probe,
            Some(ProbeOutcome::Refused | ProbeOutcome::Silent)
        )
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    pub(super) fn due(&self) -> Duration {
        self.next_round
    }

    /// Evaluates the evidence. `others` is the number of live members with a link, which can be
    /// asked.
    pub(super) fn evaluate(
        &mut self,
        gossip: State,
        others: usize,
        now: Duration,
    ) -> EvidenceActions {
        let mut steps = EvidenceActions::default();
        if self.confirmed {
            return steps;
        }
        if self
            .asked_at
            .is_some_and(|asked| now >= asked + PROBE_TIMEOUT)
        {
            self.probed(ProbeOutcome::Silent, now);
        }
        let grave = match self.probe {
            Some(ProbeOutcome::Refused) => true,
            Some(ProbeOutcome::Silent) => gossip != State::Alive,
            Some(ProbeOutcome::Open | ProbeOutcome::Skipped) | None => false,
        };
        if grave && self.grave_since.is_none() {
            self.grave_since = Some(now);
            self.next_round = now;
        }
        if !grave {
            self.grave_since = None;
        }
        if now >= self.next_round {
            self.next_round = now + PROBE_INTERVAL;
            steps.ask = grave && others > 0;
            if self.asked_at.is_none() {
                self.asked_at = Some(now);
                steps.probe = true;
            }
        }
        steps.gone = self.suffices(others, now);
        self.confirmed = steps.gone;
        steps
    }

    fn suffices(&self, others: usize, now: Duration) -> bool {
        let Some(since) = self.grave_since else {
            return false;
        };
        if others == 0 {
            return now >= since + UNCONFIRMED_EVIDENCE_DELAY;
        }
        let confirmed = self
            .votes
            .values()
            .filter(|(at, gone)| *gone && now < *at + VOTE_VALIDITY)
            .count();
        confirmed >= others.min(2)
    }
}
