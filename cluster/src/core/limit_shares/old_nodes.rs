//! Nodes without an assignment: those of earlier versions, and upgraded ones beside them. Each uses an
//! equal share, also while it is cut off.

use std::collections::BTreeMap;

use policy::Timestamp;

use super::assignment::Reservation;
use crate::core::Core;
use crate::membership::Member;
use crate::origin::NodeKey;
use crate::reachability::MemberState;

impl Core {
    /// Returns what the first assignment reserves for nodes that have disappeared. Earlier versions
    /// know no lease, so all get the time of one to return.
    pub(super) fn shares_of_absent_nodes(
        &self,
        live: &BTreeMap<String, NodeKey>,
        now: Timestamp,
    ) -> Vec<Reservation> {
        let is_lost =
            |member: &&Member| member.state == MemberState::Down && !member.announced_drain;
        let listed = self.membership.members().filter(is_lost);
        // Gossip may have lost the notices of nodes that were removed long ago.
        let configured = self.config.configured_nodes;
        let is_short = (live.len() as u64) < configured;
        let unlisted = self.membership.lost_before_start().filter(|_| is_short);
        let absent: BTreeMap<&String, NodeKey> = unlisted
            .chain(listed.map(|member| &member.identity))
            .filter(|it| !live.contains_key(&it.name))
            .map(|it| (&it.name, it.node))
            .collect();
        let nodes = configured.max((live.len() + absent.len()) as u64);
        let reserve = |(name, key): (&String, NodeKey)| Reservation {
            name: name.clone(),
            keys: vec![key],
            nodes,
            until_ms: now.plus(self.config.share_lease).0,
            is_bounded: false,
        };
        absent.into_iter().map(reserve).collect()
    }
}
