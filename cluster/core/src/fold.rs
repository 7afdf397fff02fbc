//! Folds the usage of ended processes into totals, so that state does not grow with a fleet's age.
//!
//! Each process has cells of its own, and a cell of prepaid credit never expires. So the cluster agrees on a
//! set of processes that are [`Folded`]. Their cells are replaced by one sum per counter and epoch, under the
//! origin [`TOTALS`], and their cells that arrive later are ignored.
//!
//! For example, the ended processes A and B have used 3 and 4, and the running C has used 5. After a fold,
//! there are two cells: 7 for the totals and 5 for C. An old copy of A's cell adds nothing.
//!
//! A total makes sense only together with its set: a node that took the 7 and kept A's cell would count 10.
//! So the set always travels ahead of the totals. Sets only grow and merge by union. The total of a smaller
//! set is a lower bound for a larger one, so totals merge by their maximum like any other cell.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::Timestamp;

use crate::origin::{FIRST_BOOT, NodeKey, Origin};
use crate::sums::is_sum_or_marker;
use crate::wire_cell::WireCell;

/// The placeholder origin whose cells hold the summed usage of all ended processes that were folded.
pub const TOTALS: Origin = Origin {
    node: NodeKey(0),
    boot: 1,
};

/// The node key of the `Folded` entry that applies to all nodes without an entry of their own.
pub const OTHER_NODES: NodeKey = NodeKey(u128::MAX);

/// The counter name of marker cells. A marker has no usage. Its origin field holds one entry of a [`Folded`].
const MARKER: &str = "folded";

/// A set of ended processes, given by the last folded boot number of each node.
///
/// Boot numbers are times, so one number covers all nodes that ended long ago. Only nodes that run or
/// have run recently need an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Folded {
    other_nodes: u64,
    by_node: BTreeMap<NodeKey, u64>,
}

impl Folded {
    /// Builds the set from entries that each name the last folded process of a node, or of [`OTHER_NODES`].
    pub fn from_entries(entries: impl IntoIterator<Item = Origin>) -> Self {
        let mut by_node: BTreeMap<_, _> =
            entries.into_iter().map(|it| (it.node, it.boot)).collect();
        let other_nodes = by_node.remove(&OTHER_NODES).unwrap_or(0);
        by_node.retain(|_, boot| *boot != other_nodes);
        Self {
            other_nodes,
            by_node,
        }
    }

    /// Returns the last folded process of each node, as [`Self::from_entries`] takes them.
    pub fn entries(&self) -> impl Iterator<Item = Origin> {
        let own = self.by_node.iter().map(|(node, boot)| (*node, *boot));
        own.chain([(OTHER_NODES, self.other_nodes)])
            .map(|(node, boot)| Origin { node, boot })
    }

    /// Reads the set from the marker cells in `cells` (see [`Self::markers`]); `None` if there are none.
    pub fn of(cells: &[(Origin, WireCell)]) -> Option<Self> {
        let mut markers = cells.iter().filter(|(_, cell)| is_marker(cell)).peekable();
        markers.peek()?;
        Some(Self::from_entries(markers.map(|(entry, _)| *entry)))
    }

    /// Returns the set as cells without usage, so that it is read and written atomically with totals.
    pub fn markers(&self) -> impl Iterator<Item = (Origin, WireCell)> {
        let marker = WireCell {
            counter: MARKER.into(),
            epoch: 0,
            ver: 0,
            used: 0,
            held: 0,
            expires_at: Timestamp::NEVER,
        };
        self.entries().map(move |entry| (entry, marker.clone()))
    }

    fn last_of(&self, node: NodeKey) -> u64 {
        self.by_node.get(&node).copied().unwrap_or(self.other_nodes)
    }

    pub fn contains(&self, process: Origin) -> bool {
        (FIRST_BOOT..=self.last_of(process.node)).contains(&process.boot)
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self::from_entries(
            self.entries()
                .chain(other.entries())
                .map(|Origin { node, .. }| Origin {
                    node,
                    boot: self.last_of(node).max(other.last_of(node)),
                }),
        )
    }

    pub fn includes(&self, other: &Self) -> bool {
        self.union(other) == *self
    }

    /// Adds the cells of folded processes to the totals, and removes markers and sums. `cells` must be a
    /// consistent snapshot, whose totals cover only processes in this set.
    pub fn collapse(&self, cells: &[(Origin, WireCell)]) -> Vec<(Origin, WireCell)> {
        let mut totals: BTreeMap<(&Arc<str>, i64), WireCell> = BTreeMap::new();
        let mut rest = Vec::new();
        for (origin, cell) in cells {
            if is_marker(cell) || is_sum_or_marker(*origin, cell) {
                continue;
            }
            if *origin != TOTALS && !self.contains(*origin) {
                rest.push((*origin, cell.clone()));
                continue;
            }
            let empty = || WireCell {
                ver: 0,
                used: 0,
                held: 0,
                ..cell.clone()
            };
            let total = totals
                .entry((&cell.counter, cell.epoch))
                .or_insert_with(empty);
            total.used = total.used.saturating_add(cell.used);
            total.expires_at = total.expires_at.max(cell.expires_at);
        }
        rest.extend(totals.into_values().map(|total| (TOTALS, total)));
        rest
    }
}

/// Returns true if the cell is a marker from [`Folded::markers`], which carries no usage.
pub fn is_marker(cell: &WireCell) -> bool {
    *cell.counter == *MARKER
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::origin;

    fn any_set() -> impl Strategy<Value = Folded> {
        let node = prop_oneof![1..4_u128, Just(OTHER_NODES.0)];
        prop::collection::vec((node, 0..12_u64), 0..5).prop_map(|entries| {
            Folded::from_entries(entries.into_iter().map(|(node, boot)| origin(node, boot)))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_union_has_exactly_the_processes_of_both(left in any_set(), right in any_set()) {
            let both = left.union(&right);
            prop_assert_eq!(&both, &right.union(&left));
            prop_assert!(both.includes(&left));
            for process in (0..6).flat_map(|node| (0..13).map(move |boot| origin(node, boot))) {
                prop_assert_eq!(both.contains(process), left.contains(process) || right.contains(process));
            }
            prop_assert_eq!(Folded::of(&Vec::from_iter(both.markers())), Some(both));
        }
    }

    #[test]
    fn totals_and_sites_are_never_folded() {
        let all = Folded::from_entries([origin(OTHER_NODES.0, u64::MAX)]);
        assert!(all.contains(origin(7, 1_800_000_000_000)));
        assert!(!all.contains(TOTALS) && !all.contains(origin(7, crate::site::SITE_BOOT)));
    }
}
