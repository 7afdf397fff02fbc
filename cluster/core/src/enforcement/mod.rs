//! Calculates how much of a shared limit this node may use. Pure arithmetic.
//!
//! The quotas of all nodes of a partition add up to the limit at most.

mod rate;
pub(crate) mod rendezvous;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use self::rate::{Peak, Rate};

/// A node sends its usage at once when it has used its share of the remaining limit divided by this number.
const TRIGGER_PARTS: u64 = 100;

/// With up to this many live members, all counters are sent at the same interval, even those far from their
/// limit.
const SMALL_FLEET: u64 = 8;

/// Timing of the cluster, the same for all limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClusterTiming {
    /// The number of live members, including this node.
    pub(crate) nodes: u64,
    /// The sync interval, S in the formulas: how long a change waits to be sent.
    pub(crate) interval: Duration,
    /// The delay, D in the formulas: the longest time from sending a change until all nodes have merged it.
    pub(crate) delay: Duration,
    /// How long a node takes to notice that it should send at once.
    pub(crate) tick: Duration,
    /// The skew, θ in the formulas: the largest difference between the clocks of live members.
    pub(crate) skew: Duration,
}

impl ClusterTiming {
    /// Returns the longest time until all nodes know of a change: the sync interval plus the delay.
    pub(crate) fn staleness(&self) -> Duration {
        self.interval + self.delay
    }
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

/// Returns `rest * parts / of`, rounded down and at most `rest`.
pub(crate) fn equal_share(rest: u64, parts: u64, of: u64) -> u64 {
    let part = u128::from(rest) * u128::from(parts.min(of)) / u128::from(of.max(1));
    u64::try_from(part).expect("a part of a u64 fits a u64")
}

/// Returns the maximum overshoot while all nodes confirm claims: the usage during the clock skew, plus
/// `overrun`, the usage beyond reservations.
pub(crate) fn bound_with_claims(rate: f64, overrun: u64, timing: &ClusterTiming) -> u64 {
    match timing.nodes {
        ..=1 => overrun,
        _ => ceil(rate * timing.skew.as_secs_f64()).saturating_add(overrun),
    }
}

/// Returns the maximum overshoot of all nodes together while some node does not confirm claims:
/// `max(min(R (S + D), ε L + R D'), B) + R θ + H`.
///
/// `R` is the `rate` of all nodes per second, `L` the `limit`, and `ε` is 1 %. `S`, `D` and `θ` are in
/// `timing`, and `D'` is `D` plus one tick. `H` is the `overrun`, the usage beyond reservations. For a single
/// node only `H` remains.
///
/// `R (S + D)` is at least one for each other node, because each may use the last unit at the same moment.
/// `ε L` is at least one per node. `R` is an average, but one long prompt can exceed a second's worth. So the
/// result is at least `B`, the `burst`: the sum of the nodes' largest recent bursts.
///
/// For example, with 1,000 requests a second, a limit of 60,000, S = 100 ms and D = 25 ms, the nodes can
/// exceed the limit by 125 requests, apart from clock skew and bursts.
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

fn ceil(value: f64) -> u64 {
    value.ceil() as u64
}
