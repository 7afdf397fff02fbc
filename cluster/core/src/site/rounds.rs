//! A round is one call that claims a batch of leases from the hub. A site runs one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterId, Timestamp};
use proto::site as wire;

use super::lease::LeaseKey;
use super::{REFRESH_MAX, SiteLeases, allowance_id};
use crate::time::Now;
use crate::wait_list::NOBODY;

/// The most claims (requests for a lease) that the hub accepts from an edge site in one call.
pub const CLAIMS_MAX: usize = 200;
/// The most claims that a site sends in one call. That takes half a second at 64 kbit/s, and holds the
/// store's locks only briefly.
pub const CLAIMS_PER_ROUND: usize = 64;
/// The most claims that no request waits for which are added to a call to the hub while requests are waiting.
const EXTRA_CLAIMS: usize = 4;
/// The shortest interval between two checks of the leases that no request waits for.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
const SWEEP_PER_LEASE: Duration = Duration::from_micros(200);
/// The shortest interval between two refreshes of the leases whose share depends on the site's usage.
const REFRESH_MIN: Duration = Duration::from_secs(300);
const REFRESH_PER_LEASE: Duration = Duration::from_secs(10);

impl SiteLeases {
    /// Marks all leases to be claimed again, because the store may have lost claims or the sites' shares
    /// changed.
    pub fn claim_all_again(&mut self) {
        self.leases
            .values_mut()
            .for_each(|lease| lease.is_stale = true);
        self.due.clear();
        self.next_schedule = Duration::ZERO;
    }

    /// Handles the hub's request to give back the unused lease of a budget that another holder needs. If it
    /// names the site's offline allowance, another installation (disk) of the site has come or gone. That
    /// changes all shares, so all leases are claimed again.
    pub fn recall(&mut self, counter: &str, now: Now) {
        let Ok(id) = counter.parse::<CounterId>() else {
            return;
        };
        let key = (counter.into(), id.epoch(now.wall));
        let allowance = self.allowance_share();
        if id
            == (CounterId {
                entity: self.terms.name.as_str().into(),
                ..allowance_id()
            })
        {
            self.claim_all_again();
        } else if let Some(lease) = self.leases.get_mut(&key) {
            lease.recall(allowance, now);
            self.due.push_front(key);
        }
    }

    pub(super) fn begin_round(&mut self, now: Now) -> Option<Vec<wire::Claim>> {
        if now.mono >= self.next_refresh {
            self.refresh(now);
        }
        if now.mono >= self.next_sweep && self.due.is_empty() {
            self.sweep(now);
        }
        let extra = if self.wait_lists.is_empty() {
            usize::MAX
        } else {
            EXTRA_CLAIMS
        };
        let due = std::iter::from_fn(|| self.due.pop_front()).take(extra);
        let urgent = self
            .wait_lists
            .keys()
            .chain([&self.allowance_key])
            .chain(&self.active);
        let allowance = self.terms.allowance_nano_usd;
        let mut claims = BTreeMap::new();
        for key in urgent.cloned().chain(due) {
            let waiting = self.wait_lists.get(&key).unwrap_or(&NOBODY);
            if !claims.contains_key(&key)
                && let Some(lease) = self.leases.get_mut(&key)
                && key.1 >= lease.counter.period(now.wall)
                && lease.needs_claim(waiting, allowance, now)
            {
                self.unsaved.insert(key.clone());
                claims.insert(key, lease.claim(waiting, allowance, now));
            }
            if claims.len() == CLAIMS_PER_ROUND {
                break;
            }
        }
        self.pending = (!claims.is_empty()).then(|| claims.into_values().collect());
        self.pending.clone()
    }

    fn refresh(&mut self, now: Now) {
        let mut pause = Duration::ZERO;
        for (key, lease) in &mut self.leases {
            if lease.earned > 0 && lease.is_current(now) || *key == self.allowance_key {
                lease.is_stale = true;
                pause += REFRESH_PER_LEASE;
            }
        }
        self.next_refresh = now.mono + pause.clamp(REFRESH_MIN, REFRESH_MAX);
    }

    /// Queues the leases that are too small or too large, the nearest periods first.
    fn sweep(&mut self, now: Now) {
        let count = u32::try_from(self.leases.len()).unwrap_or(u32::MAX);
        self.next_sweep = now.mono + SWEEP_EVERY.max(SWEEP_PER_LEASE * count);
        let allowance = self.terms.allowance_nano_usd;
        let due = self
            .leases
            .iter()
            .filter(|(_, lease)| lease.needs_claim(&NOBODY, allowance, now));
        let mut due: Vec<_> = due
            .map(|(key, lease)| (key.1 - lease.counter.period(now.wall), key))
            .collect();
        due.sort_by_key(|(ahead, _)| *ahead);
        self.due = due.into_iter().map(|(_, key)| key.clone()).collect();
    }

    /// Applies the hub's response to [`super::Step::claims`], or `None` if the call failed. The caller must
    /// correct the clock from the response first.
    pub fn finish_round(&mut self, response: Option<wire::LeaseResponse>, now: Now) {
        if let Some(response) = &response {
            self.finished_rounds += 1;
            self.confirm_time(Timestamp(response.now_ms), now);
        }
        let allowance_before = self.allowance_share();
        let mut grants = response.into_iter().flat_map(|response| response.grants);
        let mut current = Vec::new();
        for claim in self.pending.take().into_iter().flatten() {
            let key: LeaseKey = (claim.counter.as_str().into(), claim.period);
            match (self.leases.get_mut(&key), grants.next()) {
                (Some(lease), Some(mut grant)) => {
                    if key == self.allowance_key {
                        grant = allowance_grant(&claim, grant);
                    }
                    lease.accept(&claim, &grant, now);
                    current.extend(lease.is_current(now).then(|| (key.clone(), grant.earned)));
                    self.unsaved.insert(key);
                }
                (Some(lease), None) => lease.is_stale = true,
                (None, _) => {}
            }
        }
        for (key, earned) in current {
            self.follow_use(key, earned);
        }
        if self.allowance_share() != allowance_before {
            self.claim_all_again();
        }
    }

    /// Marks a budget's current and later leases to be claimed again if the site's usage-based share has
    /// changed by more than a quarter.
    fn follow_use(&mut self, current: LeaseKey, earned: u64) {
        let last = (Arc::clone(&current.0), i64::MAX);
        for (_, lease) in self.leases.range_mut(current..=last) {
            lease.is_stale |= lease.earned.abs_diff(earned) > earned / 4;
        }
    }
}

fn allowance_grant(claim: &wire::Claim, mut grant: wire::Grant) -> wire::Grant {
    // The offline allowance limits only what the site spends without the hub. So the grant always covers the
    // requests that have waited for the hub's response.
    grant.amount = grant.amount.max(claim.needed);
    grant
}
