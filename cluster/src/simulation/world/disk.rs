//! The rights log of each node. A write takes time, and is lost if the process ends before.

use std::time::Duration;

use super::super::links::ProcessId;
use super::super::scenario::InjectedBug;
use super::{SimEvent, World};
use crate::core::Input;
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

    pub(super) fn synced(&mut self, node: usize, cells: Vec<(Origin, WireCell)>, version: u64) {
        let machine = &mut self.nodes[node];
        if machine.process.is_some()
            && self.scenario.injected_bug != Some(InjectedBug::ForgetRights)
        {
            machine.rights_log.extend(cells);
        }
        self.send_input(node, Input::RightsLogged { version, ok: true });
    }
}
