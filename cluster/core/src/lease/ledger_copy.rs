//! A node's copy of how much of each budget edge sites may have leased.
//!
//! Nodes cannot poll a site, so they rely on this copy while the store is unavailable. It has one sum per
//! budget and period, however many sites there are, and each read from the store returns only the changes. A
//! sum with a larger version replaces a smaller one, so updates can also come from a peer or from disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterId, Timestamp};

use crate::lease_message::{Claim, LedgerCursor, LedgerUpdate, LedgerView, SiteTotal};
use crate::origin::{NodeKey, Origin};
use crate::time::Now;

/// The holder of a claim that stands for several sites. No process has such a small boot number.
const ALL_SITES: Origin = Origin {
    node: NodeKey(1),
    boot: 3,
};

#[derive(Clone, Copy, Debug, Default)]
struct KnownTotal {
    version: u64,
    amount: u64,
    received_at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct LedgerCopy {
    /// The amount leased to all sites, by counter and period.
    totals: BTreeMap<Arc<str>, BTreeMap<i64, KnownTotal>>,
    cursor: Option<LedgerCursor>,
    /// When this node last asked the store for the ledger: the leases of failed nodes and of edge sites.
    read_at: Duration,
    /// True if this node has had a complete copy of the leases that failed nodes left behind, and of the
    /// totals leased to edge sites.
    pub(super) is_complete: bool,
    /// True if the store had more stranded leases or site totals at the last read than one read returns.
    pub(super) is_truncated: bool,
}

impl LedgerCopy {
    pub(super) fn merge(&mut self, totals: Vec<SiteTotal>, received_at: Duration) {
        for SiteTotal {
            counter,
            period,
            version,
            amount,
        } in totals
        {
            let known = self
                .totals
                .entry(counter)
                .or_default()
                .entry(period)
                .or_default();
            if known.version < version {
                *known = KnownTotal {
                    version,
                    amount,
                    received_at,
                };
            }
        }
    }

    /// Records that a read starts, and returns the cursor from which it continues; `None` reads everything.
    pub(super) fn begin_read(&mut self, now: Duration) -> Option<LedgerCursor> {
        self.read_at = now;
        self.cursor.clone()
    }

    /// Returns true if the store was replaced since the last read, so that it may lack totals that this copy
    /// has.
    pub(super) fn is_of_another_store(&self, store_id: u64) -> bool {
        let is_other = |cursor: &LedgerCursor| cursor.store_id != store_id;
        !self.totals.is_empty() && self.cursor.as_ref().is_some_and(is_other)
    }

    /// Merges the site totals of an update. Returns claims for the amounts that the store has lost, as after
    /// a restore: an offline site cannot report its lease again, but may still spend it.
    pub(super) fn finish_read(&mut self, update: &mut LedgerUpdate, now: Now) -> Vec<Claim> {
        self.totals.retain(|counter, periods| {
            let current = counter
                .parse()
                .map_or(i64::MAX, |id: CounterId| id.epoch(now.wall));
            // Keep the previous period too, because a peer's clock may still be in it.
            *periods = periods.split_off(&(current - 1));
            !periods.is_empty()
        });
        let store_id = self.cursor.take().map(|cursor| cursor.store_id);
        self.is_truncated = update.is_truncated;
        self.is_complete = !update.is_truncated;
        self.cursor = self.is_complete.then(|| update.cursor.clone());
        let mut before = BTreeMap::new();
        if self.is_complete && store_id != Some(update.cursor.store_id) {
            before = std::mem::take(&mut self.totals);
        }
        self.merge(std::mem::take(&mut update.site_totals), now.mono);
        let mut lost = Vec::new();
        for (counter, periods) in before {
            for (period, known) in periods {
                let stored = self.get(&counter, period).unwrap_or_default();
                let mut total = known.of(&counter, period);
                if known.received_at > self.read_at {
                    self.merge(vec![total], known.received_at);
                } else if known.version > stored.version && known.amount > stored.amount {
                    total.amount -= stored.amount;
                    lost.push(claim_of(total));
                }
            }
        }
        lost.retain(|claim| claim.expires_at > now.wall);
        lost
    }

    fn get(&self, counter: &str, period: i64) -> Option<KnownTotal> {
        self.totals.get(counter)?.get(&period).copied()
    }

    /// Returns one claim for the leases of all sites. Its holder differs from the holder of the claims that
    /// `finish_read` returns, so both count.
    pub(super) fn claim(&self, counter: &Arc<str>, period: i64) -> Option<Claim> {
        let mut claim = claim_of(self.get(counter, period)?.of(counter, period));
        claim.holder.boot += 1;
        Some(claim)
    }

    /// Returns the site totals of these counters in the previous, current and next period.
    pub(super) fn view_of(&self, counters: &[Arc<str>], now: Timestamp) -> LedgerView {
        let polled = counters.iter().filter_map(|counter| {
            let periods = self.totals.get(counter)?;
            let current = counter.parse::<CounterId>().ok()?.epoch(now);
            let near = periods.range(current - 1..=current + 1);
            Some(near.map(move |(period, known)| known.of(counter, *period)))
        });
        self.view_with(polled.flatten().collect())
    }

    pub(super) fn view(&self) -> LedgerView {
        let all = self.totals.iter().flat_map(|(counter, periods)| {
            periods
                .iter()
                .map(move |(period, known)| known.of(counter, *period))
        });
        self.view_with(all.collect())
    }

    fn view_with(&self, site_totals: Vec<SiteTotal>) -> LedgerView {
        LedgerView {
            is_complete: self.is_complete,
            has_sites: !self.totals.is_empty(),
            site_totals,
        }
    }
}

impl KnownTotal {
    fn of(self, counter: &Arc<str>, period: i64) -> SiteTotal {
        SiteTotal {
            counter: Arc::clone(counter),
            period,
            version: self.version,
            amount: self.amount,
        }
    }
}

fn claim_of(total: SiteTotal) -> Claim {
    let id = total.counter.parse::<CounterId>().ok();
    Claim {
        counter: total.counter,
        holder: ALL_SITES,
        node: "sites".into(),
        version: total.version,
        period: total.period,
        settled: Vec::new(),
        leased: total.amount,
        held: 0,
        last_epoch: total.period,
        expires_at: id
            .and_then(|id| id.expires_at(total.period))
            .unwrap_or(Timestamp::NEVER),
        ttl: None,
    }
}
