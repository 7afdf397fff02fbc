//! Cluster membership: the member list and the state of each member. A sans-I/O state machine.
//!
//! - Every member discovers every other one, in whatever order nodes start and after any partition.
//! - A member is declared down only if both gossip and its link say so, or if there is confirmed
//!   evidence that its process is gone.
//! - The same inputs at the same times with the same seed give the same effects.
//! - Malformed input is counted and dropped. Unreachable peers are retried for ever.

mod duplicate_identity;
mod effect;
mod evidence;
#[cfg(fuzzing)]
#[path = "../../../../fuzz/private/gossip.rs"]
pub(crate) mod fuzzing;
mod identity;
mod join;
mod link;
mod lists;
mod member;
mod notice;
mod refresh;
mod swim;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use foca::State;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::duplicate_identity::DuplicateDetector;
pub(crate) use self::duplicate_identity::DuplicateIdentity;
pub(crate) use self::effect::{
    GossipStats, MembershipConfig, MembershipEffect, MembershipError, Ping,
};
pub(crate) use self::identity::Identity;
use self::join::{JoinSchedule, KnownPeers};
pub(crate) use self::member::Member;
use self::notice::{Intent, Notice};
use self::swim::{LATE_TICK_THRESHOLD, PacketSender, Swim};
use crate::origin::{NodeKey, Origin};
use crate::reachability::MemberState;

/// Largest payload of a datagram, before encryption.
pub(crate) const DATAGRAM_BYTES: usize = 1_340;
/// Longest time between two evaluations of the members' states.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Ping numbers that one call of `Membership::ping_numbers` reserves.
pub(crate) const RESERVED_PINGS: u8 = 4;
/// How long after a member went down this node keeps trying to contact it at the shorter interval.
const RECENTLY_DOWN_WINDOW: Duration = Duration::from_secs(600);

/// The member list of one node.
#[derive(Debug)]
pub(crate) struct Membership {
    cluster: String,
    suspicion: Duration,
    swim: Swim,
    join: JoinSchedule,
    members: BTreeMap<NodeKey, Member>,
    /// Processes that gossip like members, but belong to another cluster.
    excluded: BTreeSet<Origin>,
    /// Links to processes that gossip has not reported yet, and when data last arrived on them.
    early_links: BTreeMap<NodeKey, (Origin, Duration)>,
    /// Drain and leave notices from processes that gossip has not reported yet.
    early_notices: BTreeSet<Notice>,
    rng: StdRng,
    effects: Vec<MembershipEffect>,
    now: Duration,
    next_refresh: Duration,
    draining: bool,
    left: bool,
    name_taken_by: Option<Origin>,
    duplicate_detector: DuplicateDetector,
}

impl Membership {
    /// Creates the member list of a node that knows only itself and its seeds. `seed` initialises
    /// the random number generator. `now` is the time since the process started, as in all other
    /// calls.
    pub(crate) fn new(me: Identity, config: MembershipConfig, seed: u64, now: Duration) -> Self {
        if !me.fits() {
            tracing::error!(
                name = me.name,
                "name, region or zone is too long: other nodes drop this node's packets"
            );
        }
        let mut rng = StdRng::seed_from_u64(seed);
        let swim = Swim::new(me, &config, rng.random());
        let mut join = JoinSchedule::default();
        join.set_seeds(&config.seeds);
        Self {
            cluster: config.cluster,
            suspicion: config.suspicion,
            swim,
            join,
            members: BTreeMap::new(),
            excluded: BTreeSet::new(),
            early_links: BTreeMap::new(),
            early_notices: BTreeSet::new(),
            rng,
            effects: Vec::new(),
            now,
            next_refresh: now,
            draining: false,
            left: false,
            name_taken_by: None,
            duplicate_detector: DuplicateDetector::default(),
        }
    }

    /// Replaces the seed addresses. Only the first 1,024 are used. Members are not removed.
    pub(crate) fn set_seeds(&mut self, seeds: &[SocketAddr]) {
        self.join.set_seeds(seeds);
    }

    pub(crate) fn on_datagram(&mut self, bytes: &[u8], now: Duration) {
        if self.begin(now) {
            self.packet(bytes, false, now);
            self.refresh(now);
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn tick(&mut self, now: Duration) {
        if !self.begin(now) {
            return;
        }
        let due = self.due().is_some_and(|due| now >= due);
        if !due {
            return;
        }
        self.swim.run_due_timers(now);
        self.exchange_with_due_peers(now);
        self.evaluate_evidence(now);
        self.refresh(now);
    }

    /// The time of the next `tick`, or `None` if this node has left.
    pub(crate) fn due(&self) -> Option<Duration> {
        if self.left {
            return None;
        }
        let evidence = self
            .members
            .values()
            .filter(|member| member.is_live())
            .filter_map(|member| member.evidence.as_ref().map(evidence::Evidence::due));
        let others = [self.join.due(), self.next_refresh]
            .into_iter()
            .chain(self.swim.due());
        others.chain(evidence).min()
    }

    /// Announces to the other nodes that this node leaves. Nothing is sent afterwards.
    pub(crate) fn leave(&mut self, now: Duration) {
        if !self.begin(now) {
            return;
        }
        let notice = Notice::new(self.me().origin(), Intent::Leave);
        self.swim.leave(notice, now);
        self.effects.extend(self.swim.take_effects(now));
        self.left = true;
    }

    /// Announces to the other nodes that this node drains and leaves soon.
    pub(crate) fn announce_drain(&mut self) {
        if !self.draining && !self.left {
            self.draining = true;
            let notice = Notice::new(self.me().origin(), Intent::Drain);
            self.swim.broadcast(notice);
        }
    }

    /// Records that a member announced over its link that it drains.
    pub(crate) fn note_drain(&mut self, origin: Origin, now: Duration) {
        self.on_notice(Notice::new(origin, Intent::Drain), now);
    }

    /// All other members, including those that are down or left, ordered by node key.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members
            .values()
            .filter(|member| !self.is_excluded(member.origin()))
    }

    /// Removes the members that are down and for which `has_ended` is true.
    pub(crate) fn forget(&mut self, has_ended: impl Fn(&Member) -> bool) {
        self.members
            .retain(|_, member| member.state != MemberState::Down || !has_ended(member));
    }

    /// Hides a process from [`Self::members`] and [`Self::by_node`].
    pub(crate) fn exclude(&mut self, origin: Origin) {
        let members = &self.members;
        self.excluded.retain(|it| {
            members
                .get(&it.node)
                .is_some_and(|member| member.origin() == *it)
        });
        self.excluded.insert(origin);
    }

    /// Makes an excluded process a member again. Returns true if it was excluded.
    pub(crate) fn include(&mut self, origin: Origin) -> bool {
        self.excluded.remove(&origin)
    }

    pub(crate) fn is_excluded(&self, origin: Origin) -> bool {
        self.excluded.contains(&origin)
    }

    /// Returns the excluded processes that still run.
    pub(crate) fn excluded(&self) -> impl Iterator<Item = &Member> {
        self.members
            .values()
            .filter(|member| member.is_live() && self.is_excluded(member.origin()))
    }

    /// Returns true if the process is a member or excluded.
    pub(crate) fn has_heard_of(&self, origin: Origin) -> bool {
        self.is_excluded(origin)
            || self
                .by_node(origin.node)
                .is_some_and(|member| member.origin() == origin)
    }

    pub(crate) fn me(&self) -> &Identity {
        self.swim.me()
    }

    pub(crate) fn by_node(&self, node: NodeKey) -> Option<&Member> {
        self.members
            .get(&node)
            .filter(|member| !self.is_excluded(member.origin()))
    }

    /// Returns true if every seed has answered, refused or been silent for 3 s, as of the last
    /// call.
    pub(crate) fn seeds_settled(&self) -> bool {
        self.join.settled(self.now, &self.view())
    }

    /// The live node that has the same name as this node and started earlier.
    pub(crate) fn name_taken_by(&self) -> Option<Origin> {
        self.name_taken_by
    }

    /// Another live process with this node's key.
    pub(crate) fn duplicate_identity(&self) -> Option<DuplicateIdentity> {
        self.duplicate_detector.known()
    }

    /// Returns this node's health score, as in the Lifeguard extension of SWIM gossip: 0 if its timers run on
    /// time. It grows by one, up to 8, each time the node is late, and falls by one after every 10 s on time.
    #[cfg(test)]
    pub(crate) fn local_health(&self) -> u32 {
        self.swim.health()
    }

    /// Number of members that datagrams do not reach, so that TCP is used.
    pub(crate) fn peers_over_tcp(&self) -> usize {
        self.swim.wrapped_peers()
    }

    /// Records that this process was paused for the duration `late`. Its timers are postponed by that much,
    /// so that no member is suspected because its response was not read. Overdue timers reveal a pause
    /// without this call.
    pub(crate) fn note_lateness(&mut self, late: Duration, now: Duration) {
        self.swim.note_lateness(late, now);
    }

    /// Reserves [`RESERVED_PINGS`] consecutive ping numbers, which gossip does not use soon, and returns the
    /// first one.
    pub(crate) fn ping_numbers(&mut self) -> u8 {
        self.swim.ping_numbers()
    }

    /// Pings a member independently of gossip: a lost ping does not make the member suspect.
    /// Returns false if nothing was sent, because the node is no member or has too many pending
    /// exchanges.
    pub(crate) fn ping(&mut self, ping: Ping, now: Duration) -> bool {
        let Some(member) = self.members.get(&ping.to) else {
            return false;
        };
        let to = member.identity.clone();
        let sent = self.begin(now) && self.swim.ping(&to, ping, now);
        self.effects.extend(self.swim.take_effects(now));
        sent
    }

    /// Returns the pending effects, in the order in which to apply them.
    pub(crate) fn take_effects(&mut self) -> Vec<MembershipEffect> {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn stats(&self) -> GossipStats {
        self.swim.stats()
    }

    /// Advances the time at the start of each operation. Returns false if this node has left the cluster.
    fn begin(&mut self, now: Duration) -> bool {
        self.now = self.now.max(now);
        let overdue = self.swim.overdue(now);
        if overdue > LATE_TICK_THRESHOLD {
            self.swim.note_lateness(overdue, now);
        }
        !self.left
    }

    /// Handles one packet, received by UDP or TCP.
    fn packet(&mut self, bytes: &[u8], by_tcp: bool, now: Duration) {
        if let Some(PacketSender { from, lists_us }) = self.swim.receive(bytes, by_tcp, now) {
            self.duplicate_detector.heard(self.swim.me(), &from, now);
            self.refresh_members(now);
            self.heard(&from, lists_us, now);
        }
    }

    /// Records that a packet of the process `from` arrived.
    fn heard(&mut self, from: &Identity, lists_us: bool, now: Duration) {
        let Some(member) = self.members.get_mut(&from.node) else {
            return;
        };
        if member.identity != *from {
            return;
        }
        let evidence = member.evidence.take();
        member.evidence = evidence.and_then(|evidence| evidence.after_packet(now));
        if lists_us {
            member.listed_us_back = true;
        }
    }

    /// Exchanges member lists with the seeds and members that are due.
    fn exchange_with_due_peers(&mut self, now: Duration) {
        let listed = self
            .members
            .values()
            .any(|member| member.is_live() && member.listed_us_back);
        let seeds = if self.join.is_seed_due(now) {
            let view = self.view();
            self.join.due_seeds(now, listed, &view, &mut self.rng)
        } else {
            Vec::new()
        };
        for seed in seeds {
            self.exchange_lists_with(seed, now);
            self.swim.announce(Identity::unknown_at(seed), now);
        }
        let live: Vec<SocketAddr> = self
            .members
            .values()
            .filter(|member| member.is_live())
            .map(|member| member.identity.addr)
            .collect();
        if self.join.member_due(live.len(), now, &mut self.rng)
            && let Some(addr) = pick(&live, &mut self.rng)
        {
            self.exchange_lists_with(*addr, now);
        }
        // Contact dead members more often in two cases. A member whose link is alive must learn that gossip
        // declared it dead, so that it rejoins. A member that went down recently may be behind a partition
        // that has healed.
        let lost = |member: &Member| {
            member.gossip == State::Down
                && (member.is_live()
                    || member.state == MemberState::Down
                        && now < member.since + RECENTLY_DOWN_WINDOW)
        };
        let eager = live.is_empty() || self.members.values().any(lost);
        if self.join.dead_due(eager, now, &mut self.rng)
            && let Some(dead) = pick(&self.dead(), &mut self.rng)
        {
            self.exchange_lists_with(dead.addr, now);
            self.swim.announce(dead.clone(), now);
        }
    }

    /// Dead members that may rejoin.
    fn dead(&self) -> Vec<Identity> {
        self.swim
            .states()
            .filter(|state| state.state() == State::Down)
            .map(foca::Member::id)
            .filter(|id| id.node != self.me().node)
            .filter(|id| {
                self.members.get(&id.node).is_none_or(|member| {
                    member.identity.boot <= id.boot
                        && member.gossip == State::Down
                        && !member.announced_leave
                })
            })
            .cloned()
            .collect()
    }

    /// Addresses and keys of the live members and of this node itself.
    fn view(&self) -> KnownPeers {
        let mut view = KnownPeers::default();
        let live = self.members.values();
        let live = live.filter(|member| member.gossip != State::Down);
        for identity in live
            .map(|member| &member.identity)
            .chain(std::iter::once(self.me()))
        {
            view.addrs.insert(identity.addr);
            view.nodes.insert(identity.node);
        }
        view
    }
}

fn pick<'a, T>(among: &'a [T], rng: &mut StdRng) -> Option<&'a T> {
    (!among.is_empty()).then(|| &among[rng.random_range(0..among.len())])
}
