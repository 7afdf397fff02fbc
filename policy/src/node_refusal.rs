//! Why a node of a cluster refuses a request for which the limit has room.

use crate::time::Timestamp;

/// The node's own reason to refuse: the limit as a whole is not used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRefusal {
    /// Other nodes are unreachable, and this node has used its quota.
    Quota {
        /// When the other nodes became unreachable, if that is known.
        since: Option<Timestamp>,
    },
    /// The limit is strict, and this node could not get a lease of it.
    NoLease,
    /// The rest of a strict limit is leased to nodes that do not respond.
    LeasedElsewhere,
    /// The rest of a strict limit is in the leases of failed nodes, which may have used it.
    Stranded,
    /// This node is an edge site that cannot reach its hub, and has used what it leased.
    SiteOffline,
    /// The budget is strict, and this node could not record what the request would spend.
    DiskFull,
    /// The limit is strict, and a process whose usage this node cannot count may be using it.
    Paused(StrictPause),
}

/// The process to which a node leaves all strict limits for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrictPause {
    /// A member of the cluster uses another database, of which this node's is a copy.
    OtherDatabase,
    /// A node without a cluster still serves from this node's database.
    StandaloneNode,
    /// A new process has taken over from this one.
    Successor,
}

impl StrictPause {
    pub(crate) const ALL: [Self; 3] = [Self::OtherDatabase, Self::StandaloneNode, Self::Successor];

    pub(crate) fn bit(self) -> u8 {
        1 << self as u8
    }

    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::OtherDatabase => "a member of its cluster uses another database",
            Self::StandaloneNode => "a node without `cluster.enabled` still uses its database",
            Self::Successor => "a new process has taken over",
        }
    }
}
