//! The size limits beyond which a node ignores data that could affect a decision.
//!
//! Reaching one of them raises the condition `bound_reached`. Too many cells raise `too_many_cells` instead.
//! At every other size limit of the cluster, a node only repeats, delays or refuses work, or drops history.

use std::time::Duration;

/// How long the node keeps reporting a size limit that it reached only for a moment, so that a metrics scrape
/// cannot miss it.
pub const REPORTED_FOR: Duration = Duration::from_mins(5);

/// Longest name of a counter that the store keeps in full, in bytes. Postgres rejects index entries
/// above 2,704.
pub const COUNTER_BYTES: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bound {
    Claims,
    CounterName,
    Events,
    Leases,
    Nodes,
    Outcomes,
    Revocations,
}

impl Bound {
    /// Returns a message for operators that says which size limit was reached, and what follows from that.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Claims => {
                "4,096 requests of this node or 65,536 of all nodes wait for claims, so eventual limits can be exceeded"
            }
            Self::CounterName => {
                "the name of a limit's counter exceeds 1,024 bytes, so a restart forgets its usage"
            }
            Self::Events => {
                "the queue of cluster events was full, so changes from other nodes apply only through the store"
            }
            Self::Leases => {
                "10,000 stranded leases or 500,000 leases of other nodes are known, so strict limits need the store"
            }
            Self::Nodes => {
                "over 1,024 nodes have a heartbeat, so a partition from the rest goes unnoticed"
            }
            Self::Outcomes => {
                "256 results of leader tasks are kept, so those of further regions are dropped"
            }
            Self::Revocations => {
                "65,536 revocations wait for the store, so new nodes may miss the oldest"
            }
        }
    }
}
