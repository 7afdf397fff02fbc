//! Test values for this crate.

#[path = "../../../policy/tests/fixture/mod.rs"]
pub(crate) mod fixture;

use crate::origin::{NodeKey, Origin};

/// A process of a node.
pub(crate) const fn origin(node: u128, boot: u64) -> Origin {
    Origin {
        node: NodeKey(node),
        boot,
    }
}
