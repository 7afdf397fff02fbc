//! Collects the seed addresses through which this node joins, from the configuration and from the database.

use std::net::SocketAddr;

use crate::core::heartbeats::state::HEARTBEAT_STALE_AFTER;
use crate::core::{Core, Effect};
use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow, KnownNodes};

impl Core {
    /// Restores the nodes that the previous process saved to disk, and uses their addresses as seeds.
    pub fn restore_known_nodes(&mut self, known: KnownNodes) {
        let running = known.iter().filter(|(_, address)| address.is_some());
        self.trust.running_at_start = running.map(|(node, _)| *node).collect();
        self.trust.known = known;
        self.update_seeds();
    }

    pub(in crate::core) fn set_listed_seeds(&mut self, seeds: Vec<SocketAddr>) {
        self.ready.note_seeds();
        self.trust.listed_seeds = seeds;
        self.update_seeds();
    }

    pub(in crate::core) fn set_listed_nodes(&mut self, nodes: u64) {
        self.trust.listed_nodes = nodes;
        self.trust.has_listed_peers = nodes > 1;
        self.update_seeds();
    }

    pub(super) fn learn_nodes(&mut self, rows: &[HeartbeatRow]) {
        let others = rows
            .iter()
            .filter(|row| row.origin.node != self.local.config.me.node);
        let runs =
            |row: &HeartbeatRow| row.name != DEPARTED_NAME && row.stale_for < HEARTBEAT_STALE_AFTER;
        let known: KnownNodes = others
            .map(|row| (row.origin.node, row.address.filter(|_| runs(row))))
            .collect();
        if known != self.trust.known {
            self.trust.known.clone_from(&known);
            self.local.effects.push(Effect::SaveKnownNodes(known));
        }
        self.update_seeds();
    }

    fn update_seeds(&mut self) {
        let config = &mut self.local.config;
        let stored = self.trust.known.values().flatten().copied();
        let stored: Vec<SocketAddr> = stored.filter(|address| *address != config.gossip).collect();
        let has_list = self.trust.has_listed_peers;
        if !has_list {
            self.ready.note_seeds();
        }
        config.seeds_expected = has_list || !stored.is_empty();
        // Without a peer list or the database, the last known nodes determine the size of a majority.
        config.configured_nodes = if has_list || self.heartbeats.were_read() {
            self.trust.listed_nodes
        } else {
            1 + stored.len() as u64
        };
        self.local
            .membership
            .set_seeds(&[stored, self.trust.listed_seeds.clone()].concat());
    }
}
