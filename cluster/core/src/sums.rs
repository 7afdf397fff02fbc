//! Sums that stand in for cells, so that a node's memory does not grow with the number of ended processes.
//!
//! Ended processes are [folded](crate::fold) only hours later, because the whole cluster has to agree that
//! they never return. Until then, a node with many cells keeps their usage as one *sum* per counter and
//! epoch. That is its own decision: the store keeps the cells, and a summed process may return.
//!
//! A sum is a lower bound for the usage of a set of processes plus the totals of folded ones, and always
//! travels with that set. A node counts only the part of a sum that its cells of these processes do not show.
//! So a cell that arrives later replaces its part of the sum, and no usage counts twice.
//!
//! For example, a load says that A and B have used 7 together. The node has A's cell with 3, so it counts 4
//! under the origin [`SUMS`]. When B's cell arrives with 4, nothing is left of the sum, and the count stays 7.

use std::collections::BTreeSet;

use policy::Timestamp;

use crate::origin::{FIRST_BOOT, NodeKey, Origin};
use crate::wire_cell::WireCell;

/// The placeholder origin of sums. Its cells are never written to the store.
pub const SUMS: Origin = Origin {
    node: NodeKey(u128::MAX - 1),
    boot: 1,
};

/// The number of cells beyond which a node uses sums, unless it has little memory. A load, and each local
/// file, briefly takes several hundred bytes for each cell.
pub const MAX_UNSUMMED_CELLS: usize = 250_000;

/// The number of origins beyond which a node uses sums. It is half of those that a node keeps.
pub const MAX_UNSUMMED_ORIGINS: usize = 2_048;

/// The counter name of marker cells. A marker has no usage. Its origin is a process that the sums include.
const MARKER: &str = "summed";

/// Says when a load from the store returns sums instead of the cells of processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadBound {
    /// If the store has more cells, it returns sums.
    pub max_cells: usize,
    /// The processes that the sums omit, because the caller gets their cells from them directly.
    pub linked: BTreeSet<Origin>,
}

impl Default for LoadBound {
    fn default() -> Self {
        Self {
            max_cells: MAX_UNSUMMED_CELLS,
            linked: BTreeSet::new(),
        }
    }
}

/// Returns true for a real process, and false for totals, sums and edge sites.
pub fn is_process(origin: Origin) -> bool {
    origin.boot >= FIRST_BOOT
}

/// Returns the cell which says that the sums beside it include the usage of `process`.
pub fn marker(process: Origin) -> (Origin, WireCell) {
    let marker = WireCell {
        counter: MARKER.into(),
        epoch: 0,
        ver: 0,
        used: 0,
        held: 0,
        expires_at: Timestamp::NEVER,
    };
    (process, marker)
}

/// Returns the processes that the markers in `cells` name.
pub(crate) fn processes_of(cells: &[(Origin, WireCell)]) -> BTreeSet<Origin> {
    let markers = cells.iter().filter(|(_, cell)| *cell.counter == *MARKER);
    markers.map(|(process, _)| *process).collect()
}

/// Returns true for a sum or a marker, which are no usage of their origin.
pub fn is_sum_or_marker(origin: Origin, cell: &WireCell) -> bool {
    origin == SUMS || *cell.counter == *MARKER
}
