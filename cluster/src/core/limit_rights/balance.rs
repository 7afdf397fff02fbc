//! Calculates which rights a node gives to others. Pure.
//!
//! All nodes calculate the transfers from nearly the same figures, and each carries out its own.
//! Wrong figures make a transfer useless, but never unsafe: a node gives only what it has.

use crate::enforcement;
use crate::origin::NodeKey;

/// Below this many requests per second, it is chance which nodes have had the last ones.
const RARE_REQUESTS: f64 = 0.25;

/// An equal part of the free rights is ample if it suffices for this many requests.
const AMPLE_REQUESTS: u64 = 2;

/// A node with rights to a limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Holder {
    pub(crate) node: NodeKey,
    /// Its rights that are neither used nor reserved.
    pub(crate) free: u64,
    /// What it has used beyond its rights, because it had more when it used them.
    pub(crate) excess: u64,
    /// How fast it uses the limit, per second.
    pub(crate) rate: f64,
    /// The amount that it refused lately for lack of rights.
    pub(crate) refused: u64,
    /// Whether it can give and receive rights now.
    pub(crate) reachable: bool,
}

impl Holder {
    /// Subtracts rights that the node blocks. If it has fewer, it needs the difference too before it
    /// can admit a request.
    pub(super) fn withhold(&mut self, amount: u64) {
        if self.refused > 0 {
            self.refused = self
                .refused
                .saturating_add(amount.saturating_sub(self.free));
        }
        self.free = self.free.saturating_sub(amount);
    }
}

/// Returns true if equal parts serve best: `rate`, that of all nodes, is low, and the parts are ample.
/// `request` is the largest one.
pub(super) fn is_rarely_used(holders: &[Holder], rate: f64, request: u64) -> bool {
    let free = holders.iter().map(|holder| holder.free);
    let part = free.fold(0, u64::saturating_add) / holders.len().max(1) as u64;
    rate < RARE_REQUESTS * request as f64 && part / AMPLE_REQUESTS >= request
}

/// Returns what `me` gives to other nodes. `holders` is ordered by node.
///
/// A node should have the amount that it refused, and a part of the rest according to its use. It
/// receives rights when it has less than half of that.
pub(crate) fn transfers(counter: &str, me: NodeKey, holders: &[Holder]) -> Vec<(NodeKey, u64)> {
    let transfers = of_surplus(counter, me, holders);
    match transfers.is_empty() {
        true => for_refusals(counter, me, holders),
        false => transfers,
    }
}

/// Returns what `me` gives of the rights that it has beyond its target.
fn of_surplus(counter: &str, me: NodeKey, holders: &[Holder]) -> Vec<(NodeKey, u64)> {
    let targets = targets(counter, holders);
    // Those who have too much and those who have too little are laid side by side. Where they
    // overlap, one gives to the other.
    let (mut given, mut mine) = (0_u128, None);
    for (holder, target) in holders.iter().zip(&targets) {
        let more = u128::from(holder.free.saturating_sub(*target));
        if holder.node == me {
            mine = Some((given, given + more));
        }
        given += more;
    }
    let Some((from, until)) = mine.filter(|(from, until)| from < until) else {
        return Vec::new();
    };
    let (mut received, mut transfers) = (0_u128, Vec::new());
    for (holder, target) in holders.iter().zip(&targets) {
        let has_enough = holder.free >= holder.refused.min(*target).max(target / 2);
        if has_enough && holder.excess == 0 {
            continue;
        }
        let end = received + u128::from(target.saturating_sub(holder.free));
        let amount = end.min(until).saturating_sub(received.max(from));
        if amount > 0 {
            transfers.push((holder.node, u64::try_from(amount).unwrap_or(u64::MAX)));
        }
        received = end;
    }
    transfers
}

/// Returns what refusing nodes lack, if `me` can spare most.
///
/// Each node measures the rates itself, so each may see the surplus at another one. This rule does
/// without rates.
fn for_refusals(counter: &str, me: NodeKey, holders: &[Holder]) -> Vec<(NodeKey, u64)> {
    let (needs, _) = needs(counter, holders);
    let with_needs = || holders.iter().zip(&needs);
    let spare = with_needs().map(|(holder, need)| (holder.free.saturating_sub(*need), holder.node));
    let Some((mut spare, _)) = spare.max().filter(|(_, node)| *node == me) else {
        return Vec::new();
    };
    let mut transfers = Vec::new();
    for (holder, need) in with_needs().filter(|(holder, _)| holder.refused > 0) {
        let amount = need.saturating_sub(holder.free).min(spare);
        if amount > 0 {
            transfers.push((holder.node, amount));
            spare -= amount;
        }
    }
    transfers
}

/// Returns what each holder needs for its excess and its refusals, as far as the free rights
/// suffice, and the rest of them.
fn needs(counter: &str, holders: &[Holder]) -> (Vec<u64>, u64) {
    let free = |holder: &Holder| holder.free;
    let mut rest = holders.iter().map(free).fold(0, u64::saturating_add);
    let mut needs = vec![0_u64; holders.len()];
    // What was used is gone, whoever had the rights to it.
    for (need, holder) in needs.iter_mut().zip(holders) {
        *need = holder.excess.min(rest);
        rest -= *need;
    }
    // If the rest is not enough for all, the same nodes get it on every node's account.
    let mut refusing: Vec<usize> = (0..holders.len())
        .filter(|index| holders[*index].refused > 0 && holders[*index].reachable)
        .collect();
    refusing.sort_by_key(|index| enforcement::rendezvous::weight(counter, holders[*index].node));
    for index in refusing {
        let refused = holders[index].refused;
        if refused <= rest {
            needs[index] += refused;
            rest -= refused;
        }
    }
    (needs, rest)
}

/// Returns how much of all free rights each holder should have. The sum is what is free.
fn targets(counter: &str, holders: &[Holder]) -> Vec<u64> {
    let (mut targets, rest) = needs(counter, holders);
    // If nobody uses the limit, all have the same part.
    let (places, rates): (Vec<usize>, Vec<(NodeKey, f64)>) = holders
        .iter()
        .enumerate()
        .filter(|(_, holder)| holder.reachable)
        .map(|(place, holder)| (place, (holder.node, holder.rate)))
        .unzip();
    let shares = enforcement::weighted_shares(rest, counter, &rates);
    for (place, share) in places.into_iter().zip(shares) {
        targets[place] += share;
    }
    targets
}

/// Returns what `me` gives away because it stops: nearly all, to the node that uses most. It keeps
/// the part of a node without requests, to begin with if it returns.
pub(crate) fn hand_over(
    counter: &str,
    me: NodeKey,
    mut holders: Vec<Holder>,
) -> Option<(NodeKey, u64)> {
    let mine = holders.iter().position(|holder| holder.node == me)?;
    let weight = |holder: &Holder| enforcement::rendezvous::weight(counter, holder.node);
    let (heir, _) = holders
        .iter()
        .enumerate()
        .filter(|(index, holder)| *index != mine && holder.reachable)
        .max_by(|(_, left), (_, right)| {
            let by_rate = left.rate.total_cmp(&right.rate);
            by_rate.then_with(|| weight(left).cmp(&weight(right)))
        })?;
    holders[mine].rate = 0.0;
    holders[heir].rate = holders[heir].rate.max(f64::MIN_POSITIVE);
    let kept = targets(counter, &holders)[mine];
    let amount = holders[mine].free.saturating_sub(kept);
    (amount > 0).then_some((holders[heir].node, amount))
}
