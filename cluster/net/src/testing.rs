//! Test values for this crate.

use cluster_core::origin::{NodeKey, Origin};

/// A process of a node.
pub(crate) const fn origin(node: u128, boot: u64) -> Origin {
    Origin {
        node: NodeKey(node),
        boot,
    }
}
