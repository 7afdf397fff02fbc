//! The rights log of each node. A write takes time, and is lost if the process ends before.

use std::time::Duration;

use super::super::links::ProcessId;
use super::super::scenario::InjectedBug;
use super::{SimEvent, World};
use crate::core::Input;
use crate::message::WireCell;

/// The shortest and the longest time of a write with its sync.
const SYNC: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(20));

impl World {
    pub(super) fn write_to_disk(
        &mut self,
        node: usize,
        process_id: ProcessId,
        cells: Vec<WireCell>,
        version: u64,
    ) {
        let takes = self.nodes[node].disk_rng.time(SYNC.0, SYNC.1);
        let synced = SimEvent::Synced {
            node,
            process_id,
            cells,
            version,
        };
        self.event_queue.after(takes, synced);
    }

    pub(super) fn synced(&mut self, node: usize, cells: Vec<WireCell>, version: u64) {
        let machine = &mut self.nodes[node];
        if let Some(process) = &machine.process
            && self.scenario.injected_bug != Some(InjectedBug::ForgetRights)
        {
            let cells = cells.into_iter().map(|cell| (process.origin, cell));
            machine.rights_log.extend(cells);
        }
        self.send_input(node, Input::RightsLogged { version, ok: true });
    }
}
