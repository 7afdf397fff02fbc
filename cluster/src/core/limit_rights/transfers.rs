//! The rights to one strict limit that nodes have given each other.
//!
//! An evaluation asks several sums for every node, so each sum reads only the transfers of that node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use policy::{CounterId, Timestamp};

use super::term::Term;
use crate::origin::NodeKey;

/// How long after the end of a term a request may still be admitted with a time within it.
const LATE_REQUESTS: Duration = Duration::from_secs(1);

/// Giver and receiver.
pub(super) type Pair = (NodeKey, NodeKey);

/// What one node has given to another, by term.
type ByTerm = BTreeMap<i64, Transfer>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) given: u64,
    /// What the giver has again: the receiver returned it, or was removed.
    pub(super) recovered: u64,
}

/// Where a method takes `nodes`, they are all keys that one node has had.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    by_giver: BTreeMap<Pair, ByTerm>,
    /// The keys of `by_giver`, with the receiver first.
    by_receiver: BTreeSet<(NodeKey, NodeKey)>,
    /// Nodes that run a version without rights, as after a rollback. They use their share whatever
    /// they gave or received before, so their transfers do not count meanwhile.
    pub(super) suspended: BTreeSet<NodeKey>,
}

impl Transfer {
    fn outstanding(&self) -> u64 {
        self.given.saturating_sub(self.recovered)
    }
}

impl Transfers {
    pub(super) fn change(&mut self, term: i64, (from, to): Pair, edit: impl FnOnce(&mut Transfer)) {
        let terms = self.by_giver.entry((from, to)).or_default();
        let transfer = terms.entry(term).or_default();
        edit(transfer);
        if *transfer == Transfer::default() {
            terms.remove(&term);
        }
        if terms.is_empty() {
            self.by_giver.remove(&(from, to));
            self.by_receiver.remove(&(to, from));
        } else {
            self.by_receiver.insert((to, from));
        }
    }

    /// What these nodes have given to others and cannot use now.
    pub(super) fn given_by(&self, nodes: &[NodeKey], id: &CounterId, now: Timestamp) -> u64 {
        sum(self.outgoing(nodes), |terms| blocked(terms, id, now))
    }

    /// What these nodes have received and may have used.
    pub(super) fn held_by(&self, nodes: &[NodeKey], id: &CounterId, now: Timestamp) -> u64 {
        sum(self.incoming(nodes), |terms| blocked(terms, id, now))
    }

    /// What these nodes have both received and given in a term that has ended, and that was not
    /// renewed. They need not block it, because those who gave it to them still do. Otherwise rights
    /// that went back and forth would be blocked on every node until they return.
    pub(super) fn passed_on_by(&self, nodes: &[NodeKey], id: &CounterId, now: Timestamp) -> u64 {
        if !id.slides() {
            return 0;
        }
        match sum(self.outgoing(nodes), |terms| expired(terms, id, now)) {
            0 => 0,
            given => given.min(sum(self.incoming(nodes), |terms| expired(terms, id, now))),
        }
    }

    /// What these nodes have received in a term.
    pub(super) fn received_by(&self, nodes: &[NodeKey], term: i64) -> u64 {
        sum(self.incoming(nodes), |terms| in_term(terms, term))
    }

    /// Returns the terms in which these nodes have received rights.
    pub(super) fn terms_of_receipts(&self, nodes: &[NodeKey]) -> BTreeSet<i64> {
        let terms = self.incoming(nodes).flat_map(|(_, terms)| terms.keys());
        terms.copied().collect()
    }

    /// What these nodes have given in a term.
    pub(super) fn given_in(&self, term: i64, nodes: &[NodeKey]) -> u64 {
        sum(self.outgoing(nodes), |terms| in_term(terms, term))
    }

    /// The most that one node has given to another in a term.
    pub(super) fn largest_in(&self, term: i64) -> u64 {
        let amounts = self.by_giver.values().map(|terms| in_term(terms, term));
        amounts.max().unwrap_or(0)
    }

    /// All that was given in a term and is not renewed for the next one.
    pub(super) fn unrenewed(&self, term: i64) -> Vec<(Pair, u64)> {
        let amounts = self.by_giver.iter().map(|(pair, terms)| {
            (
                *pair,
                in_term(terms, term).saturating_sub(in_term(terms, term + 1)),
            )
        });
        amounts.filter(|(_, amount)| *amount > 0).collect()
    }

    /// Returns what `me` has received in a term that has ended and was not renewed, by giver.
    pub(super) fn expired_receipts(
        &self,
        me: NodeKey,
        id: &CounterId,
        now: Timestamp,
    ) -> Vec<(NodeKey, u64)> {
        self.incoming(&[me])
            .map(|(from, terms)| (from, expired(terms, id, now)))
            .filter(|(_, amount)| *amount > 0)
            .collect()
    }

    /// Returns what `me` has received for terms that no node has begun, by giver and term. Renewals
    /// of the `current` term are left out.
    pub(super) fn future_receipts(
        &self,
        me: NodeKey,
        id: &CounterId,
        current: Term,
        now: Timestamp,
    ) -> Vec<(NodeKey, Term, u64)> {
        let next = current.index + 1;
        let mut receipts = Vec::new();
        for (from, terms) in self.incoming(&[me]) {
            for (index, transfer) in terms.range(next..) {
                let renewed = match id.slides() && *index == next {
                    true => in_term(terms, current.index),
                    false => 0,
                };
                if let amount @ 1.. = transfer.outstanding().saturating_sub(renewed)
                    && let Some(term) = Term::new(id, *index).filter(|it| it.is_future(now))
                {
                    receipts.push((from, term, amount));
                }
            }
        }
        receipts
    }

    /// Returns what `me` can take back from `lost`, a node that was removed and that can use only
    /// `needed` of all that it has received in a term. The first givers cover that.
    pub(super) fn to_take_back(&self, term: i64, me: NodeKey, lost: NodeKey, needed: u64) -> u64 {
        let mut needed = needed;
        for (from, terms) in self.incoming(&[lost]) {
            let amount = in_term(terms, term);
            if from == me {
                return amount.saturating_sub(needed);
            }
            needed = needed.saturating_sub(amount);
        }
        0
    }

    /// Returns all nodes that have given or received rights.
    pub(super) fn nodes(&self) -> BTreeSet<NodeKey> {
        let pairs = self.by_giver.iter();
        let pairs = pairs.filter(|(_, terms)| terms.values().any(|it| it.given > 0));
        let mut nodes = BTreeSet::new();
        // Unlike `collect`, this does not sort all repetitions first.
        nodes.extend(pairs.flat_map(|((from, to), _)| [*from, *to]));
        nodes
    }

    /// What these nodes have given, with each receiver.
    fn outgoing(&self, nodes: &[NodeKey]) -> impl Iterator<Item = (NodeKey, &ByTerm)> {
        let pairs = distinct(nodes).flat_map(|from| self.by_giver.range(pairs_of(from)));
        let pairs = pairs.filter(|(pair, _)| self.counts(pair));
        pairs.map(|((_, to), terms)| (*to, terms))
    }

    /// What these nodes have received, with each giver.
    fn incoming(&self, nodes: &[NodeKey]) -> impl Iterator<Item = (NodeKey, &ByTerm)> {
        let pairs = distinct(nodes).flat_map(|to| self.by_receiver.range(pairs_of(to)));
        let pairs = pairs.filter(|pair| self.counts(pair));
        pairs.filter_map(|(to, from)| Some((*from, self.by_giver.get(&(*from, *to))?)))
    }

    fn counts(&self, (one, other): &Pair) -> bool {
        !self.suspended.contains(one) && !self.suspended.contains(other)
    }
}

fn distinct(nodes: &[NodeKey]) -> impl Iterator<Item = NodeKey> {
    let nodes_with_places = nodes.iter().copied().enumerate();
    nodes_with_places.filter_map(|(at, node)| (!nodes[..at].contains(&node)).then_some(node))
}

fn pairs_of(first: NodeKey) -> RangeInclusive<(NodeKey, NodeKey)> {
    (first, NodeKey(0))..=(first, NodeKey(u128::MAX))
}

fn sum<'a>(
    pairs: impl Iterator<Item = (NodeKey, &'a ByTerm)>,
    amount: impl Fn(&ByTerm) -> u64,
) -> u64 {
    pairs.fold(0, |sum, (_, terms)| sum.saturating_add(amount(terms)))
}

fn in_term(terms: &ByTerm, term: i64) -> u64 {
    terms.get(&term).map_or(0, Transfer::outstanding)
}

/// The rights that have not returned to their giver.
fn blocked(terms: &ByTerm, id: &CounterId, now: Timestamp) -> u64 {
    largest(terms, id, |term| term.is_blocked(now))
}

/// The rights that their receiver can no longer use and their giver still blocks.
fn expired(terms: &ByTerm, id: &CounterId, now: Timestamp) -> u64 {
    let is_usable = |term: Term| term.is_blocked(now) && now < term.until.plus(LATE_REQUESTS);
    blocked(terms, id, now).saturating_sub(largest(terms, id, is_usable))
}

/// Rights for two terms are the same ones, so they do not add up.
fn largest(terms: &ByTerm, id: &CounterId, is_counted: impl Fn(Term) -> bool) -> u64 {
    let counted = terms
        .iter()
        .filter(|(index, _)| Term::new(id, **index).is_some_and(&is_counted));
    let amounts = counted.map(|(_, transfer)| transfer.outstanding());
    amounts.max().unwrap_or(0)
}
