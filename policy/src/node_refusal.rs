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
}
