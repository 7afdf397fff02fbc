//! Identifies nodes and their processes.

use std::fmt;

/// The smallest boot number of a real process. Smaller ones stand for totals, sums and edge sites, which are never
/// folded.
pub const FIRST_BOOT: u64 = 6;

/// A node's 128-bit number, drawn once per `data_dir`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeKey(pub u128);

impl fmt::Display for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One process of one node. No other process writes its cells. A restart makes a new origin with a
/// larger boot number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The node's 128-bit number.
    pub node: NodeKey,
    /// Unix milliseconds of the start, made larger than those of all earlier starts.
    pub boot: u64,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.boot)
    }
}
