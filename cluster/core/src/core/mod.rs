//! The state machine of a cluster member, without I/O: inputs go in, effects come out.
//!
//! The same inputs at the same times with the same seed give the same effects. The core never waits, and no
//! input makes it panic. It owns everything that this node knows of other nodes: members, their cells, terms,
//! revocations and clocks. The counts of this process stay in the `CounterTable`. Failures are shown in the
//! view, and the operation is retried.

mod cell_log_sync;
mod claims;
mod clock;
mod counter_sync;
mod diagnose;
mod effect;
mod entity_sync;
mod folding;
mod handover;
mod heartbeats;
mod input;
mod leader_task;
mod lease_sync;
mod limits;
mod local_node;
mod partition;
mod peer_links;
mod ready;
mod revocation_sync;
mod round_trips;
mod status_view;
mod store_sync;
mod trust;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterTable, FairBalancer};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::cell_log_sync::CellLogSync;
use self::claims::Claims;
pub use self::claims::{ClaimInput, MIN_CLAIM_WAIT};
pub use self::clock::STEP_MS;
use self::clock::{ClockSync, LEAP_MS};
pub use self::counter_sync::cell_expiry::is_ahead;
use self::counter_sync::state::CounterSync;
pub use self::effect::{ClusterEvent, Diagnosis, Effect, StoreRequest};
use self::entity_sync::state::EntitySync;
use self::folding::Folding;
use self::handover::HandoverState;
use self::heartbeats::state::HeartbeatTable;
pub use self::input::{Command, Input, StoreReply};
use self::leader_task::state::LeaderTasks;
use self::limits::state::LimitEvaluator;
use self::local_node::LocalNode;
use self::partition::state::PartitionState;
use self::peer_links::AntiEntropy;
use self::peer_links::peer::Peer;
use self::ready::state::StartupState;
use self::revocation_sync::state::RevocationSync;
use self::round_trips::state::RoundTrips;
use self::store_sync::state::StoreSync;
use self::trust::Trust;
use crate::config::{LeaseConfig, PartitionPolicy, Task};
use crate::core::entity_sync::announce;
use crate::lease::{LeaseInput, Leases};
use crate::membership::{Identity, Membership, MembershipConfig};
use crate::message::{Frame, Hello, PROTOCOL};
use crate::origin::{NodeKey, Origin};
pub use crate::time::Now;
use crate::view::ClusterStats;

/// Longest time between two calls of [`Core::tick`].
pub const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub struct CoreConfig {
    pub me: Origin,
    pub name: String,
    /// The cluster's name.
    pub cluster: String,
    pub region: String,
    pub zone: String,
    /// The gossip address that other nodes use.
    pub gossip: SocketAddr,
    pub grpc_port: u16,
    pub build: String,
    /// Capability bits, such as `CAP_CLAIMS`.
    pub caps: u64,
    pub suspicion: Duration,
    pub failure_threshold: u32,
    pub sync_interval: Duration,
    pub partition: PartitionPolicy,
    pub leases: LeaseConfig,
    pub forget_after: Duration,
    /// The capacity of the table of cells.
    pub max_cells: usize,
    pub tasks: Vec<Task>,
    /// True if other nodes are expected. Otherwise the node does not wait for any.
    pub seeds_expected: bool,
    /// True if nodes come and go by design, so that a dead one is not expected back.
    pub are_nodes_ephemeral: bool,
    /// Number of nodes in the configuration, this one included.
    pub configured_nodes: u64,
}

/// Interval between two calls of [`Core::maintain`].
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);

/// A gap this long between two ticks means that this process was paused, which membership must know.
const LATE_TICK_GAP: Duration = Duration::from_millis(250);

/// After a gap this long between two ticks, the usage of other nodes is read from the store again.
const PAUSED_TICK_GAP: Duration = Duration::from_secs(1);

/// The state machine of one cluster member. It passes each input to the parts that it concerns, and
/// coordinates the steps that involve several parts.
#[derive(Debug)]
pub struct Core {
    local: LocalNode,
    anti_entropy: AntiEntropy,
    clock: ClockSync,
    counter_sync: CounterSync,
    limit_evaluator: LimitEvaluator,
    claims: Claims,
    leases: Leases,
    fair_balancer: FairBalancer,
    /// When `leases` last got the current view of the members.
    fleet_at: Option<Duration>,
    cell_log: CellLogSync,
    folding: Folding,
    handover: HandoverState,
    partition: PartitionState,
    heartbeats: HeartbeatTable,
    leader_tasks: LeaderTasks,
    revocations: RevocationSync,
    entity_sync: EntitySync,
    ready: StartupState,
    store_sync: StoreSync,
    round_trips: RoundTrips,
    trust: Trust,
    ticked: Duration,
    next_maintenance: Duration,
}

impl Core {
    /// Creates a member that knows no other node. `seed` determines its random choices.
    pub fn new(config: CoreConfig, counters: Arc<CounterTable>, seed: u64, now: Now) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mono = now.mono;
        let membership = Membership::new(
            config.identity(),
            MembershipConfig {
                suspicion: config.suspicion,
                failure_threshold: config.failure_threshold,
                seeds: Vec::new(),
                cluster: config.cluster.clone(),
            },
            rng.random(),
            mono,
        );
        Self {
            clock: ClockSync::new(),
            leases: Leases::new(
                config.leases,
                config.me,
                &config.name,
                Arc::clone(&counters),
            ),
            claims: Claims::new(config.me.node),
            fleet_at: None,
            fair_balancer: FairBalancer::new(Arc::clone(&counters)),
            counter_sync: CounterSync::new(config.me, counters, config.max_cells, mono),
            limit_evaluator: LimitEvaluator::new(),
            cell_log: CellLogSync::default(),
            folding: Folding::default(),
            handover: HandoverState::default(),
            partition: PartitionState::default(),
            heartbeats: HeartbeatTable::new(mono),
            leader_tasks: LeaderTasks::new(&config.tasks, &config.region),
            revocations: RevocationSync::default(),
            entity_sync: EntitySync::default(),
            ready: StartupState::new(mono),
            store_sync: StoreSync::new(mono),
            round_trips: RoundTrips::default(),
            trust: Trust::new(&config),
            ticked: mono,
            next_maintenance: mono,
            anti_entropy: AntiEntropy::new(mono),
            local: LocalNode {
                config,
                rng,
                membership,
                peers: BTreeMap::new(),
                effects: Vec::new(),
                figures: ClusterStats::default(),
                reached: BTreeMap::new(),
                draining: false,
                left: false,
                name_taken: None,
                members_changed: true,
                evaluate_all_limits: false,
            },
        }
    }

    pub fn handle(&mut self, input: Input, now: Now) {
        let now = self.remove_clock_step(now);
        match input {
            Input::Datagram(bytes) => self.local.membership.on_datagram(&bytes, now.mono),
            Input::ExchangeRequested { exchange, bytes } => {
                self.local.on_exchange_request(exchange, &bytes, now)
            }
            Input::ExchangeCompleted { to, result } => {
                self.on_exchange_response(to, result.as_deref().map_err(|error| *error), now);
            }
            Input::LinkUp { link, hello } => self.on_link_up(link, hello, now),
            Input::LinkDown { link, node } => self.on_link_down(link, node, now),
            Input::DialFailed { node, refused } => self.local.dial_failed(node, refused, now),
            Input::Frame { link, node, frame } => self.on_frame(link, node, frame, now),
            Input::Probed { node, outcome } => {
                self.local
                    .membership
                    .on_link_probed(node, outcome, now.mono);
            }
            Input::Store(reply) => self.on_store_reply(reply, now),
            Input::CellsLogged { ok } => self.cell_log.on_written(ok, now.mono),
            Input::Claim(input) => self.on_claim_input(input, now),
            Input::Lease(input) => self.on_lease_input(input, now),
            Input::HandoverLog { batches, is_last } => self.handover.on_handover_log(
                &batches,
                is_last,
                now,
                &mut self.store_sync,
                &mut self.counter_sync,
                &mut self.local,
            ),
            Input::EntitiesRead { revision } => self.entity_sync.entities_read(revision),
            Input::Command(command) => self.run_command(command, now),
        }
        self.apply_membership_effects(now);
    }

    fn run_command(&mut self, command: Command, now: Now) {
        match command {
            Command::SetSeeds(seeds) => self.set_listed_seeds(seeds),
            Command::SetConfigured { nodes } => self.set_listed_nodes(nodes),
            Command::Announce(entities) => announce(entities, &mut self.local),
            Command::Revoke { hash, change } => {
                self.revocations.revoke(&hash, &change, &mut self.local)
            }
            Command::RevocationApplied { hash } => {
                self.revocations.revocation_applied(&hash, &mut self.local)
            }
            Command::RevocationPersisted { hash } => self.revocations.revocation_persisted(&hash),
            Command::Applied { revision } => self.entity_sync.on_applied(revision, &mut self.local),
            Command::Configuration(mark) => {
                self.entity_sync.set_configuration(mark, &mut self.local)
            }
            Command::Broadcast(notice) => self.local.send_all(&Frame::Notice(notice), None),
            Command::Notify(notice) => self.local.send_region(&Frame::Notice(notice)),
            Command::MergeSiteCells(cells) => {
                self.counter_sync
                    .on_stored_cells(&cells, now, &mut self.local)
            }
            Command::ReportBound(bound) => drop(self.local.reached.insert(bound, now.mono)),
            Command::Drain => self.drain(now),
            Command::Leave => self.leave(now),
            Command::Diagnose { id } => self.diagnose(id, now),
            Command::TaskDone(outcome) => {
                self.leader_tasks.task_done(outcome, now, &mut self.local)
            }
            Command::TaskFailed { task, term } => self.leader_tasks.task_failed(&task, term, now),
        }
    }

    /// Does everything that is due. Must be called at least every [`TICK`].
    pub fn tick(&mut self, now: Now) {
        let now = self.remove_clock_step(now);
        let passed = now.mono.saturating_sub(self.ticked);
        self.ticked = now.mono;
        if passed >= LATE_TICK_GAP {
            self.local.membership.note_lateness(passed, now.mono);
            // Data that arrived during the pause is still unread, so the pause does not count as silence of a
            // link.
            let links = self.local.peers.values_mut().filter_map(Peer::link_mut);
            links.for_each(|link| link.excuse_silence(passed, now.mono));
            self.resume_claims(now);
        }
        if passed >= PAUSED_TICK_GAP {
            self.store_sync.note_pause(now.mono);
            self.local.evaluate_all_limits = true;
        }
        self.local.membership.tick(now.mono);
        self.apply_membership_effects(now);
        if self.local.left {
            // After a handover, the process still serves the connections that it has.
            self.counter_sync.collect(now.wall);
            self.tick_claims(now);
            return self.tick_leases(now);
        }
        if self.clock.slew(passed) >= LEAP_MS && self.ready.knows_clock() {
            self.resync_all(now);
            self.leader_tasks.postpone_sealing(now.mono);
        }
        if now.mono >= self.next_maintenance {
            self.next_maintenance = now.mono + MAINTENANCE_INTERVAL;
            self.maintain(now);
        }
        self.sync_cells(now);
        self.evaluate_limits(now);
        self.tick_claims(now);
        self.cell_log
            .poll_cell_log(now, &mut self.counter_sync, &mut self.local);
        self.tick_leases(now);
    }

    fn maintain(&mut self, now: Now) {
        self.release_held_frames(now);
        self.watch_other_databases(now);
        self.update_partition(now);
        self.clock.trust_own_clock(&self.local);
        self.update_clock_readiness(now);
        self.counter_sync.watch_predecessors(&[], &self.local);
        self.update_readiness(now);
        self.maintain_quota_record(now);
        self.maintain_links(now);
        self.entity_sync
            .request_missing_entities(now, &mut self.local);
        self.leader_tasks
            .run_leader_tasks(now, &self.ready, &self.heartbeats, &mut self.local);
        self.leader_tasks.verify_outcomes(now, &mut self.local);
        self.balance_fair_limits(now);
        self.poll_store(now);
        self.propose_fold(now);
        self.local.forget_peers(&self.heartbeats, now);
        self.round_trips.poll_round_trips(now, &mut self.local);
        self.apply_membership_effects(now);
    }

    fn balance_fair_limits(&mut self, now: Now) {
        let is_unreachable = |peer| self.partition.is_unreachable(NodeKey(peer));
        self.fair_balancer.keep_reports(is_unreachable, now.mono);
        let blocked = |counter: &Counter| self.leases.unreachable_amount(counter.text());
        for report in self.fair_balancer.run_rounds(now.wall, now.mono, blocked) {
            self.local.send_all(&Frame::Demand(report), None);
        }
    }

    /// Returns the pending effects, in the order in which to apply them.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.local.effects)
    }

    /// Returns the first frame that this node sends on a link.
    pub fn hello(&self) -> Hello {
        Hello {
            origin: self.local.config.me,
            name: self.local.config.name.clone(),
            cluster: self.local.config.cluster.clone(),
            region: self.local.config.region.clone(),
            zone: self.local.config.zone.clone(),
            build: self.local.config.build.clone(),
            proto_min: PROTOCOL,
            proto_max: PROTOCOL,
            caps: self.local.config.caps,
            grpc_port: self.local.config.grpc_port,
        }
    }

    /// Returns the milliseconds to add to the wall clock to get cluster time.
    pub fn offset(&self) -> i64 {
        self.clock.offset_ms()
    }

    /// Returns the latest cluster time at which counters were read.
    #[cfg(test)]
    pub(crate) fn newest_time(&self) -> policy::Timestamp {
        self.clock.newest
    }

    #[cfg(test)]
    pub(crate) fn settled_in(&self, origin: Origin, counter: &str, epoch: i64) -> u64 {
        self.counter_sync.settled_in(origin, counter, epoch)
    }

    /// Returns `now` without any sudden jump of the wall clock, and logs such a jump.
    fn remove_clock_step(&mut self, now: Now) -> Now {
        let (now, step) = self.clock.remove_clock_step(now);
        if step != 0 {
            tracing::warn!(
                ms = step,
                "the wall clock jumped: check the time synchronization of this host"
            );
            let links = self.local.peers.values_mut().filter_map(Peer::link_mut);
            links.for_each(|link| link.shift_clock(step));
        }
        now
    }

    fn drain(&mut self, now: Now) {
        if !std::mem::replace(&mut self.local.draining, true) {
            self.local.membership.announce_drain();
            self.local.send_all(&crate::message::Frame::Drain, None);
            self.leader_tasks.release_terms(&mut self.local);
            self.on_lease_input(LeaseInput::Drain, now);
            self.local.members_changed = true;
        }
    }

    fn leave(&mut self, now: Now) {
        // Publish the latest counts first, so that a peer has them when it learns that this node has left.
        self.publish_all(now);
        // Without an earlier drain this is a handover, and the process keeps its leases for its open
        // connections.
        if self.local.draining {
            self.tick_leases(now);
            self.on_lease_input(LeaseInput::Close, now);
        }
        self.cell_log
            .write_cell_log(now, &mut self.counter_sync, &mut self.local);
        self.drain(now);
        self.store_sync
            .flush_last(now.mono, &self.counter_sync, &mut self.local);
        self.local.request_store(StoreRequest::FinalHeartbeat);
        self.store_sync
            .flush_all_again(now.mono, &self.counter_sync, &mut self.local);
        self.round_trips.end_round_trips(&mut self.local);
        self.local.membership.leave(now.mono);
        self.local.left = true;
    }
}

impl CoreConfig {
    fn identity(&self) -> Identity {
        Identity {
            addr: self.gossip,
            bump: 0,
            node: self.me.node,
            boot: self.me.boot,
            name: self.name.clone(),
            grpc_port: self.grpc_port,
            proto_min: PROTOCOL,
            proto_max: PROTOCOL,
            caps: self.caps,
            region: self.region.clone(),
            zone: self.zone.clone(),
        }
    }
}
