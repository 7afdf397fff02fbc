//! The cell log of each node. A write takes time, and is lost if the process ends before.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::links::ProcessId;
use super::{SimEvent, World};
use crate::core::Input;
use crate::fold::{Folded, TOTALS, is_marker};
use crate::message::WireCell;
use crate::origin::Origin;

/// The shortest and the longest time of a write with its sync.
const SYNC: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(20));

impl World {
    pub(super) fn write_to_disk(
        &mut self,
        node: usize,
        process_id: ProcessId,
        cells: Vec<(Origin, WireCell)>,
    ) {
        let takes = self.nodes[node].disk_rng.time(SYNC.0, SYNC.1);
        let synced = SimEvent::Synced {
            node,
            process_id,
            cells,
        };
        self.event_queue.after(takes, synced);
    }

    pub(super) fn synced(&mut self, node: usize, cells: Vec<(Origin, WireCell)>) {
        let log = &mut self.nodes[node].cell_log;
        if let Some(folded) = Folded::of(&cells) {
            log.retain(|(origin, cell)| !is_marker(cell) && !folded.contains(*origin));
        }
        // As in the real log, each total stands once.
        let totals = cells.iter().filter(|(origin, _)| *origin == TOTALS);
        let totals: BTreeSet<_> = totals
            .map(|(_, cell)| (&cell.counter, cell.epoch))
            .collect();
        if !totals.is_empty() {
            log.retain(|(origin, cell)| {
                *origin != TOTALS || !totals.contains(&(&cell.counter, cell.epoch))
            });
        }
        log.extend(cells);
        self.send_input(node, Input::CellsLogged { ok: true });
    }
}
