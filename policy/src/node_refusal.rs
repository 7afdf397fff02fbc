//! Why a node of a cluster refuses a request for which the limit has room.

use crate::time::Timestamp;

/// The node's own reason to refuse: the limit as a whole is not used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRefusal {
    /// The limit is nearly used up, and this node has used its part of the
    /// rest. The nodes divide the rest again within a second.
    GuardBand,
    /// Other nodes are unreachable, and this node has used its quota.
    Quota {
        /// When they became unreachable.
        since: Option<Timestamp>,
    },
    /// The limit is strict, and other nodes have the rights to its rest. They give
    /// some of them to this node if it can reach them.
    MissingRights {
        /// Since when some of them are unreachable.
        since: Option<Timestamp>,
    },
    /// The limit is strict, and no node may use its rest, because a node that was
    /// killed may have used it without a record.
    BlockedRights,
    /// The limit is strict, and the old process of a node that hands over may still use its rest.
    Handover,
    /// The limit is strict and counts requests in flight, and this node has used
    /// its part of it.
    StrictShare {
        /// The part, in the limit's unit.
        part: u64,
        /// Among how many nodes the limit is divided.
        nodes: u64,
    },
    /// The limit is strict, and this node does not know how much of it is used, or its share.
    UnknownUsage {
        /// When the usage became unknown.
        since: Option<Timestamp>,
    },
}

/// What nodes hold of a strict limit that this node cannot reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableRights {
    /// Their names.
    pub nodes: String,
    /// How much of the limit they may still use, in its unit.
    pub amount: u64,
    /// When that returns to the other nodes, if they stay away. `None`: no time is known.
    pub until: Option<Timestamp>,
    /// Since when they hold most of what is left, so that other nodes have little to give.
    pub most_since: Option<Timestamp>,
}

// === impl NodeRefusal ===

impl NodeRefusal {
    /// Returns true if the reason can end before the limit's window does.
    #[must_use]
    pub fn is_temporary(self) -> bool {
        !matches!(self, Self::StrictShare { .. } | Self::BlockedRights)
    }
}
