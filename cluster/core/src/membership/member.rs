//! One other member, as this node sees it.
//!
//! [`Member::evaluate`] alone derives the member's state from gossip, its link and the time.

use std::time::Duration;

use foca::State;

use super::evidence::Evidence;
use super::identity::Identity;
use crate::origin::Origin;
use crate::reachability::MemberState;

/// A live member without a link for this long is degraded.
const DEGRADED_LINK_TIMEOUT: Duration = Duration::from_secs(3);
/// Grace period of a member that gossip declares dead and that has no link. A member that was
/// wrongly declared dead rejoins within this time.
const REJOIN_GRACE: Duration = Duration::from_secs(3);

/// One other member. Times are on the monotonic clock of this process.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) identity: Identity,
    pub(crate) state: MemberState,
    /// Since when it has this state.
    pub(crate) since: Duration,
    /// When this node learnt of this process.
    pub(crate) joined_at: Duration,
    /// It announced that it drains: it accepts no new requests and leaves soon.
    pub(crate) announced_drain: bool,
    /// Its own member list contains this node.
    pub(crate) listed_us_back: bool,
    /// True while there is a link to it.
    pub(super) is_linked: bool,
    /// Its state in gossip.
    pub(super) gossip: State,
    /// Since when it has this state in gossip.
    pub(super) gossip_since: Duration,
    /// When the last byte arrived over any link to this process.
    pub(super) last_link_byte: Option<Duration>,
    /// Since when there is no link.
    pub(super) unlinked_since: Duration,
    pub(super) announced_leave: bool,
    /// Evidence, besides gossip, that it is gone.
    pub(super) evidence: Option<Evidence>,
}

impl Member {
    pub(super) fn new(identity: Identity, gossip: State, now: Duration) -> Self {
        Self {
            identity,
            state: MemberState::Up,
            since: now,
            joined_at: now,
            announced_drain: false,
            listed_us_back: false,
            is_linked: false,
            gossip,
            gossip_since: now,
            last_link_byte: None,
            unlinked_since: now,
            announced_leave: false,
            evidence: None,
        }
    }

    /// The process of this member.
    pub(crate) fn origin(&self) -> Origin {
        self.identity.origin()
    }

    /// Returns true if it is neither down nor left.
    pub(crate) fn is_live(&self) -> bool {
        !matches!(self.state, MemberState::Down | MemberState::Left)
    }

    /// Returns true if this node has a reason to consider the process gone. Peers ask for this.
    pub(super) fn seems_gone(&self) -> bool {
        !self.is_live()
            || self.gossip != State::Alive
            || !self.is_linked && self.evidence.as_ref().is_some_and(Evidence::is_refused)
    }

    /// Returns its state at the time `now`.
    pub(super) fn evaluate(&self, suspicion: Duration, now: Duration) -> MemberState {
        match self.gossip {
            State::Alive => {
                if self.is_linked || now < self.unlinked_since + DEGRADED_LINK_TIMEOUT {
                    MemberState::Up
                } else {
                    MemberState::Degraded
                }
            }
            State::Suspect => MemberState::Suspect,
            State::Down if self.announced_leave => MemberState::Left,
            State::Down if !self.is_live() => self.state,
            State::Down if self.is_doubtful(suspicion, now) => MemberState::Suspect,
            State::Down => MemberState::Down,
        }
    }

    /// Returns true while there is a reason to distrust gossip, which declares it dead.
    fn is_doubtful(&self, suspicion: Duration, now: Duration) -> bool {
        if let Some(evidence) = &self.evidence
            && (evidence.is_confirmed() || evidence.is_unreachable())
        {
            return false;
        }
        match self.last_link_byte {
            Some(heard) if now < heard + suspicion => true,
            _ => now < self.gossip_since + REJOIN_GRACE,
        }
    }
}
