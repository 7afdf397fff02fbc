//! Rendezvous hashing: all nodes that see the same members choose the same one for a name.

use crate::origin::NodeKey;

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

/// Returns a node's weight for a name; the largest one wins. Nodes of different versions must agree
/// on it, so the function must not change.
pub(crate) fn weight(name: &str, node: NodeKey) -> u64 {
    let bytes = node.0.to_be_bytes();
    let hash = name.bytes().chain(bytes).fold(OFFSET, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(PRIME)
    });
    // FNV-1a mixes the last bytes too little.
    let mixed = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 27)
}

/// Returns the node with the largest weight.
pub(crate) fn chosen(name: &str, nodes: impl Iterator<Item = NodeKey>) -> Option<NodeKey> {
    nodes.max_by_key(|node| (weight(name, *node), *node))
}
