//! What all state machines of the core share: this node, its peers, and the pending effects.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;

use super::peer_links::peer::{Peer, PeerLink};
use super::{ClusterEvent, CoreConfig, Effect, StoreRequest};
use crate::bound::Bound;
use crate::membership::{Member, Membership};
use crate::origin::{NodeKey, Origin};
use crate::view::ClusterStats;

#[derive(Debug)]
pub(super) struct LocalNode {
    pub config: CoreConfig,
    /// The only source of randomness, so that a seed determines a run.
    pub rng: StdRng,
    pub membership: Membership,
    pub peers: BTreeMap<NodeKey, Peer>,
    pub effects: Vec<Effect>,
    pub figures: ClusterStats,
    /// When each internal size limit was last reached. It has only those limits for which that cannot be seen
    /// from the current state.
    pub reached: BTreeMap<Bound, Duration>,
    pub draining: bool,
    pub left: bool,
    /// Another live process with this node's name.
    pub name_taken: Option<Origin>,
    /// True if the members have changed, so that the leaders must be elected again.
    pub members_changed: bool,
    /// True if reachability has changed, so that even idle limits must be evaluated again.
    pub evaluate_all_limits: bool,
}

impl LocalNode {
    /// Returns true if a live process with this name started after `boot`.
    pub(super) fn is_named_later(&self, name: &str, boot: u64) -> bool {
        let me = (self.config.name == name).then_some(self.config.me.boot);
        let same = self
            .membership
            .members()
            .filter(|other| other.is_live() && other.identity.name == name)
            .map(|other| other.identity.boot);
        same.chain(me).any(|later| later > boot)
    }

    /// Live members besides this node.
    pub(super) fn live_peers(&self) -> impl Iterator<Item = &Member> {
        self.membership.members().filter(|member| member.is_live())
    }

    pub(super) fn link(&self, node: NodeKey) -> Option<&PeerLink> {
        self.peers.get(&node)?.link()
    }

    /// Returns the link to a process; `None` if its node has no link, or the link leads to another run of
    /// that node.
    pub(super) fn link_to(&self, process: Origin) -> Option<&PeerLink> {
        self.link(process.node)
            .filter(|link| link.origin() == process)
    }

    pub(super) fn link_mut(&mut self, node: NodeKey) -> Option<&mut PeerLink> {
        self.peers.get_mut(&node)?.link_mut()
    }

    pub(super) fn linked(&self) -> Vec<NodeKey> {
        let linked = self.peers.iter().filter(|(_, peer)| peer.link().is_some());
        linked.map(|(node, _)| *node).collect()
    }

    /// Returns the names of live members without a capability, this node included.
    pub(super) fn lacking(&self, capability: u64) -> Vec<String> {
        let mut names: Vec<String> = self
            .live_peers()
            .filter(|member| member.identity.caps & capability == 0)
            .map(|member| member.identity.name.clone())
            .collect();
        if self.config.caps & capability == 0 {
            names.push(self.config.name.clone());
        }
        names
    }

    pub(super) fn emit(&mut self, event: ClusterEvent) {
        self.effects.push(Effect::ClusterEvent(event));
    }

    pub(super) fn request_store(&mut self, request: StoreRequest) {
        self.effects.push(Effect::Store(request));
    }
}
