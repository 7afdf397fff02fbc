//! The state machine of a cluster member, without I/O: inputs go in, effects come out.
//!
//! The same inputs at the same times with the same seed give the same effects. The core never
//! waits, and no input makes it panic. It owns everything that this node knows of the others:
//! members, their cells, terms, revocations and clocks. The counts of this process stay in the
//! `CounterTable`. Failures are shown in the view, and the operation is retried.

mod cell_log_sync;
mod clock;
mod counter_sync;
mod diagnose;
mod effect;
mod entity_sync;
mod handover;
mod heartbeats;
mod input;
mod leader_task;
mod lease_sync;
mod limits;
mod partition;
mod peer_links;
mod ready;
mod revocation_sync;
mod round_trips;
mod status_view;
mod store_sync;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use policy::CounterTable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::cell_log_sync::CellLogSync;
pub use self::clock::STEP_MS;
use self::clock::{ClockSync, LEAP_MS};
pub use self::counter_sync::cell_expiry::is_ahead;
use self::counter_sync::state::CounterSync;
pub use self::effect::{ClusterEvent, Diagnosis};
pub use self::effect::{Effect, StoreRequest};
use self::entity_sync::state::EntitySync;
use self::handover::HandoverState;
use self::heartbeats::state::HeartbeatTable;
pub use self::input::Command;
pub use self::input::{Input, StoreReply};
use self::leader_task::state::LeaderTasks;
use self::limits::state::LimitEvaluator;
use self::partition::state::PartitionState;
use self::peer_links::peer::Peer;
use self::ready::state::StartupState;
use self::revocation_sync::state::RevocationSync;
use self::round_trips::state::RoundTrips;
use self::store_sync::state::StoreSync;
use crate::config::{LeaseConfig, PartitionPolicy, Task};
use crate::leader_election::LeaderElection;
use crate::lease::{LeaseInput, Leases};
use crate::membership::{Identity, Membership, MembershipConfig};
use crate::message::{CAP_HOLDS, Frame, Hello, PROTOCOL_MIN};
use crate::origin::{NodeKey, Origin};
pub use crate::time::Now;
use crate::view::ClusterStats;

/// Longest time between two calls of [`Core::tick`].
pub const TICK: Duration = Duration::from_millis(10);

/// The configuration of a [`Core`].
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
    pub proto_max: u8,
    /// Capability bits, such as `CAP_HOLDS`.
    pub caps: u64,
    pub suspicion: Duration,
    pub failure_threshold: u32,
    pub sync_interval: Duration,
    pub partition: PartitionPolicy,
    pub leases: LeaseConfig,
    pub forget_after: Duration,
    pub tasks: Vec<Task>,
    /// True if other nodes are expected. Otherwise the node does not wait for any.
    pub seeds_expected: bool,
    /// Number of nodes in the configuration, this one included.
    pub configured_nodes: u64,
}

/// Interval between two calls of [`Core::maintain`].
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);

/// After a gap this long between two ticks, membership is informed that this node did not run.
const LATE: Duration = Duration::from_millis(250);

/// After a gap this long, the usage of other nodes is read from the store: they may be paused now.
const PAUSED: Duration = Duration::from_secs(1);

/// The state machine of one member.
#[derive(Debug)]
pub struct Core {
    config: CoreConfig,
    rng: StdRng,
    membership: Membership,
    clock: ClockSync,
    counter_sync: CounterSync,
    limit_evaluator: LimitEvaluator,
    evaluate_all_limits: bool,
    leases: Leases,
    /// When the leases were last told about the members.
    fleet_at: Option<Duration>,
    cell_log: CellLogSync,
    handover: HandoverState,
    peers: BTreeMap<NodeKey, Peer>,
    partition: PartitionState,
    heartbeats: HeartbeatTable,
    leaders: LeaderElection,
    members_changed: bool,
    leader_tasks: LeaderTasks,
    revocations: RevocationSync,
    entity_sync: EntitySync,
    ready: StartupState,
    store_sync: StoreSync,
    round_trips: RoundTrips,
    figures: ClusterStats,
    draining: bool,
    left: bool,
    name_taken: Option<Origin>,
    ticked: Duration,
    next_maintenance: Duration,
    next_digest: Duration,
    hurried_digests: u32,
    next_relay_request: Duration,
    effects: Vec<Effect>,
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
            membership,
            clock: ClockSync::new(),
            leases: Leases::new(
                config.leases,
                config.me,
                &config.name,
                Arc::clone(&counters),
            ),
            fleet_at: None,
            counter_sync: CounterSync::new(config.me, counters, mono),
            limit_evaluator: LimitEvaluator::new(),
            evaluate_all_limits: false,
            cell_log: CellLogSync::default(),
            handover: HandoverState::default(),
            peers: BTreeMap::new(),
            partition: PartitionState::default(),
            heartbeats: HeartbeatTable::new(mono),
            leaders: LeaderElection::new(),
            members_changed: true,
            leader_tasks: LeaderTasks::new(&config.tasks, &config.region),
            revocations: RevocationSync::default(),
            entity_sync: EntitySync::default(),
            ready: StartupState::new(mono),
            store_sync: StoreSync::new(mono),
            round_trips: RoundTrips::default(),
            figures: ClusterStats::default(),
            draining: false,
            left: false,
            name_taken: None,
            ticked: mono,
            next_maintenance: mono,
            next_digest: mono + peer_links::DIGEST_EVERY,
            hurried_digests: 0,
            next_relay_request: mono,
            effects: Vec::new(),
            rng,
            config,
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Now) {
        let now = self.remove_clock_step(now);
        match input {
            Input::Datagram(bytes) => self.membership.on_datagram(&bytes, now.mono),
            Input::ExchangeRequested { exchange, bytes } => {
                self.on_exchange_request(exchange, &bytes, now)
            }
            Input::ExchangeCompleted { to, result } => {
                self.on_exchange_response(to, result.as_deref().map_err(|error| *error), now);
            }
            Input::LinkUp { link, hello } => self.on_link_up(link, hello, now),
            Input::LinkDown { link, node } => self.on_link_down(link, node, now),
            Input::DialFailed { node, refused } => self.dial_failed(node, refused, now),
            Input::Frame { link, node, frame } => self.on_frame(link, node, frame, now),
            Input::Probed { node, outcome } => {
                self.membership.on_link_probed(node, outcome, now.mono);
            }
            Input::Store(reply) => self.on_store_reply(reply, now),
            Input::CellsLogged { ok } => self.cell_log.on_written(ok, now.mono),
            Input::Lease(input) => self.on_lease_input(input, now),
            Input::HandoverLog { batches, is_last } => self.on_handover_log(&batches, is_last, now),
            Input::EntitiesRead { revision } => self.entities_read(revision),
            Input::Command(command) => self.run_command(command, now),
        }
        self.apply_membership_effects(now);
    }

    fn run_command(&mut self, command: Command, now: Now) {
        match command {
            Command::SetSeeds(seeds) => {
                self.ready.note_seeds();
                self.membership.set_seeds(&seeds);
            }
            Command::SetConfigured { nodes } => {
                self.config.configured_nodes = nodes;
                self.config.seeds_expected = nodes > 1;
            }
            Command::Announce(entities) => self.announce(entities),
            Command::Revoke { hash, change } => self.revoke(&hash, &change),
            Command::RevocationApplied { hash } => self.revocation_applied(&hash),
            Command::RevocationPersisted { hash } => self.revocation_persisted(&hash),
            Command::Applied { revision } => self.on_applied(revision),
            Command::Configuration(mark) => self.set_configuration(mark),
            Command::Notify(notice) => self.send_region(&Frame::Notice(notice)),
            Command::Drain => self.drain(now),
            Command::Leave => self.leave(now),
            Command::Diagnose { id } => self.diagnose(id, now),
            Command::TaskDone(outcome) => self.task_done(outcome, now),
            Command::TaskFailed { task, term } => self.task_failed(&task, term, now),
        }
    }

    /// Does everything that is due. Must be called at least every [`TICK`].
    pub fn tick(&mut self, now: Now) {
        let now = self.remove_clock_step(now);
        let passed = now.mono.saturating_sub(self.ticked);
        self.ticked = now.mono;
        if passed >= LATE {
            self.membership.note_lateness(passed, now.mono);
            // Data that arrived meanwhile is still unread, so it does not count as silence of a
            // link.
            let links = self.peers.values_mut().filter_map(Peer::link_mut);
            links.for_each(|link| link.excuse_silence(passed, now.mono));
        }
        if passed >= PAUSED {
            self.store_sync.note_pause(now.mono);
            self.evaluate_all_limits = true;
        }
        self.membership.tick(now.mono);
        self.apply_membership_effects(now);
        if self.left {
            // After a handover, the process still serves the connections that it has.
            self.counter_sync.collect(now.wall);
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
        self.poll_cell_log(now);
        self.tick_leases(now);
    }

    fn maintain(&mut self, now: Now) {
        self.update_partition(now);
        self.trust_own_clock();
        self.update_clock_readiness(now);
        self.watch_predecessors(&[]);
        self.update_readiness(now);
        self.maintain_quota_record(now);
        let holds = self.lacking(CAP_HOLDS).is_empty();
        self.counter_sync.set_holds(holds, self.config.me, now.wall);
        self.maintain_links(now);
        self.request_missing_entities(now);
        self.run_leader_tasks(now);
        self.verify_outcomes(now);
        self.poll_store(now);
        self.forget_peers();
        self.poll_round_trips(now);
        self.apply_membership_effects(now);
    }

    /// Returns the pending effects, in the order in which to apply them.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns the first frame that this node sends on a link.
    pub fn hello(&self) -> Hello {
        Hello {
            origin: self.config.me,
            name: self.config.name.clone(),
            cluster: self.config.cluster.clone(),
            region: self.config.region.clone(),
            zone: self.config.zone.clone(),
            build: self.config.build.clone(),
            proto_min: PROTOCOL_MIN,
            proto_max: self.config.proto_max,
            caps: self.config.caps,
            grpc_port: self.config.grpc_port,
        }
    }

    /// Returns the milliseconds to add to the wall clock to get cluster time.
    pub fn offset(&self) -> i64 {
        self.clock.offset_ms()
    }

    /// Returns the newest time by which counters were read.
    #[cfg(test)]
    pub(crate) fn newest_time(&self) -> policy::Timestamp {
        self.clock.newest
    }

    #[cfg(test)]
    pub(crate) fn settled_in(&self, origin: Origin, counter: &str, epoch: i64) -> u64 {
        self.counter_sync.settled_in(origin, counter, epoch)
    }

    /// Removes a step of the wall clock from `now`.
    fn remove_clock_step(&mut self, now: Now) -> Now {
        let (now, step) = self.clock.remove_clock_step(now);
        if step != 0 {
            tracing::warn!(
                ms = step,
                "the wall clock jumped: check the time synchronization of this host"
            );
            let links = self.peers.values_mut().filter_map(Peer::link_mut);
            links.for_each(|link| link.shift_clock(step));
        }
        now
    }

    fn drain(&mut self, now: Now) {
        if !std::mem::replace(&mut self.draining, true) {
            self.membership.announce_drain();
            self.send_all(&crate::message::Frame::Drain, None);
            self.release_terms();
            self.on_lease_input(LeaseInput::Drain, now);
            self.members_changed = true;
        }
    }

    fn leave(&mut self, now: Now) {
        // The latest counts come first, so that a node that knows of the end has them.
        self.publish_all(now);
        // Without a drain before, another process of this node takes over, and this one goes on serving.
        if self.draining {
            self.tick_leases(now);
            self.on_lease_input(LeaseInput::Close, now);
        }
        self.write_cell_log(now);
        self.drain(now);
        self.flush_last(now.mono);
        self.request_store(StoreRequest::FinalHeartbeat);
        self.flush_all_again(now.mono);
        self.end_round_trips();
        self.membership.leave(now.mono);
        self.left = true;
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
            proto_min: PROTOCOL_MIN,
            proto_max: self.proto_max,
            caps: self.caps,
            region: self.region.clone(),
            zone: self.zone.clone(),
        }
    }
}
