//! Nodes of versions without an assignment. Each uses an equal share, also while it is cut off.

use std::collections::BTreeMap;

use policy::Timestamp;

use super::assignment::Reservation;
use crate::core::Core;
use crate::membership::Member;
use crate::message::CAP_RIGHTS;
use crate::origin::NodeKey;
use crate::reachability::MemberState;

impl Core {
    /// Returns what the first assignment reserves for such nodes that have disappeared. They know no
    /// lease, so they get the time of one to return.
    pub(super) fn shares_of_absent_old_nodes(
        &self,
        live: &BTreeMap<String, NodeKey>,
        now: Timestamp,
    ) -> Vec<Reservation> {
        let may_serve = |member: &&Member| {
            member.state == MemberState::Down
                && !member.announced_drain
                && member.identity.caps & CAP_RIGHTS == 0
                && !live.contains_key(&member.identity.name)
        };
        let absent = self.membership.members().filter(may_serve);
        let absent: BTreeMap<&String, NodeKey> = absent
            .map(|member| (&member.identity.name, member.identity.node))
            .collect();
        let nodes = (live.len() + absent.len()) as u64;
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
