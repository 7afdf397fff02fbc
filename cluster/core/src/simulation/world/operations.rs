//! What goes wrong, and how it is made good.

use std::time::Duration;

use super::super::network_conditions::NetworkConditions;
use super::super::scenario::{DatabaseHealth, InjectedBug, Operation};
use super::{SimEvent, World, random_key};
use crate::core::Command;
use crate::entity::Change;

/// How long after a revocation every reachable node refuses the key.
const REVOKED_WITHIN: Duration = Duration::from_secs(1);

/// How often a leaving process looks whether it has served everything.
const LEAVING: Duration = Duration::from_millis(100);

impl World {
    pub(in super::super) fn apply_operation(&mut self, operation: Operation) {
        match operation {
            Operation::Crash { node, with_host } => {
                self.note_killed(node);
                self.crash(node, with_host);
            }
            Operation::Start { node, keeps_key } => self.start(node, keeps_key),
            Operation::Replace { node } => {
                if self.nodes[node].process.is_none() {
                    self.nodes[node].name = format!("pod-{:x}", self.rng.next());
                    self.start(node, false);
                }
            }
            Operation::LoseStore { node } => self.nodes[node].without_store = true,
            Operation::BackUp => self.database.back_up(),
            Operation::Restore => self.restore_database(),
            Operation::Leave { node } => self.leave(node),
            Operation::Pause { node, lasts } => self.pause(node, lasts),
            Operation::StepClock { node, by_ms } => {
                self.nodes[node].clock.step(by_ms);
                self.observations.clock_stepped(by_ms);
                // Whatever reads a counter before the node notices the step reads it by this time.
                self.read_clock(node);
            }
            Operation::CutOneWay { from, to } => self.cut(|one, other| one == from && other == to),
            Operation::PartitionNetwork { groups } => {
                self.cut(|one, other| groups[one] != groups[other])
            }
            Operation::CutOff { node } => {
                self.cut(|one, other| one == node || other == node);
                self.nodes[node].without_store = true;
            }
            Operation::Ring => {
                let nodes = self.nodes.len();
                self.cut(|one, other| (one + 1) % nodes != other && (other + 1) % nodes != one);
            }
            Operation::Reconnect => self.reconnect(),
            Operation::BreakLinks { node } => {
                for link in self.links.of_node(node).to_vec() {
                    self.break_link(link, Duration::ZERO);
                }
            }
            Operation::NetworkConditions(network_conditions) => {
                self.set_network_conditions(network_conditions)
            }
            Operation::Database(health) => self.set_health(health),
            Operation::Revoke { node } => self.revoke(node),
            Operation::Write { node } => self.write(node),
            Operation::Noise { node } => self.noise(node),
        }
    }

    /// Everything is made whole: paths, weather, processes that stand still, the database.
    pub(in super::super) fn heal(&mut self) {
        self.reconnect();
        self.set_network_conditions(self.paths.network_conditions());
        self.set_health(DatabaseHealth::Well);
        for node in 0..self.nodes.len() {
            self.resume(node);
        }
    }

    fn set_health(&mut self, health: DatabaseHealth) {
        if std::mem::replace(&mut self.health, health) != health {
            self.observations.health_since = self.now();
        }
    }

    fn reconnect(&mut self) {
        self.paths.heal();
        for node in &mut self.nodes {
            node.without_store = false;
        }
    }

    /// A fault may end after everything was made whole: what it brings back is no fault.
    fn set_network_conditions(&mut self, mut network_conditions: NetworkConditions) {
        if self.now() >= self.scenario.heal_at {
            network_conditions.loss = 0.0;
        }
        self.paths.set_network_conditions(network_conditions);
    }

    fn start(&mut self, node: usize, keeps_key: bool) {
        if self.nodes[node].process.is_some() {
            return;
        }
        if !keeps_key {
            self.nodes[node].key = random_key(&mut self.rng);
            self.nodes[node].kept = Default::default();
            self.nodes[node].cell_log.clear();
            self.nodes[node].known_nodes.clear();
            self.nodes[node].saved_leases = Default::default();
        }
        let seed = self.rng.next();
        let now = self.event_queue.now();
        // The configuration does not name nodes that join later.
        let joins_at = self.scenario.joins_at.iter();
        let configured = joins_at.filter(|at| at.is_zero()).count();
        let nodes = self.nodes.len();
        let stored = self.stored_now();
        let informed_peers = self.informed_processes();
        let entity_replica = self.initial_replica(node);
        let revision = entity_replica.revision;
        let process = self.nodes[node].start(&self.scenario, nodes, configured, seed, now);
        process.at_start = stored;
        process.informed_peers = informed_peers;
        process.entity_replica = entity_replica;
        let process_id = process.process_id;
        let at_once = self.scenario.injected_bug == Some(InjectedBug::ServeAtOnce);
        process.ready_at = at_once.then_some(now);
        if at_once {
            self.check_caught_up(node, self.nodes[node].time(now).wall);
        }
        if let Some(client) = self.nodes[node].client() {
            let seen = self.observations.newest(node);
            let accounts = self.ledger.accounts.iter_mut();
            accounts.for_each(|books| books.forget_expired(node, seen));
            self.observations.started(node, process_id, client);
        }
        let seeds = (0..nodes.min(3)).map(super::super::node::address).collect();
        self.command(node, Command::SetSeeds(seeds));
        self.begin_entities(node, process_id, revision);
        let most = self.tick_every();
        let phase = self.rng.time(Duration::ZERO, most);
        self.event_queue
            .after(phase, SimEvent::Tick { node, process_id });
    }

    pub(super) fn crash(&mut self, node: usize, with_host: bool) {
        let Some(process) = self.nodes[node].process.take() else {
            return;
        };
        self.nodes[node].host_gone = with_host;
        self.nodes[node].last_offset = process.core.offset();
        self.nodes[node].kept = (
            process.entity_replica.entities.clone(),
            process.entity_replica.revision,
        );
        self.note_losses(node, &process);
        for open in process.open.into_values() {
            for held in open.held {
                self.ledger.abandon(held);
            }
        }
        self.end_links(node, with_host);
    }

    fn leave(&mut self, node: usize) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        process.draining = true;
        let process_id = process.process_id;
        self.event_queue
            .after(Duration::ZERO, SimEvent::Leaving { node, process_id });
    }

    /// Drained, said, gone: one step of it each time.
    pub(super) fn leaving(&mut self, node: usize, process_id: u32) {
        let Some(process) = self.nodes[node].process_with_id(process_id) else {
            return;
        };
        match process.leaving {
            0 => {
                process.leaving = 1;
                self.command(node, Command::Drain);
            }
            1 if process.open.is_empty() && process.admissions.is_empty() => {
                process.leaving = 2;
                if self.health != DatabaseHealth::Well || self.nodes[node].without_store {
                    // Only its disk and the nodes that it reaches learn that it returns its leases.
                    self.note_killed(node);
                }
                self.command(node, Command::Leave);
            }
            1 => {}
            // What it had to say and to store has had half a second.
            2..7 => process.leaving += 1,
            _ => {
                self.store_last_usage(node);
                return self.crash(node, false);
            }
        }
        self.event_queue
            .after(LEAVING, SimEvent::Leaving { node, process_id });
    }

    fn pause(&mut self, node: usize, lasts: Duration) {
        let now = self.event_queue.now();
        let heal_at = self.scenario.heal_at;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.paused.is_some() {
            return;
        }
        process.paused = Some(now);
        let process_id = process.process_id;
        let until = (now + lasts).min(heal_at.max(now));
        self.event_queue
            .at(until, SimEvent::Resume { node, process_id });
        self.doubt_links(node);
        self.observations
            .disturb(node, until + Duration::from_secs(2));
    }

    pub(super) fn resume(&mut self, node: usize) {
        let now = self.event_queue.now();
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.paused.take().is_none() {
            return;
        }
        process.woke_at = Some(now);
        let waiting = std::mem::take(&mut process.waiting);
        // It reads counters by this time before it compares its clock with others.
        self.read_clock(node);
        for event in waiting {
            self.dispatch(event);
        }
    }

    fn cut(&mut self, is_cut: impl Fn(usize, usize) -> bool) {
        let now = self.event_queue.now();
        for from in 0..self.nodes.len() {
            for to in 0..self.nodes.len() {
                if from != to && is_cut(from, to) {
                    self.paths.cut(from, to, now);
                }
            }
        }
        for node in 0..self.nodes.len() {
            self.doubt_links(node);
            self.observations
                .disturb(node, self.scenario.heal_at + Duration::from_secs(40));
        }
    }

    fn revoke(&mut self, node: usize) {
        let now = self.event_queue.now();
        self.revocation += 1;
        let hash = format!("{:064x}", self.revocation);
        let change = Change {
            at: self.nodes[node].time(now).wall,
            actor: "admin".to_owned(),
            peer: "127.0.0.1".to_owned(),
            action: "revoke".to_owned(),
            kind: "virtual_key".to_owned(),
            name: format!("key-{}", self.revocation),
            before: None,
            after: None,
        };
        let Some(process) = self.nodes[node]
            .process
            .as_mut()
            .filter(|p| p.paused.is_none())
        else {
            return;
        };
        process.revoked.insert(hash.clone(), now);
        self.observations
            .revoked(hash.clone(), node, process.process_id);
        self.command(
            node,
            Command::Revoke {
                hash: hash.clone(),
                change,
            },
        );
        let reachable = self.linked_processes(node);
        let within = REVOKED_WITHIN + self.stream_slack();
        self.event_queue
            .after(within, SimEvent::RevocationDue { hash, reachable });
    }

    /// The processes that a node has a link to.
    fn linked_processes(&self, node: usize) -> Vec<(usize, u32)> {
        let links = self.links.of_node(node).iter();
        let links = links.filter_map(|number| self.links.link(*number));
        let others = links.map(|link| link.other(node));
        others
            .filter_map(|other| Some((other, self.nodes[other].process.as_ref()?.process_id)))
            .collect()
    }

    /// What a stream may need more than the delay of its path, when packets are lost.
    pub(in super::super) fn stream_slack(&self) -> Duration {
        let lossy = self.paths.network_conditions().loss > 0.0;
        self.paths.longest() * 4 + Duration::from_secs(if lossy { 4 } else { 0 })
    }

    fn noise(&mut self, node: usize) {
        for _ in 0..20 {
            let length = self.rng.index(200);
            let bytes: Vec<u8> = (0..length)
                .map(|_| self.rng.next().to_le_bytes()[0])
                .collect();
            self.event_queue.after(
                Duration::ZERO,
                SimEvent::Datagram {
                    node,
                    bytes: bytes.into(),
                },
            );
        }
    }
}
