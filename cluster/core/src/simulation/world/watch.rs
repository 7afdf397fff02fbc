//! The onlooker: what it has seen of the run, and the rules it holds it to.

use std::collections::BTreeMap;
use std::time::Duration;

use policy::Timestamp;

use super::super::clock::true_time;
use super::super::database::Client;
use super::super::links::ProcessId;
use super::super::node::{Process, SYNC};
use super::super::scenario::{DatabaseHealth, Operation};
use super::bounds::ReportedBounds;
use super::{SimEvent, World};
use crate::origin::Origin;

/// How often the onlooker compares.
pub(super) const WATCH: Duration = Duration::from_millis(200);

/// The longest that a side of a split may go on as if it were whole: until the silence is noticed,
/// and half a second.
const UNNOTICED: Duration = Duration::from_secs(1);

/// The longest time that a slow database takes for a request.
const SLOWEST: Duration = Duration::from_secs(8);

/// What the onlooker remembers.
#[derive(Debug)]
pub(in super::super) struct Observations {
    pub(in super::super) admitted: u64,
    pub(in super::super) refused: u64,
    /// The admitted requests that had to wait, and the longest of these waits.
    pub(in super::super) waited: u64,
    pub(in super::super) longest_wait: Duration,
    pub(super) leader_tasks: u64,
    /// When the health of the database last changed.
    pub(super) health_since: Duration,
    /// Most requests that waited for the store of one node.
    pub(super) most_asked: usize,
    /// When a total last changed anywhere.
    pub(in super::super) changed_at: Duration,
    /// Largest difference between the cluster times of two serving nodes, in milliseconds.
    pub(in super::super) skew_ms: u64,
    disturbed: Vec<Duration>,
    clients: BTreeMap<(usize, ProcessId), Client>,
    pub(in super::super) revocations: BTreeMap<String, (usize, ProcessId)>,
    /// What processes may have taken with them, by account; and by whom.
    pub(in super::super) may_be_lost: BTreeMap<(Origin, usize), u64>,
    /// Whether a node went on by itself, so that limits may be passed by more than delays explain.
    went_alone: bool,
    flushed_at: Vec<Duration>,
    crashed_at: Vec<Duration>,
    /// The processes that did not finish a shutdown.
    pub(super) killed: BTreeMap<Origin, super::leases::KilledProcess>,
    /// The latest time that each node's process has counted by. What has left a window then does not
    /// return when the clock steps back.
    pub(super) newest: Vec<Timestamp>,
    /// By account.
    pub(in super::super) reported: Vec<ReportedBounds>,
}

impl Observations {
    pub(super) fn new(nodes: usize, accounts: usize) -> Self {
        Self {
            admitted: 0,
            refused: 0,
            waited: 0,
            longest_wait: Duration::ZERO,
            leader_tasks: 0,
            health_since: Duration::ZERO,
            most_asked: 0,
            changed_at: Duration::ZERO,
            skew_ms: 0,
            disturbed: vec![Duration::ZERO; nodes],
            clients: BTreeMap::new(),
            revocations: BTreeMap::new(),
            may_be_lost: BTreeMap::new(),
            went_alone: false,
            flushed_at: vec![Duration::ZERO; nodes],
            crashed_at: Vec::new(),
            killed: BTreeMap::new(),
            newest: vec![Timestamp::default(); nodes],
            reported: (0..accounts).map(|_| ReportedBounds::default()).collect(),
        }
    }

    pub(super) fn started(&mut self, node: usize, process_id: ProcessId, client: Client) {
        self.clients.insert((node, process_id), client);
        self.newest[node] = Timestamp::default();
    }

    /// Who a process is or was.
    pub(super) fn client(&self, node: usize, process_id: ProcessId) -> Option<Client> {
        self.clients.get(&(node, process_id)).cloned()
    }

    /// The newest time by which a node's process has counted.
    pub(super) fn newest(&self, node: usize) -> Timestamp {
        self.newest[node]
    }

    /// A node's process has counted by this time.
    pub(super) fn counted_at(&mut self, node: usize, wall: Timestamp) {
        self.newest[node] = self.newest[node].max(wall);
    }

    pub(super) fn clock_stepped(&mut self, by_ms: i64) {
        self.skew_ms = self.skew_ms.max(by_ms.unsigned_abs());
    }

    pub(super) fn disturb(&mut self, node: usize, until: Duration) {
        self.disturbed[node] = self.disturbed[node].max(until);
    }

    /// Whether nothing kept a node from hearing the others lately.
    pub(super) fn undisturbed(&self, node: usize, now: Duration) -> bool {
        self.disturbed[node] <= now
    }

    pub(super) fn revoked(&mut self, hash: String, node: usize, process_id: ProcessId) {
        self.revocations.insert(hash, (node, process_id));
    }

    pub(super) fn flushed(&mut self, node: usize, now: Duration) {
        self.flushed_at[node] = now;
    }

    /// Whether a process has gone in this run: what it counted last may be repaired only when two
    /// nodes compare what they have.
    pub(in super::super) fn somebody_went(&self) -> bool {
        !self.crashed_at.is_empty()
    }
}

impl World {
    /// Compares what can be compared while the run goes on.
    pub(super) fn watch(&mut self) {
        self.event_queue.after(WATCH, SimEvent::Watch);
        for node in 0..self.nodes.len() {
            self.watch_readiness(node);
        }
        self.watch_clocks();
        self.watch_bounds();
        self.watch_entities();
    }

    fn watch_readiness(&mut self, node: usize) {
        let now = self.now();
        let time = self.read_clock(node);
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.ready_at.is_some() || process.paused.is_some() {
            return;
        }
        if !process.core.view(time).caught_up {
            return;
        }
        process.ready_at = Some(now);
        self.check_caught_up(node, time.wall);
    }

    /// I8: a node that serves knows what the database had when it started, if the database or a
    /// peer could provide it.
    pub(super) fn check_caught_up(&mut self, node: usize, wall: Timestamp) {
        let lacking = self.lacks_stored_usage(node, wall);
        let peers = self.links.of_node(node).iter();
        let peers = peers.filter_map(|number| self.links.link(*number));
        let mut peers = peers.filter_map(|link| self.nodes[link.other(node)].process.as_ref());
        let now = self.now();
        let Some(process) = self.nodes[node].process.as_ref() else {
            return;
        };
        // A request that began before the database was well may still be waiting.
        let well_since = self.observations.health_since;
        let is_well = self.health == DatabaseHealth::Well
            && (well_since <= process.started || well_since + SLOWEST <= now);
        let has_informed_peer = peers.any(|peer| process.informed_peers.contains(&peer.origin));
        let could_know = (is_well || has_informed_peer) && self.observations.undisturbed(node, now);
        if let Some(what) = lacking.filter(|_| could_know) {
            self.violate(what);
        }
    }

    /// Returns the processes that serve and have all usage that the database has. The last usage of a
    /// killed process may have reached the database only.
    pub(super) fn informed_processes(&self) -> Vec<Origin> {
        let now = true_time(self.now());
        let counts = |counter: &str, epoch| {
            let mut accounts = self.ledger.accounts.iter();
            accounts.any(|books| *books.text == *counter && books.counts(epoch, now))
        };
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let serving = processes.filter(|process| process.ready_at.is_some());
        let informed = serving.filter(|process| {
            self.database.cells().all(|(origin, counter, epoch, used)| {
                !counts(counter, epoch) || process.core.settled_in(origin, counter, epoch) >= used
            })
        });
        informed.map(|process| process.origin).collect()
    }

    /// Returns a message if a node lacks usage that the database had at its start.
    fn lacks_stored_usage(&self, node: usize, wall: Timestamp) -> Option<String> {
        let process = self.nodes[node].process.as_ref()?;
        // A clock that was ahead at the start has let the oldest part of a window go, and the database
        // leaves out what has ended by its own clock.
        let newest = wall.max(true_time(self.now()));
        let skewed = newest.plus(Duration::from_millis(self.observations.skew_ms) + WATCH);
        let mut accounts = self.ledger.accounts.iter().enumerate();
        accounts.find_map(|(account, books)| {
            let cells = process.at_start.iter();
            let known: u64 = cells
                .filter(|(of, epoch, _)| *of == account && books.counts(*epoch, skewed))
                .map(|(.., used)| used)
                .sum();
            let total = process.gateway.counters[account].total(wall);
            (total < known).then(|| {
                format!(
                    "I8: {} serves with {total} on {}, though {known} were known when it started",
                    self.nodes[node].name, books.text
                )
            })
        })
    }

    /// What the database has of every account: account, epoch, amount.
    pub(super) fn stored_now(&self) -> Vec<(usize, i64, u64)> {
        let cells = self.database.cells();
        cells
            .filter_map(|(_, counter, epoch, used)| {
                let mut accounts = self.ledger.accounts.iter();
                let account = accounts.position(|books| books.text == *counter)?;
                Some((account, epoch, used))
            })
            .collect()
    }

    fn watch_clocks(&mut self) {
        let now = self.now();
        let serving = self.nodes.iter().filter(|node| {
            let process = node.process.as_ref();
            process.is_some_and(|process| process.ready_at.is_some() && process.paused.is_none())
        });
        let ahead: Vec<i64> = serving.map(|node| node.cluster_time_ahead(now)).collect();
        if let (Some(least), Some(most)) = (ahead.iter().min(), ahead.iter().max()) {
            self.observations.skew_ms = self.observations.skew_ms.max(least.abs_diff(*most));
        }
    }

    /// A limit was passed by an admission of this node: was it by more than its delay explains?
    pub(super) fn passed(&mut self, node: usize, account: usize, over: u64) {
        self.exceeded(node, account, over);
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        self.observations.went_alone |= processes
            .into_iter()
            .any(|process| process.core.goes_alone());
        if self.observations.went_alone {
            // What the nodes tell of it is held against it all the same.
            return;
        }
        if over <= self.ledger.accounts[account].worst {
            return;
        }
        let lag = self.lag(node);
        let skew = Duration::from_millis(self.observations.skew_ms);
        let lost = self.lost(account);
        // Rates are no whole numbers, requests are: a usual one of each node.
        let uneven = self.scenario.load.limits[account].requested(300) * self.nodes.len() as u64;
        let books = &mut self.ledger.accounts[account];
        let allowed = books.peak_within(lag) + books.peak_within(skew) + lost + uneven;
        books.worst = over;
        books.worst_part = books.worst_part.max(over as f64 / allowed.max(1) as f64);
        if over > allowed {
            let what = format!(
                "I2: {} admitted {over} beyond {} on {}; {allowed} are explained by {lag:?} of delay, {skew:?} of skew and {lost} lost",
                self.nodes[node].name, books.limit, books.text
            );
            self.violate(what);
        }
    }

    /// What killed processes may have told nobody.
    fn lost(&self, account: usize) -> u64 {
        let lost = self.observations.may_be_lost.iter();
        let lost = lost.filter(|((_, of), _)| *of == account);
        lost.map(|(_, lost)| lost).sum()
    }

    /// How old the newest thing may be that this node does not know of the others.
    fn lag(&self, node: usize) -> Duration {
        let now = self.now();
        let Some(process) = &self.nodes[node].process else {
            return Duration::ZERO;
        };
        let usual = self.heard_within();
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let blind = others.map(|other| self.blind_for(node, other, process, now));
        usual + blind.max().unwrap_or_default().min(UNNOTICED)
    }

    /// How long it takes until everyone has heard of something.
    pub(super) fn heard_within(&self) -> Duration {
        let sync = if self.nodes.len() > 8 {
            SYNC * 5 / 2
        } else {
            SYNC
        };
        sync + self.paths.longest() * 2 + self.tick_every() * 3 + self.stream_slack()
    }

    /// For how long a node could not hear another that was serving.
    fn blind_for(&self, node: usize, other: usize, process: &Process, now: Duration) -> Duration {
        let serving = self.nodes[other]
            .process
            .as_ref()
            .and_then(|process| process.ready_at);
        let Some(serving_since) = serving else {
            return Duration::ZERO;
        };
        let silent = now.saturating_sub(process.heard[other].max(serving_since));
        // Requests that waited while it stood still are served before it hears of anything.
        let woke = process.woke_at.is_some_and(|at| now - at < WATCH);
        if woke {
            return silent;
        }
        let hears = self.links.joined(node, other) && !self.paths.is_cut(other, node);
        if hears && silent < Duration::from_millis(1_200) + self.paths.longest() * 2 {
            Duration::ZERO
        } else {
            silent
        }
    }

    /// A process is gone. What it had settled and told nobody of is lost.
    pub(super) fn note_losses(&mut self, node: usize, process: &Process) {
        let now = self.now();
        self.observations.crashed_at.push(now);
        let ends = self.scenario.operations.iter().filter(|(at, what)| {
            let ends = matches!(what, Operation::Crash { .. } | Operation::Leave { .. });
            ends && at.abs_diff(now) < Duration::from_secs(15)
        });
        // Whom it told may go, too, before telling others.
        let together = ends.count() > 1;
        let back = if together {
            Duration::from_secs(15)
        } else {
            Duration::from_millis(1_500)
        };
        let known = process
            .told_at
            .max(self.observations.flushed_at[node])
            .saturating_sub(back);
        for (_, account, amount) in process.recent.iter().filter(|(at, ..)| *at >= known) {
            *self
                .observations
                .may_be_lost
                .entry((process.origin, *account))
                .or_default() += amount;
        }
    }
}
