//! Gives rights to a sliding window again for the next term.
//!
//! As a rule all are renewed, so that no node notices the end of a term. Rights that went in a circle
//! are an exception if they have grown large, or if a node in the circle is unreachable. Unrenewed,
//! they cancel out a second after the term. Renewed in part, they would be blocked for a window.

use std::collections::{BTreeMap, BTreeSet};

use policy::Counter;

use super::balance::Holder;
use super::term::Term;
use super::transfers::Pair;
use crate::cell::Slot;
use crate::core::{Core, Now};
use crate::origin::NodeKey;

/// Circles are renewed while no transfer is larger than this many times the limit. They grow in
/// every term, and each round of messages renews only about a share.
const MOST_RENEWED: u64 = 64;

impl Core {
    /// Renews what this node has given in `term`. They are the same rights, so it has no less afterwards.
    pub(super) fn renew_rights(
        &mut self,
        slot: Slot,
        counter: &Counter,
        limit: u64,
        term: Term,
        holders: &[Holder],
        now: Now,
    ) {
        let Some(next) = Term::new(counter.id(), term.index + 1) else {
            return;
        };
        let me = self.config.me.node;
        let rights = self.counter_sync.rights(slot);
        // What it has received itself counts only if it was renewed.
        let own = counter.rights(limit, next.from).unwrap_or_default();
        let left = own.saturating_sub(rights.transfers.given_in(next.index, &[me]));
        let unrenewed = rights.transfers.unrenewed(term.index);
        let reachable = holders.iter().filter(|holder| holder.reachable);
        let reachable: BTreeMap<NodeKey, &Holder> = reachable.map(|it| (it.node, it)).collect();
        let mut nodes = unrenewed.iter().flat_map(|((from, to), _)| [from, to]);
        // Only a node that leaves renews earlier. The others will not renew circles through it.
        let renews_circles = term.is_ending(now.wall)
            && nodes.all(|node| reachable.contains_key(node))
            && rights.transfers.largest_in(term.index) <= limit.saturating_mul(MOST_RENEWED);
        let renewals = match renews_circles {
            true => all_renewals(me, left, &unrenewed, &reachable),
            false => net_renewals(me, left, &unrenewed, &reachable),
        };
        for (to, amount) in renewals {
            self.announce_rights(counter, to, next, amount, now);
        }
    }
}

/// Returns what `me` renews of up to `left`: all that it has given to nodes that use the limit.
fn all_renewals(
    me: NodeKey,
    mut left: u64,
    unrenewed: &[(Pair, u64)],
    reachable: &BTreeMap<NodeKey, &Holder>,
) -> Vec<(NodeKey, u64)> {
    let mut renewals = Vec::new();
    for ((from, to), given) in unrenewed {
        let amount = left.min(*given);
        if *from == me && amount > 0 && reachable.get(to).is_some_and(|it| it.rate > 0.0) {
            renewals.push((*to, amount));
            left -= amount;
        }
    }
    renewals
}

/// The same without circles: what `me` has given beyond its receipts, along the shortest paths to
/// nodes that use the limit and would otherwise lose rights.
fn net_renewals(
    me: NodeKey,
    left: u64,
    unrenewed: &[(Pair, u64)],
    reachable: &BTreeMap<NodeKey, &Holder>,
) -> Vec<(NodeKey, u64)> {
    let mut losses: BTreeMap<NodeKey, i128> = BTreeMap::new();
    for ((from, to), amount) in unrenewed {
        *losses.entry(*from).or_default() -= i128::from(*amount);
        *losses.entry(*to).or_default() += i128::from(*amount);
    }
    let gain = -losses.get(&me).copied().unwrap_or(0);
    let mut amount = u64::try_from(gain).unwrap_or(0).min(left);
    let others = || reachable.values().filter(|it| it.node != me);
    let mut unvisited: BTreeSet<NodeKey> = others().map(|it| it.node).collect();
    // The nodes at one distance from those with a loss, and the most that each can pass on to them.
    let mut nearest: BTreeMap<NodeKey, u64> = others()
        .filter(|it| it.rate > 0.0)
        .filter_map(|it| Some((it.node, u64::try_from(*losses.get(&it.node)?).ok()?)))
        .filter(|(_, loss)| *loss > 0)
        .collect();
    let mut renewals = Vec::new();
    while amount > 0 && renewals.is_empty() && !nearest.is_empty() {
        unvisited.retain(|node| !nearest.contains_key(node));
        let mut further: BTreeMap<NodeKey, u64> = BTreeMap::new();
        for ((from, to), given) in unrenewed {
            let most = nearest.get(to).map_or(0, |most| *most.min(given));
            if *from == me && most.min(amount) > 0 {
                renewals.push((*to, most.min(amount)));
                amount -= most.min(amount);
            } else if most > 0 && unvisited.contains(from) {
                let known = further.entry(*from).or_default();
                *known = most.max(*known);
            }
        }
        nearest = further;
    }
    renewals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_reaches_a_node_with_a_loss_is_renewed() {
        let holder = |node| Holder {
            node: NodeKey(node),
            free: 0,
            excess: 0,
            rate: 1.0,
            refused: 0,
            reachable: true,
        };
        // Node 4 is unreachable.
        let holders = [1, 2, 3].map(holder);
        let reachable = holders.iter().map(|it| (it.node, it)).collect();
        for (given, expected) in [
            (&[(1, 2, 50), (2, 4, 50), (4, 1, 50)][..], &[][..]),
            (&[(1, 2, 50), (2, 1, 40)], &[(2, 10)]),
            (&[(1, 2, 10), (2, 3, 10)], &[(2, 10)]),
            (&[(1, 4, 10), (4, 3, 10)], &[]),
            (&[(1, 2, 50), (2, 3, 50), (1, 3, 9), (3, 1, 54)], &[(3, 5)]),
            (&[(1, 2, 20), (1, 3, 20)], &[(2, 20), (3, 10)]),
        ] {
            let pair = |(from, to, amount): &(_, _, _)| ((NodeKey(*from), NodeKey(*to)), *amount);
            let unrenewed: Vec<_> = given.iter().map(pair).collect();
            let found = net_renewals(NodeKey(1), 30, &unrenewed, &reachable);
            let found: Vec<_> = found.iter().map(|(to, amount)| (to.0, *amount)).collect();
            assert_eq!(found, expected, "{given:?}");
        }
    }
}
