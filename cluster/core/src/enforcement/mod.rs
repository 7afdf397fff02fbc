//! Calculates how much of a shared limit this node may use. Pure arithmetic.
//!
//! The shares of nodes with the same view add up to what is left of a limit. The quotas of all
//! nodes of a partition add up to the limit at most.

mod rate;
pub(crate) mod rendezvous;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use self::rate::{Peak, Rate};
use crate::origin::NodeKey;

/// A node sends its usage at once after it has used one part in this many of its share of the rest.
const TRIGGER_PARTS: u64 = 100;

/// Fraction of the total rate that is spread over all nodes, so that a node that starts to use a
/// limit has a share.
const FOR_BEGINNERS: f64 = 0.05;

/// Up to this many live members, cells far from their limit are sent as often as others.
const SMALL_FLEET: u64 = 8;

/// Timing of the cluster, the same for all limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClusterTiming {
    /// Live members, this node among them.
    pub(crate) nodes: u64,
    /// S: how long a change waits to be sent.
    pub(crate) interval: Duration,
    /// D: longest time from sending a change until all nodes have merged it.
    pub(crate) delay: Duration,
    /// How long a node takes to notice that it should send at once.
    pub(crate) tick: Duration,
    /// θ: largest difference between the clocks of live members.
    pub(crate) skew: Duration,
}

impl ClusterTiming {
    /// S + D.
    pub(crate) fn staleness(&self) -> Duration {
        self.interval + self.delay
    }
}

/// Returns the size of the guard band: what all nodes can use before they learn of it. A limit with
/// a smaller rest is nearly exhausted.
pub(crate) fn band(rate: f64, timing: &ClusterTiming) -> u64 {
    ceil(rate * timing.staleness().as_secs_f64())
}

/// Returns how much this node may use before it must send its usage at once.
pub(crate) fn trigger(limit: u64, seen: u64, nodes: u64) -> u64 {
    (limit.saturating_sub(seen) / TRIGGER_PARTS / nodes.max(1)).max(1)
}

/// Returns how long a change of a counter may wait before it is sent.
pub(crate) fn publish_interval(
    base: Duration,
    seen: u64,
    limit: Option<u64>,
    nodes: u64,
) -> Duration {
    let Some(limit) = limit.filter(|_| nodes > SMALL_FLEET) else {
        return base;
    };
    let (seen, limit) = (u128::from(seen), u128::from(limit));
    if seen * 2 < limit {
        base * 10
    } else if seen * 10 < limit * 9 {
        base * 5 / 2
    } else {
        base
    }
}

/// Returns this node's share of `rest`, as [`weighted_shares`] calculates it.
pub(crate) fn weighted_share(
    rest: u64,
    counter: &str,
    me: NodeKey,
    rates: &[(NodeKey, f64)],
) -> u64 {
    if rates.is_empty() {
        return rest;
    }
    let shares = weighted_shares(rest, counter, rates);
    let mine = rates.iter().position(|(node, _)| *node == me);
    mine.map_or(0, |index| shares[index])
}

/// Divides `rest` among nodes, weighted by how fast each uses the limit. The shares add up to
/// `rest`.
pub(crate) fn weighted_shares(rest: u64, counter: &str, rates: &[(NodeKey, f64)]) -> Vec<u64> {
    let nodes = rates.len();
    let total: f64 = rates.iter().map(|(_, rate)| rate).sum();
    let weight = |rate: f64| match total > 0.0 {
        true => (rate + total * FOR_BEGINNERS / nodes as f64) / (total * (1.0 + FOR_BEGINNERS)),
        false => 1.0 / nodes as f64,
    };
    // For very large numbers, rounding errors could exceed the rest.
    let mut left = rest;
    let mut shares: Vec<u64> = rates
        .iter()
        .map(|(_, rate)| {
            let share = ((rest as f64 * weight(*rate)) as u64).min(left);
            left -= share;
            share
        })
        .collect();
    let mut order: Vec<(bool, u64, NodeKey, usize)> = rates
        .iter()
        .enumerate()
        .map(|(index, (node, rate))| {
            let weight = rendezvous::weight(counter, *node);
            (*rate > 0.0, weight, *node, index)
        })
        .collect();
    order.sort_unstable_by(|left, right| right.cmp(left));
    for (rank, (.., index)) in order.into_iter().enumerate() {
        let more = left / nodes as u64 + u64::from((rank as u64) < left % nodes as u64);
        shares[index] += more;
    }
    shares
}

/// Returns `parts` of `of` equal parts of `rest`, rounded down.
pub(crate) fn equal_share(rest: u64, parts: u64, of: u64) -> u64 {
    let part = u128::from(rest) * u128::from(parts.min(of)) / u128::from(of.max(1));
    u64::try_from(part).expect("a part of a u64 fits a u64")
}

/// Estimates what a silent peer has used since it was last heard: its last rate for the time of the
/// silence, but at most its part of the rest.
pub(crate) fn unreported(rate: f64, silence: Duration, rest: u64, nodes: u64) -> u64 {
    ceil(rate * silence.as_secs_f64()).min(rest / nodes.max(1))
}

/// Returns the maximum overshoot of all nodes together:
/// `max(min(R (S + D), εL + R D'), B) + R θ + H`.
///
/// `R (S + D)` is at least one for each other node, because each may use the last unit at the same
/// moment, however low its rate. `D'` includes the time until a node notices that it must send at
/// once. `ε L` is at least one per node. `H` is what requests used beyond their reservations. For a
/// single node only `H` remains.
///
/// `R` is an average, but usage comes in pieces: a long prompt can be more than a second's worth.
/// So the bound is at least `B`, the sum of the nodes' largest recent messages.
pub(crate) fn overshoot_bound(
    limit: u64,
    rate: f64,
    burst: f64,
    overrun: u64,
    timing: &ClusterTiming,
) -> u64 {
    if timing.nodes <= 1 {
        return overrun;
    }
    let others = (timing.nodes - 1) as f64;
    let by_interval = others.max(rate * timing.staleness().as_secs_f64());
    let unsent = (limit / TRIGGER_PARTS).max(timing.nodes) as f64;
    let by_trigger = unsent + rate * (timing.delay + timing.tick).as_secs_f64();
    let skewed = rate * timing.skew.as_secs_f64();
    ceil(by_interval.min(by_trigger).max(burst) + skewed).saturating_add(overrun)
}

/// Rounds a non-negative number up.
fn ceil(value: f64) -> u64 {
    value.ceil() as u64
}
