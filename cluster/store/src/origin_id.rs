//! The number that identifies an origin in the tables.
//!
//! Rows of cells have one number for their origin, in the column `boot`. Versions of Tyr that do
//! not know nodes write their boot there, and can still sum up all rows. The table `origin` maps a
//! number to its node and boot. A number that is not in that table is the boot of an unknown node.

use cluster_core::origin::{NodeKey, Origin};
use sha2::{Digest, Sha256};

/// The node key that stands in for rows of earlier versions of Tyr, which did not store their node.
pub(crate) const UNKNOWN_NODE: NodeKey = NodeKey(0);

/// The number in the column `boot` of the rows that sum up the usage of ended processes
/// (`cluster_core::fold::TOTALS`). A real boot is a start time, so no process has this one.
pub(super) const MERGED: i64 = 1;

/// The bit that is set in every hashed origin number, to tell it from a plain boot. A boot is a start time in
/// Unix milliseconds, which does not reach this bit for a hundred million years.
const MARK: u64 = 1 << 62;

/// Returns the number that identifies an origin (one run of a node) in the tables. It is a hash of the node
/// and the boot, so every node computes the same number.
pub(super) fn derive(origin: Origin) -> i64 {
    if origin.node == UNKNOWN_NODE {
        return i64::try_from(origin.boot).unwrap_or(i64::MAX);
    }
    let mut hash = Sha256::new();
    hash.update(origin.node.0.to_be_bytes());
    hash.update(origin.boot.to_be_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    let first = digest
        .first_chunk()
        .map_or(0, |first| u64::from_be_bytes(*first));
    // The number has 62 bits of the hash and the `MARK` bit, so it is always a positive `i64`.
    i64::try_from(first & (MARK - 1) | MARK).unwrap_or(i64::MAX)
}

/// Returns the origin for a number that is missing from the table `origin`. Earlier versions of Tyr wrote
/// their plain boot as the number, so the node is unknown.
pub(super) fn legacy_origin(number: i64) -> Origin {
    Origin {
        node: UNKNOWN_NODE,
        boot: u64::try_from(number).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_tell_nodes_and_boots_apart_and_are_no_boots() {
        let origin = |node, boot| Origin {
            node: NodeKey(node),
            boot,
        };
        let some = [(1, 1), (1, 2), (2, 1), (2, 2), (1 << 64, 1), (1, 1 << 40)];
        let mut numbers: Vec<i64> = some.iter().map(|(n, b)| derive(origin(*n, *b))).collect();
        assert!(numbers.iter().all(|number| *number > 1 << 61));
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), some.len());
        assert_eq!(derive(origin(0, 7)), 7);
        assert_eq!(legacy_origin(7), origin(0, 7));
    }
}
