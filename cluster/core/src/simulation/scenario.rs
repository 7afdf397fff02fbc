//! What a seed means: the size of a cluster, its clocks, its network, its load, and the list of what
//! goes wrong in it. All of it is data, so that a run can be told, repeated and made smaller.

use std::ops::Range;
use std::time::Duration;

use policy::{Enforcement, OnTight};

use super::load::{LimitOwner, LimitSpec, Load};
use super::network_conditions::NetworkConditions;
use super::rng::SimRng;
use crate::config::{LeaseConfig, PartitionPolicy};

/// One run.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    /// Drift in parts per million and milliseconds ahead, by node.
    pub(super) clocks: Vec<(i64, i64)>,
    /// How far away from the others, by node.
    pub(super) distances: Vec<Duration>,
    pub(super) network_conditions: NetworkConditions,
    /// So many nodes, the last ones, confirm no claims, like those of version 0.5.
    pub(super) without_claims: usize,
    /// When each node starts for the first time, after those of the beginning.
    pub(super) joins_at: Vec<Duration>,
    /// True if the nodes run at half speed.
    pub(super) is_busy: bool,
    /// False if only what was admitted is judged, and not how the cluster recovers.
    pub(super) judges_recovery: bool,
    /// What limits give while nodes are unreachable.
    pub(super) partition: PartitionPolicy,
    pub(super) leases: LeaseConfig,
    /// What every limit does near its end.
    pub(super) on_tight: OnTight,
    /// How long a request without room waits in a queue.
    pub(super) queue_timeout: Duration,
    /// True if the network and the database always work, so that I11 and all of I12 apply.
    pub(super) judges_refusals: bool,
    pub(super) load: Load,
    /// If there are any, requests come only in these times, and go to these nodes.
    pub(super) bursts: Vec<(Range<Duration>, usize)>,
    /// So many requests come to a node at the same moment.
    pub(super) together: u32,
    /// By time.
    pub(super) operations: Vec<(Duration, Operation)>,
    /// When the network is whole again, nothing is paused and the database is well.
    pub(super) heal_at: Duration,
    /// When no more requests come.
    pub(super) idle_at: Duration,
    /// Something done wrong on purpose, to see that it is noticed.
    pub(super) injected_bug: Option<InjectedBug>,
}

/// What a test of the rules does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InjectedBug {
    /// No cell gets from one node to another.
    LoseCells,
    /// The database says that it has stored cells, and has not.
    ForgetCells,
    /// It gives every term to whoever asks, and none is larger than another.
    OneTermForAll,
    /// Nodes serve as soon as they run.
    ServeAtOnce,
    /// Revocations stay where they are made.
    LoseRevocations,
    /// What peers push is used though something before it is missing.
    SkipEntities,
    /// Nodes tell that no limit can be passed.
    TellNothing,
    /// Each node has the whole of every strict limit.
    PassStrict,
    /// The database ignores leases that are recalled, or returned at a shutdown.
    IgnoreReturns,
}

/// One thing that happens to the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operation {
    /// The process is killed. With its host, nothing answers for it; else its port refuses.
    Crash {
        node: usize,
        with_host: bool,
    },
    /// A process is started if there is none, with the node's key or as a stranger.
    Start {
        node: usize,
        keeps_key: bool,
    },
    /// A pod with a new name and an empty disk is started if there is no process.
    Replace {
        node: usize,
    },
    /// It tells the others, serves what it has, and goes.
    Leave {
        node: usize,
    },
    /// The process stands still, its kernel does not.
    Pause {
        node: usize,
        lasts: Duration,
    },
    StepClock {
        node: usize,
        by_ms: i64,
    },
    /// Nothing gets from one to the other; the way back works.
    CutOneWay {
        from: usize,
        to: usize,
    },
    /// Nodes of different sides do not reach each other.
    PartitionNetwork {
        groups: Vec<u8>,
    },
    /// A node reaches neither the others nor the database.
    CutOff {
        node: usize,
    },
    /// A node does not reach the database.
    LoseStore {
        node: usize,
    },
    BackUp,
    /// The database has the cells and leases of the last backup.
    Restore,
    /// Each node reaches its two neighbours only.
    Ring,
    /// Every path works again; the weather stays.
    Reconnect,
    /// All links of a node break at once.
    BreakLinks {
        node: usize,
    },
    NetworkConditions(NetworkConditions),
    Database(DatabaseHealth),
    /// A virtual key is revoked at a node.
    Revoke {
        node: usize,
    },
    /// An entity is written at a node.
    Write {
        node: usize,
    },
    /// Bytes that no member has sent.
    Noise {
        node: usize,
    },
}

/// How the database is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum DatabaseHealth {
    Well,
    /// Everything takes this much longer.
    Slow(Duration),
    /// Nothing gets in.
    Down,
    /// What gets in is done, but every other answer is lost.
    LosesAnswers,
}

/// When the first fault may come: by then a cluster has formed.
const FIRST_FAULT: Duration = Duration::from_secs(6);

impl Scenario {
    /// Of 100 seeds in a row 50 have 3 nodes, 35 have 10, 14 have 30, and 1 has 100.
    pub(super) fn from_seed(seed: u64) -> Self {
        let mut rng = SimRng::new(seed);
        let (nodes, faulty, faults) = match seed % 100 {
            0..50 => (3, 30, 8),
            50..85 => (10, 24, 8),
            85..99 => (30, 14, 6),
            _ => (100, 8, 5),
        };
        let heal_at = FIRST_FAULT + Duration::from_secs(faulty);
        let network_conditions = random_network_conditions(&mut rng);
        let mut operations =
            random_operations(&mut rng, nodes, faults, heal_at, network_conditions);
        operations.extend(random_writes(seed, nodes, heal_at));
        operations.sort_by_key(|(at, _)| *at);
        Self {
            seed,
            clocks: (0..nodes).map(|_| random_clock(&mut rng)).collect(),
            distances: random_distances(&mut rng, nodes),
            network_conditions,
            without_claims: if seed % 7 == 3 { nodes / 2 } else { 0 },
            joins_at: vec![Duration::ZERO; nodes],
            partition: match seed % 2 {
                0 => PartitionPolicy::Available,
                _ => PartitionPolicy::Share,
            },
            is_busy: false,
            judges_recovery: true,
            leases: LeaseConfig::default(),
            on_tight: OnTight::Refuse,
            queue_timeout: Duration::ZERO,
            judges_refusals: false,
            load: Load::random(&mut rng, nodes),
            operations,
            heal_at,
            idle_at: heal_at + Duration::from_secs(4),
            bursts: Vec::new(),
            together: 1,
            injected_bug: None,
        }
    }

    /// Three nodes with strict limits only, and many faults in a short time. In every second run a
    /// fourth one joins meanwhile.
    pub(super) fn strict(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0x57c1);
        let nodes = 3 + (seed % 2) as usize;
        let heal_at = FIRST_FAULT + Duration::from_secs(12);
        let network_conditions = random_network_conditions(&mut rng);
        let mut operations = random_operations(&mut rng, nodes, 8, heal_at, network_conditions);
        // One node of three cannot tell that the others are gone.
        operations.extend((0..nodes).map(|node| {
            let keeps_key = true;
            (heal_at, Operation::Start { node, keeps_key })
        }));
        operations.sort_by_key(|(at, _)| *at);
        let load = Load::strict(&mut rng, nodes);
        let mut joins_at = vec![Duration::ZERO; nodes];
        if nodes > 3 {
            joins_at[3] = rng.time(Duration::from_secs(4), heal_at);
            operations.retain(|(at, what)| {
                *at >= joins_at[3] || !matches!(what, Operation::Start { node: 3, .. })
            });
        }
        Self {
            joins_at,
            clocks: (0..nodes).map(|_| random_clock(&mut rng)).collect(),
            network_conditions,
            is_busy: !seed.is_multiple_of(4),
            operations,
            idle_at: heal_at + Duration::from_secs(4),
            ..Self::without_faults(seed, nodes, load, heal_at)
        }
    }

    /// Like [`Self::strict`], and nodes are killed that no other one can answer for: one that is cut
    /// off, or several at once. Some of them lose their disks. Every fifth run has limits per day.
    pub(super) fn crashes(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0xc4a5);
        let mut scenario = Self::strict(seed ^ (1 << 40));
        let at = rng.time(FIRST_FAULT, Duration::from_secs(13));
        let first = rng.index(3);
        if rng.gen_bool(0.6) {
            let cut_at = at - rng.time(Duration::ZERO, Duration::from_secs(5));
            let back = at + rng.time(Duration::ZERO, Duration::from_secs(4));
            let cut = Operation::CutOff { node: first };
            let faults = [(cut_at, cut), (back, Operation::Reconnect)];
            scenario.operations.extend(faults);
        }
        for node in (first..)
            .take(*rng.pick(&[1, 1, 2, 3]))
            .map(|node| node % 3)
        {
            let (with_host, keeps_key) = (rng.gen_bool(0.5), rng.gen_bool(0.7));
            let back = at + rng.time(Duration::from_millis(200), Duration::from_secs(4));
            scenario.operations.extend([
                (at, Operation::Crash { node, with_host }),
                (back, Operation::Start { node, keeps_key }),
            ]);
        }
        scenario.operations.sort_by_key(|(at, _)| *at);
        if seed.is_multiple_of(5) {
            scenario.use_long_windows(&mut rng);
        }
        scenario
    }

    /// Makes the limits daily ones.
    pub(super) fn use_long_windows(&mut self, rng: &mut SimRng) {
        self.load = Load::strict_long(rng, self.clocks.len());
        // The day's limits are used up within the run.
        for limit in &mut self.load.limits[..2] {
            limit.amount /= 3;
        }
    }

    /// Bursts on changing nodes over several sliding windows, with pauses in which leases
    /// are returned. Every second run has faults.
    pub(super) fn bursts(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0xb075);
        let mut scenario = Self::strict(seed ^ (1 << 41));
        let (nodes, lasts) = (scenario.clocks.len(), Duration::from_secs(200));
        let later = rng.time(Duration::ZERO, lasts - scenario.heal_at);
        scenario
            .operations
            .iter_mut()
            .for_each(|(at, _)| *at += later);
        scenario.operations.retain(|_| seed % 4 >= 2);
        scenario.joins_at.fill(Duration::ZERO);
        (scenario.heal_at, scenario.idle_at) = (lasts, lasts);
        let every = *rng.pick(&["15s", "30s"]);
        scenario.load.limits = vec![LimitSpec {
            enforcement: Enforcement::Strict,
            ..LimitSpec::requests(LimitOwner::Team, every, 60.0)
        }];
        let mut at = Duration::ZERO;
        while at < lasts {
            let end = at + rng.time(Duration::from_millis(200), Duration::from_secs(3));
            scenario.bursts.push((at..end, rng.index(nodes)));
            at = end + Duration::from_secs(*rng.pick(&[0, 0, 0, 0, 3, 10, 25, 70]));
        }
        scenario
    }

    /// Some nodes are away for longer than their leases last, and return.
    pub(super) fn lost_nodes(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0x105e);
        let nodes = 3 + (seed % 2) as usize;
        let heal_at = Duration::from_secs(60);
        let network_conditions = random_network_conditions(&mut rng);
        let mut operations = random_operations(&mut rng, nodes, 2, heal_at, network_conditions);
        for _ in 0..rng.between(1, 2) {
            let node = rng.index(nodes);
            let at = rng.time(FIRST_FAULT, Duration::from_secs(20));
            let back = at + rng.time(Duration::from_secs(10), Duration::from_secs(38));
            let lasts = back - at;
            let (fault, end) = match rng.below(4) {
                0 => (Operation::Pause { node, lasts }, None),
                1 => {
                    let (with_host, keeps_key) = (rng.gen_bool(0.5), rng.gen_bool(0.7));
                    let start = Operation::Start { node, keeps_key };
                    (Operation::Crash { node, with_host }, Some(start))
                }
                _ => (Operation::CutOff { node }, Some(Operation::Reconnect)),
            };
            operations.push((at, fault));
            operations.extend(end.map(|end| (back, end)));
        }
        let keeps_key = true;
        let starts = (0..nodes).map(|node| (heal_at, Operation::Start { node, keeps_key }));
        operations.extend(starts);
        operations.sort_by_key(|(at, _)| *at);
        let load = Load::strict_long(&mut rng, nodes);
        Self {
            clocks: (0..nodes).map(|_| random_clock(&mut rng)).collect(),
            network_conditions,
            is_busy: !seed.is_multiple_of(4),
            operations,
            idle_at: heal_at + Duration::from_secs(4),
            ..Self::without_faults(seed, nodes, load, heal_at)
        }
    }

    /// Nothing goes wrong: what figures are measured with.
    pub(super) fn without_faults(seed: u64, nodes: usize, load: Load, lasts: Duration) -> Self {
        Self {
            seed,
            clocks: vec![(0, 0); nodes],
            distances: vec![Duration::ZERO; nodes],
            network_conditions: NetworkConditions::LOCAL,
            without_claims: 0,
            joins_at: vec![Duration::ZERO; nodes],
            partition: PartitionPolicy::Share,
            is_busy: false,
            judges_recovery: true,
            leases: LeaseConfig::default(),
            on_tight: OnTight::Refuse,
            queue_timeout: Duration::ZERO,
            judges_refusals: false,
            load,
            operations: Vec::new(),
            heal_at: lasts,
            idle_at: lasts,
            bursts: Vec::new(),
            together: 1,
            injected_bug: None,
        }
    }

    /// Without one of its operations.
    pub(super) fn without(&self, operation: usize) -> Self {
        let mut smaller = self.clone();
        smaller.operations.remove(operation);
        smaller
    }
}

fn random_network_conditions(rng: &mut SimRng) -> NetworkConditions {
    let millis = |low, high, rng: &mut SimRng| Duration::from_millis(rng.between(low, high));
    match rng.below(4) {
        0 => NetworkConditions::LOCAL,
        1 => NetworkConditions {
            delay: millis(1, 20, rng),
            jitter: millis(1, 20, rng),
            loss: 0.01,
            twice: 0.01,
        },
        2 => NetworkConditions {
            delay: millis(1, 60, rng),
            jitter: millis(5, 60, rng),
            loss: rng.unit() * 0.1,
            twice: 0.05,
        },
        _ => NetworkConditions {
            delay: millis(1, 100, rng),
            jitter: millis(10, 200, rng),
            loss: rng.unit() * 0.3,
            twice: 0.1,
        },
    }
}

fn random_clock(rng: &mut SimRng) -> (i64, i64) {
    let within = |most: u64, rng: &mut SimRng| {
        let at = rng.between(0, 2 * most);
        at.cast_signed() - most.cast_signed()
    };
    let ahead = match rng.below(8) {
        0 => within(5_000, rng),
        1..3 => within(200, rng),
        _ => within(10, rng),
    };
    (within(500, rng), ahead)
}

fn random_distances(rng: &mut SimRng, nodes: usize) -> Vec<Duration> {
    let far = rng.gen_bool(0.3);
    (0..nodes)
        .map(|_| {
            if far && rng.gen_bool(0.3) {
                Duration::from_millis(rng.between(5, 50))
            } else {
                Duration::ZERO
            }
        })
        .collect()
}

fn random_operations(
    rng: &mut SimRng,
    nodes: usize,
    most: u64,
    heal_at: Duration,
    network_conditions: NetworkConditions,
) -> Vec<(Duration, Operation)> {
    let mut operations = Vec::new();
    for _ in 0..rng.between(1, most) {
        let at = rng.time(FIRST_FAULT, heal_at);
        let node = rng.index(nodes);
        random_operation(rng, nodes, node, at, network_conditions, &mut operations);
    }
    operations
}

/// Entities are written whatever else happens.
fn random_writes(seed: u64, nodes: usize, until: Duration) -> Vec<(Duration, Operation)> {
    let mut rng = SimRng::new(seed ^ 0xe47);
    let writes = rng.between(2, 12);
    (0..writes)
        .map(|_| {
            let at = rng.time(Duration::from_secs(3), until);
            (
                at,
                Operation::Write {
                    node: rng.index(nodes),
                },
            )
        })
        .collect()
}

/// Adds one fault and, where it has an end, most often its end.
fn random_operation(
    rng: &mut SimRng,
    nodes: usize,
    node: usize,
    at: Duration,
    network_conditions: NetworkConditions,
    operations: &mut Vec<(Duration, Operation)>,
) {
    let later = at + rng.time(Duration::from_millis(200), Duration::from_secs(15));
    let (fault, end) = match rng.below(14) {
        kind @ 0..=4 => process_fault(rng, kind, node),
        kind @ 5..=10 => network_fault(rng, kind, nodes, node, network_conditions),
        11 => database_fault(rng),
        12 => (Operation::Revoke { node }, Some(Operation::Write { node })),
        _ => (Operation::Noise { node }, None),
    };
    operations.push((at, fault));
    operations.extend(end.map(|end| (later, end)));
}

fn process_fault(rng: &mut SimRng, kind: u64, node: usize) -> (Operation, Option<Operation>) {
    match kind {
        0 => {
            let with_host = rng.gen_bool(0.3);
            let comes_back = rng.gen_bool(0.8);
            let start = comes_back.then(|| Operation::Start {
                node,
                keeps_key: rng.gen_bool(0.7),
            });
            (Operation::Crash { node, with_host }, start)
        }
        1 => {
            let keeps_key = true;
            let start = Operation::Start { node, keeps_key };
            (Operation::Leave { node }, Some(start))
        }
        2 | 3 => {
            let lasts = match rng.below(3) {
                0 => rng.time(Duration::from_millis(100), Duration::from_secs(1)),
                1 => rng.time(Duration::from_secs(1), Duration::from_secs(8)),
                _ => rng.time(Duration::from_secs(8), Duration::from_secs(60)),
            };
            (Operation::Pause { node, lasts }, None)
        }
        _ => {
            let by_ms = rng.between(0, 10_000).cast_signed() - 5_000;
            (Operation::StepClock { node, by_ms }, None)
        }
    }
}

fn network_fault(
    rng: &mut SimRng,
    kind: u64,
    nodes: usize,
    node: usize,
    network_conditions: NetworkConditions,
) -> (Operation, Option<Operation>) {
    match kind {
        5 => {
            let to = (node + 1 + rng.index(nodes - 1)) % nodes;
            let cut = Operation::CutOneWay { from: node, to };
            (cut, Some(Operation::Reconnect))
        }
        6 | 7 => {
            let count = rng.between(2, 3);
            let groups = (0..nodes).map(|_| u8::try_from(rng.below(count)).unwrap_or(0));
            let groups = groups.collect();
            (
                Operation::PartitionNetwork { groups },
                Some(Operation::Reconnect),
            )
        }
        8 => (Operation::Ring, Some(Operation::Reconnect)),
        9 => (Operation::BreakLinks { node }, None),
        _ => {
            let fault = Operation::NetworkConditions(random_network_conditions(rng));
            (
                fault,
                Some(Operation::NetworkConditions(network_conditions)),
            )
        }
    }
}

fn database_fault(rng: &mut SimRng) -> (Operation, Option<Operation>) {
    let health = match rng.below(3) {
        0 => DatabaseHealth::Down,
        1 => DatabaseHealth::LosesAnswers,
        _ => DatabaseHealth::Slow(rng.time(Duration::from_millis(100), Duration::from_secs(8))),
    };
    let mended = rng.gen_bool(0.7);
    let end = mended.then_some(Operation::Database(DatabaseHealth::Well));
    (Operation::Database(health), end)
}
