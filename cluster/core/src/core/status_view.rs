//! Builds the [`ClusterView`]: the members, problems, limits and counters that this node sees.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use policy::{Counter, Enforcement};

use super::limits::limit_state::LimitState;
use super::limits::timing;
use super::peer_links::peer::Peer;
use super::{Core, CounterSync, EntitySync, LeaderTasks, Leases, LocalNode, Now};
use crate::bound::{Bound, REPORTED_FOR};
use crate::membership::{Identity, Member};
use crate::message::{CAP_CLAIMS, CAP_VERSION_0_5, ConfigurationMark, PROTOCOL};
use crate::origin::NodeKey;
#[cfg(test)]
use crate::origin::Origin;
use crate::reachability::MemberState;
use crate::view::{
    ClusterStats, ClusterView, DegradedReason, LeadersView, LeaseView, LimitView, MemberView,
    TermView, VIEW_LIMITS, WaitingFeature,
};

/// The most members that a `ClusterView` lists.
const VIEW_MEMBERS: usize = 512;

/// A larger difference between clocks is reported as a problem, in milliseconds.
const SKEW_MS: u64 = 100;

#[cfg(test)]
type CountedOf = BTreeMap<(String, i64), u64>;

impl Core {
    /// Returns the cluster as this node sees it.
    pub fn view(&self, now: Now) -> ClusterView {
        let live: BTreeSet<NodeKey> = self
            .local
            .live_peers()
            .map(|member| member.identity.node)
            .collect();
        let leaders = self.leader_tasks.leaders.current();
        let held = self.leader_tasks.held(now.mono);
        ClusterView {
            cluster: self.local.config.cluster.clone(),
            node: self.local.config.name.clone(),
            members: self.member_views(now),
            caught_up: self.ready.is_caught_up(),
            degraded: self.degraded(now),
            waiting: waiting_features(&self.local),
            protocol: PROTOCOL,
            divided_among: self
                .leases
                .is_available(now)
                .then_some(live.len() as u64 + 1),
            stranded: self.leases.stranded(),
            leaders: LeadersView {
                cluster: leaders.cluster.clone(),
                regions: leaders.by_region.clone(),
            },
            terms: held
                .map(|(task, scope, term)| TermView {
                    task: task.to_owned(),
                    scope: scope.to_owned(),
                    term,
                })
                .collect(),
            limits: self.limit_views(now),
            clock_offset_ms: self.clock.offset_ms(),
            revocations: self.revocations.applied_counts(&live),
            figures: self.figures_now(now),
        }
    }

    /// Returns the usage that this node knows of a process, without reservations, by counter and
    /// epoch.
    #[cfg(test)]
    pub(crate) fn counted_of(&self, origin: Origin) -> CountedOf {
        let cells = self.counter_sync.cells().origin(origin).into_iter();
        cells
            .flat_map(|cells| cells.iter())
            .filter(|(_, state)| state.used > 0)
            .map(|((slot, epoch), state)| ((self.counter_sync.name_of(slot), epoch), state.used))
            .collect()
    }

    /// Returns true if a partition may let this node use more of a limit than the cluster has left, because
    /// each side has the whole limit or quotas were reassigned.
    #[cfg(test)]
    pub(crate) fn goes_alone(&self) -> bool {
        let is_free = self.local.config.partition == crate::config::PartitionPolicy::Available;
        self.partition.affects_limits(is_free)
    }

    /// Returns the revision of entities that each linked process is known to have applied.
    #[cfg(test)]
    pub(crate) fn applied_by(&self) -> Vec<(Origin, u64)> {
        let peers = self.local.peers.iter();
        peers
            .filter_map(|(node, peer)| {
                let origin = self.local.membership.by_node(*node)?.origin();
                Some((origin, peer.entities.applied()?))
            })
            .collect()
    }

    fn member_views(&self, now: Now) -> Vec<MemberView> {
        let live = self.local.live_peers().map(|member| &member.identity);
        let live: BTreeMap<&str, NodeKey> = live
            .chain([self.local.membership.me()])
            .map(|identity| (identity.name.as_str(), identity.node))
            .collect();
        // A node with a new data directory has a new key. Hide its old key, which would look like a failed
        // node.
        let is_replaced = |member: &Member| {
            let key = live.get(member.identity.name.as_str());
            matches!(member.state, MemberState::Down | MemberState::Left)
                && key.is_some_and(|key| *key != member.identity.node)
        };
        let is_forgotten = |member: &Member| {
            member.state == MemberState::Down
                && !self.partition.is_unreachable(member.identity.node)
                && now.mono.saturating_sub(member.since) >= self.local.config.forget_after
        };
        let mut members = vec![view_of_me(
            &self.entity_sync,
            &self.leader_tasks,
            &self.local,
        )];
        members.extend(
            self.local
                .membership
                .members()
                .filter(|member| !is_replaced(member) && !is_forgotten(member))
                .take(VIEW_MEMBERS - 1)
                .map(|member| {
                    view_of(
                        member,
                        now,
                        &self.leader_tasks,
                        &self.counter_sync,
                        &self.local,
                    )
                }),
        );
        members.sort_by(|left, right| (&left.node, left.key).cmp(&(&right.node, right.key)));
        members
    }

    /// Returns true if other nodes are expected, but none is live or this node has not merged their state
    /// yet. Also returns true if neither the store nor a peer has sent any usage.
    fn is_without_peers(&self) -> bool {
        let config = &self.local.config;
        // With ephemeral nodes, only the heartbeats show whether another node still runs.
        let is_seed_expected =
            config.seeds_expected && !(config.are_nodes_ephemeral && self.heartbeats.were_read());
        let mut non_members = self.heartbeats.non_members();
        let others = is_seed_expected
            || non_members.any(|(node, it)| !self.partition.is_dead(it.origin(node)));
        let merged = self.ready.has_merged() && self.local.live_peers().next().is_some();
        others && !merged || self.ready.has_no_counts()
    }

    fn reached_bounds(&self, now: Now) -> Vec<Bound> {
        let is_recent = |bound| {
            self.local
                .reached
                .get(&bound)
                .is_some_and(|at| now.mono < *at + REPORTED_FOR)
        };
        let bounds = [
            (Bound::Claims, is_recent(Bound::Claims)),
            (Bound::CounterName, self.counter_sync.has_long_name),
            (Bound::Events, is_recent(Bound::Events)),
            (Bound::Leases, self.leases.is_full()),
            (Bound::Nodes, self.heartbeats.has_too_many_rows),
            (Bound::Outcomes, self.leader_tasks.has_too_many_outcomes()),
            (Bound::Revocations, self.revocations.is_full()),
        ];
        bounds
            .into_iter()
            .filter_map(|(bound, is_reached)| is_reached.then_some(bound))
            .collect()
    }

    fn degraded(&self, now: Now) -> Vec<DegradedReason> {
        let mut reasons = Vec::new();
        if self.ready.is_caught_up() && self.is_without_peers() {
            reasons.push(DegradedReason::Peers);
        }
        if !self.store_sync.is_ok() {
            reasons.push(DegradedReason::Store);
        }
        for member in self.local.live_peers() {
            let node = member.identity.name.clone();
            if member.state == MemberState::Degraded {
                reasons.push(DegradedReason::StreamsBlocked { node: node.clone() });
            }
            let peer = self.local.peers.get(&member.identity.node);
            if let Some(parts) =
                peer.and_then(|peer| mismatch(peer.entities.configuration(), &self.entity_sync))
            {
                let node = node.clone();
                reasons.push(DegradedReason::ConfigurationMismatch { node, parts });
            }
            let link = peer.and_then(Peer::link);
            if let Some(best) = link.and_then(|link| link.best_sample()) {
                let ms = best.offset_ms.saturating_sub(self.clock.target_ms());
                // The measurement is only as precise as half the round trip.
                let unsure = u64::try_from(best.rtt.as_millis()).unwrap_or(u64::MAX) / 2;
                if ms.unsigned_abs() > SKEW_MS.saturating_add(unsure) {
                    reasons.push(DegradedReason::ClockSkew { node, ms });
                }
            }
        }
        // Either the wall clock is wrong, or it was corrected and cluster time has yet to follow.
        let own = [-self.clock.target_ms(), self.clock.offset_ms()];
        if let Some(ms) = own.into_iter().find(|ms| ms.unsigned_abs() > SKEW_MS) {
            reasons.push(DegradedReason::ClockSkew {
                node: self.local.config.name.clone(),
                ms,
            });
        }
        if let Some(by) = self.local.name_taken {
            reasons.push(DegradedReason::NameTaken { by: by.node });
        }
        if let Some(duplicate) = self.local.membership.duplicate_identity() {
            let at = duplicate.addr;
            reasons.push(if duplicate.is_first {
                DegradedReason::KeyTaken { at }
            } else {
                DegradedReason::KeyShared { at }
            });
        }
        if !self.partition.all_reachable() {
            let missing = self.partition.missing_names().cloned().collect();
            reasons.push(DegradedReason::Partition { missing });
        }
        if self.claims.unconfirmed.are_lasting(now.mono) {
            reasons.push(DegradedReason::UnconfirmedAdmissions);
        }
        if self.partition.is_isolated() {
            reasons.push(DegradedReason::Isolated);
        }
        if self.heartbeats.foreign().next().is_some() {
            let nodes = self.heartbeats.foreign().cloned().collect();
            reasons.push(DegradedReason::ForeignHeartbeats { nodes });
        }
        let nodes = Vec::from_iter(
            self.local
                .membership
                .excluded()
                .map(|it| it.identity.name.clone()),
        );
        if !nodes.is_empty() {
            reasons.push(DegradedReason::OtherDatabase { nodes });
        }
        let nodes = self.local.lacking(CAP_VERSION_0_5);
        if !nodes.is_empty() {
            reasons.push(DegradedReason::OutdatedNodes { nodes });
        }
        let is_full = self.counter_sync.is_full();
        if is_full || self.counter_sync.is_half_full() {
            let capacity = self.counter_sync.cells().capacity();
            reasons.push(DegradedReason::TooManyCells { capacity, is_full });
        }
        let bounds = self.reached_bounds(now);
        if !bounds.is_empty() {
            reasons.push(DegradedReason::BoundReached { bounds });
        }
        reasons.sort();
        reasons
    }

    fn limit_views(&self, now: Now) -> Vec<LimitView> {
        let mut views: Vec<LimitView> = self
            .limit_evaluator
            .nearest()
            .iter()
            .filter_map(|slot| {
                let tracked = self.counter_sync.counter(*slot)?;
                let counter = tracked.counter()?;
                let limited = tracked.limit_state()?;
                let allowance = limited.allowance()?;
                Some(LimitView {
                    counter: counter.id().clone(),
                    limit: limited.limit(),
                    total: counter.total(now.wall),
                    own: counter.own_total(now.wall),
                    mode: allowance.mode,
                    rate: limited.rate(now.mono),
                    overshoot_bound: allowance.overshoot_bound.map(|bound| {
                        bound.saturating_add(
                            counter
                                .discount_bound(limited.limit(), self.counter_sync.table().nodes()),
                        )
                    }),
                    overshoot_observed: counter.overshoot_observed(),
                    leases: lease_views(counter, limited, now, &self.leases, &self.local),
                })
            })
            .collect();
        // A counter from before a reset is tracked until its window ends, so keep only each limit's newest.
        views.sort_by_key(|view| Reverse(view.counter.generation));
        let mut limits = BTreeSet::new();
        views.retain(|view| limits.insert(view.counter.without_generation()));
        let fill = |view: &LimitView| view.total as f64 / view.limit.max(1) as f64;
        views.sort_by(|left, right| fill(right).total_cmp(&fill(left)));
        views.truncate(VIEW_LIMITS);
        views
    }

    fn figures_now(&self, now: Now) -> ClusterStats {
        let timing = timing(now.mono, &self.clock, &self.local);
        let gossip = self.local.membership.stats();
        ClusterStats {
            leases: self.leases.stats(),
            leader_changes: self.leader_tasks.leaders.changes(),
            cells: self.counter_sync.cells().len() as u64,
            origins: self.counter_sync.cells().origins().count() as u64,
            unflushed: self.store_sync.unflushed(),
            flush_lag: self.store_sync.lag(now.mono),
            sync_lag: match timing.nodes {
                ..=1 => std::time::Duration::ZERO,
                _ => timing.staleness(),
            },
            peers_over_tcp: self.local.membership.peers_over_tcp() as u64,
            probes_answered: gossip.probes_answered,
            probes_lost: gossip.probes_lost,
            exchanges_failed: gossip.exchanges_failed,
            rejoins: gossip.rejoins,
            ..self.local.figures.clone()
        }
    }
}

fn view_of_me(
    entity_sync: &EntitySync,
    leader_tasks: &LeaderTasks,
    local: &LocalNode,
) -> MemberView {
    let me = local.membership.me();
    let mark = entity_sync.configuration();
    MemberView {
        boot: local.config.me.boot,
        state: MemberState::Up,
        version: local.config.build.clone(),
        is_self: true,
        link_up: true,
        clock_offset_ms: Some(0),
        configuration_hash: mark.map(|mark| mark.hash),
        configuration_revision: mark.and_then(|mark| mark.revision),
        applied_revision: entity_sync.applied(),
        ..base_view(me, None, leader_tasks)
    }
}

fn view_of(
    member: &Member,
    now: Now,
    leader_tasks: &LeaderTasks,
    counter_sync: &CounterSync,
    local: &LocalNode,
) -> MemberView {
    let identity = &member.identity;
    let peer = local.peers.get(&identity.node);
    let link = peer.and_then(Peer::link);
    let best = link.and_then(|link| link.best_sample());
    let head = counter_sync.cells().seen(local.config.me);
    let mark = peer.and_then(|peer| peer.entities.configuration());
    MemberView {
        state: member.state,
        link_up: link.is_some(),
        rtt: best.map(|sample| sample.rtt),
        lag: link.and_then(|link| link.sync.lag(now.mono)),
        unacked: link.map_or(0, |link| link.sync.unacked(head)),
        clock_offset_ms: best.map(|sample| sample.offset_ms),
        configuration_hash: mark.map(|mark| mark.hash),
        configuration_revision: mark.and_then(|mark| mark.revision),
        applied_revision: peer.and_then(|peer| peer.entities.applied()),
        silent_for: peer
            .and_then(Peer::heard)
            .map(|heard| now.mono.saturating_sub(heard)),
        ..base_view(identity, peer, leader_tasks)
    }
}

/// Returns the part of a member's view that its identity and the leaders determine.
fn base_view(identity: &Identity, peer: Option<&Peer>, leader_tasks: &LeaderTasks) -> MemberView {
    let leaders = leader_tasks.leaders.current();
    let name = Some(&identity.name);
    MemberView {
        node: identity.name.clone(),
        key: identity.node,
        boot: identity.boot,
        state: MemberState::Down,
        region: identity.region.clone(),
        zone: identity.zone.clone(),
        version: peer.map(|peer| peer.build().to_owned()).unwrap_or_default(),
        protocol: identity.proto_max,
        capabilities: identity.caps,
        address: identity.addr,
        leader: leaders.cluster.as_ref() == name,
        regional_leader: leaders.by_region.get(&identity.region) == name,
        is_self: false,
        link_up: false,
        rtt: None,
        lag: None,
        unacked: 0,
        clock_offset_ms: None,
        configuration_hash: None,
        configuration_revision: None,
        applied_revision: None,
        silent_for: None,
    }
}

/// Returns which parts of a peer's configuration differ; `None` if it is the same, or unknown.
pub(super) fn mismatch(
    theirs: Option<&ConfigurationMark>,
    entity_sync: &EntitySync,
) -> Option<Vec<String>> {
    let (mine, theirs) = (entity_sync.configuration()?, theirs?);
    let has_section =
        |mark: &ConfigurationMark, name: &str| mark.parts.iter().any(|part| part.0 == name);
    // A missing nested section, such as `admin.tokens`, is not a difference: earlier versions omit some, and
    // those with the suffix `@REGION` are compared only within a region.
    let differs = |part: &&(String, [u8; 32])| {
        let sides = [mine, theirs];
        sides.iter().any(|mark| !mark.parts.contains(part))
            && (!part.0.contains('.') || sides.iter().all(|mark| has_section(mark, &part.0)))
    };
    let all = mine.parts.iter().chain(&theirs.parts);
    let names: BTreeSet<String> = all
        .filter(differs)
        .filter_map(|(name, _)| name.split('@').next())
        .map(|name| name.trim_end_matches('.').to_owned())
        .collect();
    (mine.hash != theirs.hash || !names.is_empty()).then(|| names.into_iter().collect())
}

fn waiting_features(local: &LocalNode) -> Vec<WaitingFeature> {
    let nodes = local.lacking(CAP_CLAIMS);
    if nodes.is_empty() {
        return Vec::new();
    }
    vec![WaitingFeature {
        feature: "claims".to_owned(),
        nodes,
    }]
}

fn lease_views(
    counter: &Counter,
    limited: &LimitState,
    now: Now,
    leases: &Leases,
    local: &LocalNode,
) -> Vec<LeaseView> {
    if !matches!(counter.last_limit(), Some((_, Enforcement::Strict))) {
        return Vec::new();
    }
    let (free, others) = leases.of(counter.text(), now);
    let own = LeaseView {
        node: local.config.name.clone(),
        is_self: true,
        free,
        rate: limited.rate_of(None, now.mono),
        reachable: true,
    };
    let others = others.iter().filter(|it| !it.is_stranded).map(|lease| {
        let key = lease.holder.node;
        let member = local.membership.by_node(key);
        LeaseView {
            node: member.map_or_else(|| key.to_string(), |it| it.identity.name.clone()),
            is_self: false,
            free: lease.unused,
            rate: limited.rate_of(Some(key), now.mono),
            reachable: local.reports_directly(lease.holder, now),
        }
    });
    std::iter::once(own).chain(others).collect()
}
