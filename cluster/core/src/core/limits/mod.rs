//! Evaluates each limit: its mode on this node, its quota in a partition, and its maximum overshoot.

pub(super) mod limit_state;
pub(super) mod state;

use std::time::Duration;

use policy::{Counter, Enforcement, LimitMode, NodeAllowance};

use crate::cell::{Slot, in_turn};
use crate::config::StrictFallback;
use crate::core::limits::state::LimitDecision;
use crate::core::peer_links::peer::Peer;
use crate::core::{ClockSync, Core, CounterSync, LimitEvaluator, LocalNode, Now, TICK};
use crate::enforcement::{self, ClusterTiming};
use crate::origin::NodeKey;
use crate::view::VIEW_LIMITS;

/// The most counters that one tick evaluates in the periodic pass over all counters. It also evaluates up to
/// this many counters that have changed.
const PER_TICK: usize = 1_000;

/// Most counters that one tick evaluates because they are nearly exhausted.
const NEAR_PER_TICK: usize = 250;

/// The interval between two passes that evaluate the limits of all counters.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// A counter is evaluated at each tick once its usage reaches this many tenths of its limit.
const NEAR_TENTHS: u128 = 5;

/// The assumed replication delay between nodes until one is measured.
const FIRST_DELAY: Duration = Duration::from_millis(50);

impl Core {
    /// Evaluates the counters that changed, the nearly exhausted ones, and the next batch of the periodic
    /// round.
    pub(super) fn evaluate_limits(&mut self, now: Now) {
        self.set_common_quota(now);
        if std::mem::take(&mut self.local.evaluate_all_limits) {
            self.limit_evaluator.begin_round();
        }
        let timing = timing(now.mono, &self.clock, &self.local);
        self.counter_sync.table().set_nodes(timing.nodes);
        let live = Vec::from_iter(self.local.live_peers().map(|it| it.identity.node));
        let limit_evaluator = &mut self.limit_evaluator;
        let mut due = self
            .counter_sync
            .take_stale(&mut limit_evaluator.next_stale, PER_TICK);
        due.extend(in_turn(
            &limit_evaluator.near,
            &mut limit_evaluator.next_near,
            NEAR_PER_TICK,
        ));
        let (some, next) = self
            .counter_sync
            .some_from(self.limit_evaluator.next, PER_TICK);
        let in_round = self.limit_evaluator.next != Slot::FIRST
            || self.limit_evaluator.round_began.is_zero()
            || now.mono.saturating_sub(self.limit_evaluator.round_began) >= ROUND_INTERVAL;
        if in_round {
            if self.limit_evaluator.next == Slot::FIRST {
                self.limit_evaluator.round_began = now.mono;
            }
            for slot in &some {
                self.limit_evaluator
                    .note_nearest(*slot, now, &self.counter_sync);
                if self.counter_sync.remove_if_idle(*slot) {
                    due.remove(slot);
                    self.limit_evaluator.near.remove(slot);
                } else {
                    due.insert(*slot);
                }
            }
            self.limit_evaluator.next = next.unwrap_or(Slot::FIRST);
            if next.is_none() {
                self.limit_evaluator.end_round();
            }
        }
        for slot in due {
            self.evaluate_limit(slot, &timing, &live, now);
        }
    }

    fn evaluate_limit(&mut self, slot: Slot, timing: &ClusterTiming, live: &[NodeKey], now: Now) {
        let staleness = timing.staleness();
        self.partition
            .load_limit_of_used_quota(slot, now.wall, &self.counter_sync);
        let Some(tracked) = self.counter_sync.counter_mut(slot) else {
            self.limit_evaluator.near.remove(&slot);
            return;
        };
        let Some(counter) = tracked.counter().cloned() else {
            return;
        };
        let is_limited = tracked.limited().is_some();
        // Reload the limit: if it was raised, a quota from the old amount would refuse the next request.
        if self.limit_evaluator.near.contains(&slot) {
            self.counter_sync.table().refresh_limit(&counter, now.wall);
        }
        // Counters without requests on this node need a baseline (the usage that all members have seen) too,
        // because their quota during a partition depends on it.
        self.partition
            .update_baseline(slot, now, &mut self.counter_sync, &self.local);
        if !is_limited {
            return;
        }
        let seen = counter.total(now.wall);
        self.partition
            .update_unreachable_usage(slot, &counter, now, &mut self.counter_sync);
        let decision = self.decide(slot, &counter, seen, timing, live, now);
        let Some(limited) = self.counter_sync.limit_mut(slot) else {
            return;
        };
        let ceiling = limited.limit;
        let (here, full) = match decision.quota {
            Some(quota) => (counter.own_total(now.wall), quota),
            // Unreachable nodes may have admitted more requests, so their usage is left out when measuring by
            // how much requests exceed their reservations.
            None => {
                let theirs = limited.unreachable_usage.sum();
                (seen.saturating_sub(theirs), ceiling.saturating_sub(theirs))
            }
        };
        limited.overrun.note(here, full, staleness, now.mono);
        let rate = limited.rate(now.mono);
        limited.peak.add(rate, now.mono);
        let allowance = NodeAllowance {
            quota: decision.quota,
            mode: decision.mode,
            overshoot_bound: decision.bound,
            trigger: enforcement::trigger(limited.limit, seen, timing.nodes),
        };
        if limited.allowance != Some(allowance) {
            limited.set_allowance(allowance);
            counter.set_allowance(allowance);
        }
        let (level, end) = match decision.quota {
            Some(quota) => (here, quota),
            None => (seen, ceiling),
        };
        let near = u128::from(level) * 10 >= u128::from(end) * NEAR_TENTHS;
        if near && (timing.nodes > 1 || decision.mode == LimitMode::Share) {
            self.limit_evaluator.near.insert(slot);
        } else {
            self.limit_evaluator.near.remove(&slot);
        }
        // Free the state of an idle limit, unless the cluster status shows it as one of the fullest.
        if decision.quota.is_none()
            && limited.is_at_rest(seen, now.mono)
            && !self.limit_evaluator.nearest.contains(&slot)
            && let Some(tracked) = self.counter_sync.counter_mut(slot)
        {
            tracked.drop_limit_state();
        }
    }

    fn decide(
        &mut self,
        slot: Slot,
        counter: &Counter,
        seen: u64,
        timing: &ClusterTiming,
        live: &[NodeKey],
        now: Now,
    ) -> LimitDecision {
        let quota = self
            .partition
            .quota_of(slot, counter, now, &self.counter_sync, &self.local);
        let elsewhere = self.usage_on_other_sides(slot, counter, now);
        let of_dead =
            self.partition
                .usage_of_dead_nodes(slot, counter, now, &self.counter_sync, &self.local);
        let (detection_delay, deaths) = (self.partition.detection_delay(), self.partition.deaths());
        let Some(limited) = self.counter_sync.limit_mut(slot) else {
            return LimitDecision::open(0);
        };
        let (limit, peak) = (limited.limit, limited.peak.at_time(now.mono));
        limited
            .others
            .retain(|(node, _)| live.binary_search(node).is_ok());
        let (burst, overrun) = (limited.burst(now.mono), limited.largest_overrun());
        let makes_claims = limited.enforcement == Enforcement::Eventual && quota.is_none();
        let mut bound = if makes_claims && self.claims.are_exact(now.mono) {
            enforcement::bound_with_claims(peak, overrun, timing)
        } else {
            enforcement::overshoot_bound(limit, peak, burst, overrun, timing)
        };
        let id = counter.id();
        let until = id.expires_at(id.epoch(now.wall));
        let overshoot = quota.map(|quota| quota.overshoot(peak, detection_delay));
        let overshoot = overshoot.or(elsewhere.map(|taken| (taken, 0)));
        limited
            .partition_overshoot
            .update(overshoot, of_dead, deaths, until, now.wall);
        let apart = limited
            .partition_overshoot
            .current(seen.saturating_sub(limit), now.wall);
        bound = bound.saturating_add(apart);
        if limited.enforcement == Enforcement::Strict {
            // An unreachable node may have fallen back to eventual enforcement.
            let falls_back =
                self.local.config.leases.fallback == StrictFallback::Eventual && apart > 0;
            return LimitDecision::strict(limited, bound, falls_back || self.leases.are_bypassed());
        }
        let mut decision = LimitDecision::open(bound);
        if let Some(quota) = quota {
            (decision.quota, decision.mode) = (Some(quota.own()), LimitMode::Share);
        }
        decision
    }
}

impl LimitEvaluator {
    fn note_nearest(&mut self, slot: Slot, now: Now, counter_sync: &CounterSync) {
        let Some(tracked) = counter_sync.counter(slot) else {
            return;
        };
        let (Some(counter), Some(limit)) = (tracked.counter(), tracked.limit()) else {
            return;
        };
        let parts = u128::from(counter.total(now.wall)) * 1_000_000 / u128::from(limit.max(1));
        self.found
            .push((u64::try_from(parts).unwrap_or(u64::MAX), slot));
        if self.found.len() >= VIEW_LIMITS * 8 {
            self.shorten_found();
        }
    }

    fn shorten_found(&mut self) {
        let found = &mut self.found;
        found.sort_unstable_by(|left, right| right.0.cmp(&left.0).then(left.1.cmp(&right.1)));
        found.truncate(VIEW_LIMITS);
    }

    fn end_round(&mut self) {
        self.shorten_found();
        let found = std::mem::take(&mut self.found);
        self.nearest = found.into_iter().map(|(_, slot)| slot).collect();
    }
}

/// Returns the timing of the cluster, from measured delays and clocks.
pub(super) fn timing(now: Duration, clock: &ClockSync, local: &LocalNode) -> ClusterTiming {
    let links = local.peers.values().filter_map(Peer::link);
    let mut delay = None;
    let mut skew = clock.error();
    for link in links {
        delay = delay.max(link.sync.lag(now));
        if let Some(best) = link.best_sample() {
            skew = skew.max(clock.error() + best.rtt / 2);
        }
    }
    ClusterTiming {
        nodes: 1 + local.live_peers().count() as u64,
        interval: local.config.sync_interval,
        delay: delay.unwrap_or(FIRST_DELAY) + TICK,
        tick: TICK,
        skew,
    }
}
