//! Keeps the open claims of all nodes in one agreed order, and decides the claims of this node.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use policy::{ClaimNeed, ClaimOutcome};

use super::peers::MAX_ROUND_TRIP;
use crate::cell::Slot;
use crate::core::{CounterSync, Now};
use crate::message::RequestClaim;
use crate::origin::NodeKey;

/// The most requests of this node that wait for their peers. Further requests are decided at once, from the
/// known usage.
pub(crate) const MAX_WAITING: usize = 4_096;

/// The most open claims of all nodes together. Further claims from peers are ignored.
pub(crate) const MAX_CLAIMS: usize = 65_536;

/// A claim ends after this time even if its end is not reported. That is longer than any request waits.
const LIFETIME: Duration = MAX_ROUND_TRIP.saturating_mul(4);

/// The resolution of claim stamps. They follow the wall clock where possible, so that requests are served in
/// the order of their arrival.
const STAMPS_PER_MILLISECOND: u64 = 1_024;

#[derive(Debug)]
pub(super) struct ClaimBook {
    me: NodeKey,
    /// The Lamport clock: the largest stamp that this node has made or received.
    clock: u64,
    /// The open claims of all nodes, ordered by stamp and then by node.
    claims: BTreeMap<(u64, NodeKey), Claim>,
    /// Maps the stamp (Lamport timestamp) of each claim of this node to its request ID. `stamps` is the
    /// reverse map.
    requests: BTreeMap<u64, u64>,
    stamps: BTreeMap<u64, u64>,
    /// This node's undecided claims, by stamp.
    waiting: BTreeMap<u64, Waiting>,
    /// The stamps of this node's ended claims that have not been sent to the peers yet.
    ended: Vec<u64>,
}

#[derive(Debug)]
struct Claim {
    amounts: Vec<(Slot, u64)>,
    expires_at: Duration,
}

#[derive(Debug)]
struct Waiting {
    id: u64,
    /// What the request needs of each limit, in the order of `Claim::amounts`.
    needs: Vec<ClaimNeed>,
    deadline: Duration,
}

/// The outcome of the claim of one waiting request.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) id: u64,
    pub(super) outcome: ClaimOutcome,
    /// True if the claim was decided because its deadline passed.
    pub(super) is_late: bool,
}

impl Decision {
    pub(super) fn is_confirmed(&self) -> bool {
        matches!(self.outcome, ClaimOutcome::Confirmed { .. })
    }
}

/// The running sums of one counter while claims are decided in stamp order.
#[derive(Clone, Copy)]
struct Tally {
    /// The usage of all nodes.
    total: u64,
    /// The sum of the claims with a smaller stamp than the claim being decided.
    older: u64,
}

impl ClaimBook {
    pub(super) fn new(me: NodeKey) -> Self {
        Self {
            me,
            clock: 0,
            claims: BTreeMap::new(),
            requests: BTreeMap::new(),
            stamps: BTreeMap::new(),
            waiting: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    pub(super) fn add_own(
        &mut self,
        id: u64,
        needs: Vec<ClaimNeed>,
        timeout: Duration,
        now: Now,
        counters: &mut CounterSync,
    ) {
        let by_time = now.wall.0.saturating_mul(STAMPS_PER_MILLISECOND);
        let stamp = self.clock.saturating_add(1).max(by_time);
        let amounts = needs.iter().map(|need| (&need.counter, need.most));
        self.insert(stamp, self.me, amounts, now.mono, counters);
        let has_place = self.waiting.len() < MAX_WAITING;
        let deadline = now.mono + if has_place { timeout } else { Duration::ZERO };
        self.waiting.insert(
            stamp,
            Waiting {
                id,
                needs,
                deadline,
            },
        );
        self.requests.insert(stamp, id);
        self.stamps.insert(id, stamp);
    }

    /// Adds a peer's claim and returns its counters. Returns `None` if there are too many claims.
    pub(super) fn add_remote(
        &mut self,
        node: NodeKey,
        claim: &RequestClaim,
        now: Duration,
        counters: &mut CounterSync,
    ) -> Option<Vec<Slot>> {
        let amounts = claim
            .amounts
            .iter()
            .map(|(counter, amount)| (counter, *amount));
        (self.claims.len() < MAX_CLAIMS)
            .then(|| self.insert(claim.stamp, node, amounts, now, counters))
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() > MAX_WAITING || self.claims.len() >= MAX_CLAIMS
    }

    fn insert<'a>(
        &mut self,
        stamp: u64,
        node: NodeKey,
        amounts: impl Iterator<Item = (&'a Arc<str>, u64)>,
        now: Duration,
        counters: &mut CounterSync,
    ) -> Vec<Slot> {
        self.clock = self.clock.max(stamp);
        self.remove(stamp, node, counters);
        let amounts =
            amounts.map(|(counter, amount)| (counters.add_claim(counter, amount), amount));
        let amounts = Vec::from_iter(amounts);
        let slots = amounts.iter().map(|(slot, _)| *slot).collect();
        let expires_at = now + LIFETIME;
        self.claims.insert(
            (stamp, node),
            Claim {
                amounts,
                expires_at,
            },
        );
        slots
    }

    /// Ends a claim. If it was a confirmed claim of this node, returns its counters, whose usage must be
    /// published.
    pub(super) fn remove(
        &mut self,
        stamp: u64,
        node: NodeKey,
        counters: &mut CounterSync,
    ) -> Vec<Slot> {
        let Some(claim) = self.claims.remove(&(stamp, node)) else {
            return Vec::new();
        };
        for (slot, amount) in &claim.amounts {
            counters.remove_claim(*slot, *amount);
        }
        if node != self.me {
            return Vec::new();
        }
        self.ended.push(stamp);
        if let Some(id) = self.requests.remove(&stamp) {
            self.stamps.remove(&id);
        }
        match self.waiting.remove(&stamp) {
            Some(_) => Vec::new(),
            None => claim.amounts.iter().map(|(slot, _)| *slot).collect(),
        }
    }

    /// Ends the claim of the request `id`, and returns the counters to publish.
    pub(super) fn end_own(&mut self, id: u64, counters: &mut CounterSync) -> Vec<Slot> {
        let stamp = self.stamps.get(&id).copied();
        stamp.map_or_else(Vec::new, |stamp| self.remove(stamp, self.me, counters))
    }

    /// Ends all claims of a peer.
    pub(super) fn remove_of(&mut self, node: NodeKey, counters: &mut CounterSync) {
        self.remove_where(|of, _| of == node, counters);
    }

    /// Ends all expired claims, and returns the counters to publish.
    pub(super) fn expire(&mut self, now: Duration, counters: &mut CounterSync) -> Vec<Slot> {
        self.remove_where(|_, claim| now >= claim.expires_at, counters)
    }

    fn remove_where(
        &mut self,
        is_over: impl Fn(NodeKey, &Claim) -> bool,
        counters: &mut CounterSync,
    ) -> Vec<Slot> {
        let over = self
            .claims
            .iter()
            .filter(|((_, node), it)| is_over(*node, it));
        let over = Vec::from_iter(over.map(|(key, _)| *key)).into_iter();
        over.flat_map(|(stamp, node)| self.remove(stamp, node, counters))
            .collect()
    }

    /// Replaces each undecided claim of this node by a new one for the same request, with a new stamp and
    /// deadline.
    pub(super) fn renew(&mut self, timeout: Duration, now: Now, counters: &mut CounterSync) {
        for (stamp, Waiting { id, needs, .. }) in std::mem::take(&mut self.waiting) {
            self.remove(stamp, self.me, counters);
            self.add_own(id, needs, timeout, now, counters);
        }
    }

    pub(super) fn take_ended(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.ended)
    }

    /// Returns this node's open claims whose stamp is larger than `stamp`.
    pub(super) fn own_after(&self, stamp: u64, counters: &CounterSync) -> Vec<RequestClaim> {
        let later = self.requests.range((Excluded(stamp), Unbounded));
        let claims = later.filter_map(|(stamp, _)| {
            let amounts = self.claims.get(&(*stamp, self.me))?.amounts.iter();
            let amounts =
                amounts.filter_map(|(slot, amount)| Some((counters.text(*slot)?, *amount)));
            Some(RequestClaim {
                stamp: *stamp,
                amounts: amounts.collect(),
            })
        });
        claims.collect()
    }

    /// Decides this node's claims whose stamp is at most `answered`, or whose deadline has passed.
    pub(super) fn decide(
        &mut self,
        answered: u64,
        now: Now,
        counters: &mut CounterSync,
    ) -> Vec<Decision> {
        let is_due = |stamp: u64, it: &Waiting| stamp <= answered || now.mono >= it.deadline;
        let Some((&last, _)) = self.waiting.iter().rfind(|(stamp, it)| is_due(**stamp, it)) else {
            return Vec::new();
        };
        let (mut tallies, mut decisions) = (BTreeMap::new(), Vec::new());
        for (&(stamp, node), claim) in self.claims.range(..=(last, self.me)) {
            for (slot, _) in &claim.amounts {
                tallies.entry(*slot).or_insert_with(|| Tally {
                    total: counters.total(*slot, now.wall),
                    older: 0,
                });
            }
            let waiting = self.waiting.get(&stamp);
            if let Some(waiting) = waiting.filter(|it| node == self.me && is_due(stamp, it)) {
                let own = claim.amounts.iter().map(|(slot, _)| tallies[slot]);
                if let Some(decision) = waiting.decide(own, stamp <= answered, now.mono) {
                    let is_denied = !decision.is_confirmed();
                    decisions.push((stamp, decision));
                    if is_denied {
                        continue;
                    }
                }
            }
            for (slot, amount) in &claim.amounts {
                let add = |it: &mut Tally| it.older = it.older.saturating_add(*amount);
                tallies.entry(*slot).and_modify(add);
            }
        }
        let conclude = |(stamp, decision): (u64, Decision)| {
            match decision.outcome {
                ClaimOutcome::Confirmed { .. } => drop(self.waiting.remove(&stamp)),
                _ => drop(self.remove(stamp, self.me, counters)),
            }
            decision
        };
        decisions.into_iter().map(conclude).collect()
    }
}

impl Waiting {
    /// Decides one claim. Returns `None` if it must keep waiting for older claims to end.
    fn decide(
        &self,
        tallies: impl Iterator<Item = Tally> + Clone,
        is_answered: bool,
        now: Duration,
    ) -> Option<Decision> {
        let limits = self.needs.iter().zip(tallies);
        let limits = limits.map(|(need, it)| (need, need.limit.saturating_sub(it.total), it.older));
        let denial = |beside_older: bool| {
            limits.clone().find_map(|(need, free, older)| {
                let left = free.saturating_sub(if beside_older { older } else { 0 });
                let counter = || Arc::clone(&need.counter);
                (need.amount > left).then(|| ClaimOutcome::Denied {
                    counter: counter(),
                    left,
                })
            })
        };
        // A claim with no older ones ahead of it needs no room for the most that it may reserve, because
        // admission checks the limit again.
        let fits = |(need, free, older): (&ClaimNeed, u64, u64)| {
            older == 0 || older.saturating_add(need.most) <= free
        };
        let confirmation = || {
            let contended = limits.clone().filter(|(.., older)| *older > 0);
            let left = |(need, free, older): (&ClaimNeed, u64, u64)| {
                (Arc::clone(&need.counter), free.saturating_sub(older))
            };
            ClaimOutcome::Confirmed {
                contended: contended.map(left).collect(),
            }
        };
        let (outcome, is_late) = match denial(false) {
            Some(denial) => (denial, !is_answered),
            None if limits.clone().all(fits) => (confirmation(), !is_answered),
            None if now >= self.deadline => (denial(true).unwrap_or_else(confirmation), true),
            None => return None,
        };
        Some(Decision {
            id: self.id,
            outcome,
            is_late,
        })
    }
}
