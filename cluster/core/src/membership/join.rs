//! The schedule of member list exchanges: with seeds, with random members and with dead members.
//!
//! A node contacts its seeds until a peer lists it. It contacts seeds that are no members for ever,
//! so that clusters that formed separately merge and long partitions heal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use policy::Backoff;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::origin::NodeKey;
use crate::reachability::ExchangeFailure;

/// First and longest wait between two attempts while no peer lists this node.
const JOIN_BACKOFF: Backoff = Backoff::from_millis(500, 10_000);
/// Wait between two attempts to reach a seed that is no member, once a peer lists this node.
const SEED_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A seed without an answer for this long counts as silent.
const SEED_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a dead member is contacted.
const DEAD_MEMBER_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The same if there is no live member, if a dead member's link lives, or if one went down
/// recently.
const DEAD_EAGER: Duration = Duration::from_secs(2);
/// Most seeds; further ones are ignored.
pub(super) const MAX_SEEDS: usize = 1_024;

/// The state of one seed.
#[derive(Debug, Default)]
struct Seed {
    first_asked: Option<Duration>,
    next: Duration,
    wait: Duration,
    node: Option<NodeKey>,
    refused: bool,
}

/// Live members, which need not be contacted as seeds.
#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    pub(super) addrs: BTreeSet<SocketAddr>,
    pub(super) nodes: BTreeSet<NodeKey>,
}

impl KnownPeers {
    fn holds(&self, addr: SocketAddr, node: Option<NodeKey>) -> bool {
        self.addrs.contains(&addr) || node.is_some_and(|node| self.nodes.contains(&node))
    }
}

/// Decides which nodes to contact, and when.
#[derive(Debug, Default)]
pub(super) struct JoinSchedule {
    seeds: BTreeMap<SocketAddr, Seed>,
    next_member: Duration,
    next_dead: Duration,
}

impl JoinSchedule {
    pub(super) fn set_seeds(&mut self, seeds: &[SocketAddr]) {
        let mut before = std::mem::take(&mut self.seeds);
        for addr in seeds.iter().take(MAX_SEEDS) {
            let seed = before.remove(addr).unwrap_or_default();
            self.seeds.insert(*addr, seed);
        }
    }

    pub(super) fn is_seed_due(&self, now: Duration) -> bool {
        self.seeds.values().any(|seed| now >= seed.next)
    }

    /// Returns the seeds to contact now. `listed`: a peer has this node in its list.
    pub(super) fn due_seeds(
        &mut self,
        now: Duration,
        listed: bool,
        view: &KnownPeers,
        rng: &mut StdRng,
    ) -> Vec<SocketAddr> {
        let mut due = Vec::new();
        for (addr, seed) in &mut self.seeds {
            if now < seed.next {
                continue;
            }
            if listed {
                seed.wait = SEED_RETRY_INTERVAL;
            } else {
                seed.wait = JOIN_BACKOFF.next(seed.wait);
            }
            seed.next = now + jittered(seed.wait, rng);
            if !view.holds(*addr, seed.node) {
                seed.first_asked.get_or_insert(now);
                due.push(*addr);
            }
        }
        due
    }

    /// Restarts the schedule, so that all exchanges are due now.
    pub(super) fn hurry(&mut self, now: Duration) {
        for seed in self.seeds.values_mut() {
            seed.wait = Duration::ZERO;
            seed.next = now;
        }
        self.next_member = now;
        self.next_dead = now;
    }

    /// Returns true if an exchange with a random member is due, and schedules the next one.
    pub(super) fn member_due(&mut self, members: usize, now: Duration, rng: &mut StdRng) -> bool {
        if now < self.next_member {
            return false;
        }
        let size = f64::from(u32::try_from(members + 1).unwrap_or(u32::MAX));
        let wait = Duration::from_secs_f64((10.0 * size.log2() / 4.0).clamp(5.0, 60.0));
        self.next_member = now + jittered(wait, rng);
        true
    }

    /// Returns true if an exchange with a dead member is due, and schedules the next one.
    pub(super) fn dead_due(&mut self, eager: bool, now: Duration, rng: &mut StdRng) -> bool {
        let wait = if eager {
            DEAD_EAGER
        } else {
            DEAD_MEMBER_RETRY_INTERVAL
        };
        // A long wait that has begun is cut short when the interval becomes short.
        self.next_dead = self.next_dead.min(now + wait * 2);
        if now < self.next_dead {
            return false;
        }
        self.next_dead = now + jittered(wait, rng);
        true
    }

    pub(super) fn answered(&mut self, addr: SocketAddr, node: NodeKey) {
        if let Some(seed) = self.seeds.get_mut(&addr) {
            seed.node = Some(node);
            seed.refused = false;
        }
    }

    pub(super) fn failed(&mut self, addr: SocketAddr, failure: ExchangeFailure) {
        if let Some(seed) = self.seeds.get_mut(&addr) {
            seed.refused = failure == ExchangeFailure::Refused;
        }
    }

    /// Returns true if every seed has answered, refused or been silent for [`SEED_TIMEOUT`].
    pub(super) fn settled(&self, now: Duration, view: &KnownPeers) -> bool {
        self.seeds.iter().all(|(addr, seed)| {
            seed.node.is_some()
                || seed.refused
                || view.holds(*addr, None)
                || seed
                    .first_asked
                    .is_some_and(|asked| now >= asked + SEED_TIMEOUT)
        })
    }

    pub(super) fn due(&self) -> Duration {
        self.seeds
            .values()
            .map(|seed| seed.next)
            .fold(self.next_member.min(self.next_dead), Duration::min)
    }
}

/// Returns `wait` with a random jitter of up to 25 %.
fn jittered(wait: Duration, rng: &mut StdRng) -> Duration {
    wait.mul_f64(rng.random_range(0.75..1.25))
}
