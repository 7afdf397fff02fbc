//! Updates the member list from gossip and emits the changes as effects.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use foca::State;
use tracing::{info, warn};

use super::notice::{Intent, Notice};
use super::{Identity, Member, Membership, MembershipEffect, REFRESH_INTERVAL};
use crate::origin::NodeKey;
use crate::reachability::MemberState;

/// Most members that are down or left, and most notices of unknown processes, that are kept.
const MAX_RETAINED_ENTRIES: usize = 256;
/// How long a member that left stays in the list.
const SHOW_LEFT: Duration = Duration::from_secs(600);

impl Membership {
    /// Ends a call: updates the member list and collects all effects.
    pub(super) fn refresh(&mut self, now: Duration) {
        self.next_refresh = now + REFRESH_INTERVAL;
        for notice in self.swim.take_notices() {
            self.on_notice(notice, now);
        }
        self.refresh_members(now);
        if self.swim.take_rejoined(now) {
            self.swim.stats_mut().rejoins += 1;
            for member in self.members.values_mut() {
                member.listed_us_back = false;
            }
            if self.draining {
                self.swim
                    .broadcast(Notice::new(self.swim.me().origin(), Intent::Drain));
            }
            self.join.hurry(now);
        }
        self.evaluate_members(now);
        self.prune(now);
        self.check_name_conflict();
        if let Some(duplicate) = self.duplicate_detector.evaluate(now) {
            self.effects.push(MembershipEffect::KeyTaken(duplicate));
        }
        self.effects.extend(self.swim.take_effects(now));
    }

    /// Updates the members from gossip, and declares stale identities dead.
    pub(super) fn refresh_members(&mut self, now: Duration) {
        let stale = self.reconcile(now);
        if !stale.is_empty() {
            let down = stale.into_iter().map(foca::Member::down).collect();
            self.swim.apply(down, now);
        }
    }

    /// Updates the members from gossip. Returns stale identities: gossip considers them alive
    /// although a later identity of their node lives, or they announced that they leave.
    fn reconcile(&mut self, now: Duration) -> Vec<Identity> {
        let me = self.swim.me();
        let mut stale = Vec::new();
        let mut best: BTreeMap<NodeKey, &foca::Member<Identity>> = BTreeMap::new();
        for state in self.swim.states() {
            let id = state.id();
            if id.node == me.node {
                let alive = state.state() != State::Down;
                self.duplicate_detector.on_gossip(me, id, alive, now);
                if alive && id.boot < me.boot {
                    stale.push(id.clone());
                }
                continue;
            }
            match best.entry(id.node) {
                Entry::Vacant(entry) => {
                    entry.insert(state);
                }
                Entry::Occupied(mut entry) => {
                    let loser = if precedence(state) > precedence(entry.get()) {
                        entry.insert(state)
                    } else {
                        state
                    };
                    if loser.state() != State::Down {
                        stale.push(loser.id().clone());
                    }
                }
            }
        }
        for (node, member) in &mut self.members {
            if !best.contains_key(node) {
                mark_lost(member, now);
            }
        }
        let mut newcomers = Vec::new();
        for (node, state) in best {
            match self.members.get_mut(&node) {
                Some(member) if member.origin() == state.id().origin() => {
                    update(member, state, &mut self.effects, now);
                }
                Some(member) if state.state() == State::Down => mark_lost(member, now),
                // Members that were dead before this node learnt of them are not listed.
                None if state.state() == State::Down => {}
                _ => newcomers.push((state.id().clone(), state.state())),
            }
        }
        for (identity, gossip) in newcomers {
            if self
                .add_member(identity.clone(), gossip, now)
                .announced_leave
            {
                stale.push(identity);
            }
        }
        stale
    }

    /// Adds an unknown process. It replaces the earlier process of its node.
    fn add_member(&mut self, identity: Identity, gossip: State, now: Duration) -> &Member {
        let (node, origin) = (identity.node, identity.origin());
        if let Some(before) = self.members.get(&node)
            && before.is_live()
        {
            self.effects.push(MembershipEffect::Down {
                origin: before.origin(),
                left: before.announced_leave,
            });
        }
        let mut member = Member::new(identity, gossip, now);
        if let Some((early, last_heard)) = self.early_links.remove(&node) {
            if early == origin {
                member.is_linked = true;
                member.last_link_byte = Some(last_heard);
            } else if early.boot > origin.boot {
                self.early_links.insert(node, (early, last_heard));
            }
        }
        let said = |intent| self.early_notices.contains(&Notice::new(origin, intent));
        member.announced_drain = said(Intent::Drain);
        member.announced_leave = said(Intent::Leave);
        info!(member = member.identity.name, %origin, "member is up");
        self.effects.push(MembershipEffect::Up(origin));
        self.members.insert(node, member);
        &self.members[&node]
    }

    /// Handles a member's notice that it drains or leaves.
    pub(super) fn on_notice(&mut self, notice: Notice, now: Duration) {
        let origin = notice.origin();
        if origin.node == self.me().node {
            return;
        }
        let member = self.members.get_mut(&origin.node);
        let Some(member) = member.filter(|member| member.origin() == origin) else {
            self.early_notices.insert(notice);
            while self.early_notices.len() > MAX_RETAINED_ENTRIES {
                self.early_notices.pop_first();
            }
            return;
        };
        let said = match notice.intent {
            Intent::Drain => &mut member.announced_drain,
            Intent::Leave => &mut member.announced_leave,
        };
        if std::mem::replace(said, true) {
            return;
        }
        self.effects.push(MembershipEffect::Changed(origin));
        if notice.intent == Intent::Leave && member.gossip != State::Down {
            let left = foca::Member::down(member.identity.clone());
            self.swim.apply(vec![left], now);
        }
    }

    fn evaluate_members(&mut self, now: Duration) {
        for member in self.members.values_mut() {
            let state = member.evaluate(self.suspicion, now);
            if state == member.state {
                continue;
            }
            let (origin, was_live) = (member.origin(), member.is_live());
            let name = member.identity.name.as_str();
            match state {
                MemberState::Down => warn!(member = name, %origin, "member is down"),
                MemberState::Left => info!(member = name, %origin, "member left"),
                MemberState::Degraded => warn!(member = name, %origin, "no link to this member"),
                MemberState::Up | MemberState::Suspect => {
                    info!(
                        member = name, %origin, was = ?member.state, ?state,
                        "member state changed"
                    );
                }
            }
            member.state = state;
            member.since = now;
            self.effects.push(match (was_live, member.is_live()) {
                (true, false) => MembershipEffect::Down {
                    origin,
                    left: member.announced_leave,
                },
                (false, true) => MembershipEffect::Up(origin),
                _ => MembershipEffect::Changed(origin),
            });
            if !member.is_live() {
                member.evidence = None;
                member.listed_us_back = false;
            }
        }
    }

    /// Bounds the number of dead members that are kept.
    fn prune(&mut self, now: Duration) {
        self.members.retain(|_, member| {
            member.state != MemberState::Left || now < member.since + SHOW_LEFT
        });
        let gone = |members: &BTreeMap<NodeKey, Member>| {
            members.values().filter(|member| !member.is_live()).count()
        };
        for _ in MAX_RETAINED_ENTRIES..gone(&self.members) {
            let oldest = self.members.values().filter(|member| !member.is_live());
            let oldest = oldest.min_by_key(|member| member.since);
            let Some(node) = oldest.map(|member| member.identity.node) else {
                break;
            };
            self.members.remove(&node);
            self.swim.stats_mut().forgotten += 1;
        }
        let mut dead: Vec<&Identity> = self
            .swim
            .states()
            .filter(|state| state.state() == State::Down)
            .map(foca::Member::id)
            .collect();
        if dead.len() > MAX_RETAINED_ENTRIES {
            dead.sort_by_key(|id| (id.boot, id.node));
            let oldest: Vec<Identity> = dead[..dead.len() - MAX_RETAINED_ENTRIES]
                .iter()
                .map(|id| (*id).clone())
                .collect();
            for identity in oldest {
                self.swim.forget(identity, now);
            }
        }
    }

    /// Of two live nodes with the same name, the one that started later reports the conflict.
    fn check_name_conflict(&mut self) {
        let me = self.swim.me();
        let mine = (me.boot, me.node);
        let namesake = self
            .members
            .values()
            .filter(|member| member.is_live() && member.identity.name == me.name)
            .map(Member::origin)
            .find(|origin| (origin.boot, origin.node) < mine);
        if namesake == self.name_taken_by {
            return;
        }
        self.name_taken_by = namesake;
        if let Some(by) = namesake {
            let name = me.name.clone();
            warn!(name, %by, "another node already uses this node's name");
            self.effects.push(MembershipEffect::NameTaken { by, name });
        }
    }
}

/// Handles a member that gossip no longer lists.
fn mark_lost(member: &mut Member, now: Duration) {
    if member.gossip != State::Down {
        member.gossip = State::Down;
        member.gossip_since = now;
    }
}

/// Of two identities of one node, the one with the greater precedence is used.
fn precedence(member: &foca::Member<Identity>) -> (bool, u64, u64) {
    let id = member.id();
    (member.state() != State::Down, id.boot, id.bump)
}

/// Updates a known process from gossip.
fn update(
    member: &mut Member,
    state: &foca::Member<Identity>,
    effects: &mut Vec<MembershipEffect>,
    now: Duration,
) {
    if member.identity != *state.id() && state.state() != State::Down {
        member.identity = state.id().clone();
        effects.push(MembershipEffect::Changed(member.origin()));
    }
    if member.gossip != state.state() {
        let was_dead = member.gossip == State::Down;
        member.gossip = state.state();
        member.gossip_since = now;
        if was_dead {
            // It rejoined, which refutes the evidence. An announced leave stays in force.
            member.evidence = None;
            member.unlinked_since = now;
        }
    }
}
