//! One simulated machine: its clock, its address, and the process that runs on it, if one does.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterTable, Reservation, Timestamp};

use super::clock::{BEGIN, NodeClock};
use super::database::Client;
use super::entity_replica::{EntityMap, EntityReplica};
use super::ledger::LedgerReservation;
use super::links::ProcessId;
use super::load::{Gateway, Request};
use super::rng::SimRng;
use super::scenario::Scenario;
use super::world::{Admission, Queues, SimEvent};
use crate::config::{LeaseConfig, PartitionPolicy, Task, TaskScope};
use crate::core::{Core, CoreConfig, Now, StoreRequest};
use crate::heartbeat::KnownNodes;
use crate::lease_message::SavedLeases;
use crate::message::{CAP_VERSION_0_5, CAPABILITIES, WireCell};
use crate::origin::{NodeKey, Origin};

/// How long a change of a counter waits to be sent at most, near its limit.
pub(super) const SYNC: Duration = Duration::from_millis(100);

const GOSSIP_PORT: u16 = 10_101;
const LINK_PORT: u16 = 10_102;

/// Requests that wait for a process that stands still; more are refused by its kernel.
const MOST_WAITING: usize = 64;

/// Datagrams that wait for it.
const MOST_DATAGRAMS: usize = 256;

/// One machine.
#[derive(Debug)]
pub(super) struct SimNode {
    pub(super) key: NodeKey,
    pub(super) name: String,
    pub(super) region: String,
    pub(super) addr: SocketAddr,
    pub(super) clock: NodeClock,
    /// False for a node of version 0.5.
    pub(super) confirms_claims: bool,
    pub(super) max_cells: usize,
    pub(super) partition: PartitionPolicy,
    pub(super) leases: LeaseConfig,
    /// True while it does not reach the database.
    pub(super) without_store: bool,
    /// Whether nothing answers for it, not even its kernel.
    pub(super) host_gone: bool,
    pub(super) last_process_id: ProcessId,
    last_boot: u64,
    /// What its last process added to its clock.
    pub(super) last_offset: i64,
    /// The entities that its last process kept on its disk, and up to which revision.
    pub(super) kept: (EntityMap, u64),
    /// What its processes have written to the cell log.
    pub(super) cell_log: Vec<(Origin, WireCell)>,
    pub(super) known_nodes: KnownNodes,
    pub(super) saved_leases: SavedLeases,
    pub(super) disk_rng: SimRng,
    pub(super) process: Option<Process>,
}

/// One run of the gateway.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) process_id: ProcessId,
    pub(super) origin: Origin,
    pub(super) started: Duration,
    pub(super) core: Core,
    pub(super) table: Arc<CounterTable>,
    pub(super) gateway: Gateway,
    pub(super) open: BTreeMap<u64, OpenRequest>,
    /// Requests that wait for a lease, for a claim or in a queue.
    pub(super) admissions: BTreeMap<u64, Admission>,
    pub(super) queues: Queues,
    /// Requests that have ended or were refused a moment ago, and when.
    pub(super) ended: VecDeque<(Duration, Request)>,
    /// True while the event that flushes its claims is on the agenda.
    pub(super) will_flush: bool,
    /// Takes no new requests.
    pub(super) draining: bool,
    /// How far it has come with leaving.
    pub(super) leaving: u8,
    /// Since when it serves.
    pub(super) ready_at: Option<Duration>,
    /// Since when it stands still, and what waits meanwhile.
    pub(super) paused: Option<Duration>,
    pub(super) waiting: Vec<SimEvent>,
    /// When it last went on after that.
    pub(super) woke_at: Option<Duration>,
    pub(super) store: VecDeque<StoreRequest>,
    pub(super) store_busy: bool,
    /// Revocations in force, by hash.
    pub(super) revoked: BTreeMap<String, Duration>,
    /// Newest term of an outcome, by task and scope.
    pub(super) terms: BTreeMap<(String, String), u64>,
    pub(super) entity_replica: EntityReplica,
    /// What it settled lately: when, on which account, how much.
    pub(super) recent: VecDeque<(Duration, usize, u64)>,
    /// When the newest of its cells that somebody else has were sent.
    pub(super) told_at: Duration,
    /// By node: when the newest frame it got from there was sent.
    pub(super) heard: Vec<Duration>,
    /// What the database had when it started: account, epoch, amount.
    pub(super) at_start: Vec<(usize, i64, u64)>,
    /// The processes that served at that moment, and had all of it.
    pub(super) informed_peers: Vec<Origin>,
}

/// One request being served.
#[derive(Debug)]
pub(super) struct OpenRequest {
    pub(super) reservation: Reservation,
    pub(super) held: Vec<LedgerReservation>,
    pub(super) request: Request,
    pub(super) admitted_at: Duration,
}

impl SimNode {
    pub(super) fn new(number: usize, clock: NodeClock, key: NodeKey) -> Self {
        Self {
            partition: PartitionPolicy::default(),
            leases: LeaseConfig::default(),
            without_store: false,
            key,
            name: format!("node-{number:03}"),
            region: ["east", "west"][number % 2].to_owned(),
            addr: address(number),
            clock,
            confirms_claims: true,
            max_cells: crate::cell::MAX_CELLS,
            host_gone: false,
            last_process_id: 0,
            last_boot: 0,
            last_offset: 0,
            kept: Default::default(),
            cell_log: Vec::new(),
            known_nodes: KnownNodes::new(),
            saved_leases: SavedLeases::default(),
            disk_rng: SimRng::new(key.0 as u64),
            process: None,
        }
    }

    /// Starts a process.
    pub(super) fn start(
        &mut self,
        scenario: &Scenario,
        nodes: usize,
        configured: usize,
        seed: u64,
        now: Duration,
    ) -> &mut Process {
        self.last_process_id += 1;
        self.host_gone = false;
        self.last_boot = self.clock.wall(now).0.max(self.last_boot + 1);
        let origin = Origin {
            node: self.key,
            boot: self.last_boot,
        };
        let table = Arc::new(CounterTable::tracking());
        let gateway = Gateway::new(&scenario.load, scenario.queue_timeout, &table);
        let begin = Now {
            mono: Duration::ZERO,
            wall: self.clock.wall(now),
        };
        let mut core = Core::new(
            self.config(origin, configured),
            Arc::clone(&table),
            seed,
            begin,
        );
        core.restore_known_nodes(self.known_nodes.clone());
        core.restore_cells(self.cell_log.clone(), begin);
        core.restore_leases(self.saved_leases.clone(), begin);
        self.process.insert(Process {
            process_id: self.last_process_id,
            origin,
            started: now,
            core,
            table,
            gateway,
            open: BTreeMap::new(),
            admissions: BTreeMap::new(),
            ended: VecDeque::new(),
            queues: Queues::default(),
            will_flush: false,
            draining: false,
            leaving: 0,
            ready_at: None,
            informed_peers: Vec::new(),
            paused: None,
            waiting: Vec::new(),
            woke_at: None,
            store: VecDeque::new(),
            store_busy: false,
            revoked: BTreeMap::new(),
            terms: BTreeMap::new(),
            entity_replica: EntityReplica::default(),
            recent: VecDeque::new(),
            told_at: now,
            heard: vec![now; nodes],
            at_start: Vec::new(),
        })
    }

    fn config(&self, origin: Origin, nodes: usize) -> CoreConfig {
        CoreConfig {
            me: origin,
            name: self.name.clone(),
            cluster: "simulated".to_owned(),
            region: self.region.clone(),
            zone: String::new(),
            gossip: self.addr,
            grpc_port: LINK_PORT,
            build: "simulated".to_owned(),
            caps: if self.confirms_claims {
                CAPABILITIES
            } else {
                CAP_VERSION_0_5
            },
            suspicion: Duration::from_secs(10),
            failure_threshold: 3,
            sync_interval: SYNC,
            partition: self.partition,
            forget_after: Duration::from_secs(600),
            max_cells: self.max_cells,
            tasks: vec![
                task("prices", TaskScope::Cluster),
                task("models", TaskScope::Region),
            ],
            seeds_expected: true,
            are_nodes_ephemeral: false,
            configured_nodes: nodes as u64,
            leases: self.leases,
        }
    }

    pub(super) fn client(&self) -> Option<Client> {
        let process = self.process.as_ref()?;
        Some(Client {
            origin: process.origin,
            name: self.name.clone(),
            region: self.region.clone(),
            address: self.addr,
        })
    }

    /// The process of this life.
    pub(super) fn process_with_id(&mut self, process_id: ProcessId) -> Option<&mut Process> {
        self.process
            .as_mut()
            .filter(|process| process.process_id == process_id)
    }

    /// The time as its process sees it: the wall clock with the core's offset.
    pub(super) fn time(&self, now: Duration) -> Now {
        let process = self.process.as_ref();
        let started = process.map_or(Duration::ZERO, |process| process.started);
        let offset = process.map_or(self.last_offset, |process| process.core.offset());
        Now {
            mono: self.clock.mono(now, started),
            wall: Timestamp(self.clock.wall(now).0.saturating_add_signed(offset)),
        }
    }

    /// Milliseconds by which its cluster time is ahead of the true time.
    pub(super) fn cluster_time_ahead(&self, now: Duration) -> i64 {
        let truth = BEGIN + u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.time(now).wall.0.cast_signed() - truth.cast_signed()
    }
}

impl Process {
    /// Keeps what happens while it stands still, as far as a kernel would.
    pub(super) fn wait(&mut self, event: SimEvent) {
        let most = match &event {
            SimEvent::Arrival { .. } => MOST_WAITING,
            SimEvent::Datagram { .. } => MOST_DATAGRAMS,
            _ => usize::MAX,
        };
        let kind = std::mem::discriminant(&event);
        let same = self
            .waiting
            .iter()
            .filter(|other| std::mem::discriminant(*other) == kind);
        if most == usize::MAX || same.count() < most {
            self.waiting.push(event);
        }
    }
}

fn task(name: &str, scope: TaskScope) -> Task {
    Task {
        name: name.to_owned(),
        every: Duration::from_secs(5),
        scope,
        idempotent: false,
    }
}

/// Where a node gossips.
pub(super) fn address(number: usize) -> SocketAddr {
    let [high, low] = u16::try_from(number).unwrap_or(u16::MAX).to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, high, low)), GOSSIP_PORT)
}

/// The node at an address, whatever the port.
pub(super) fn at_address(addr: SocketAddr) -> Option<usize> {
    match addr.ip() {
        IpAddr::V4(ip) if ip.octets()[0] == 10 => Some(usize::from(u16::from_be_bytes([
            ip.octets()[2],
            ip.octets()[3],
        ]))),
        _ => None,
    }
}
