//! The rule by which a lease is granted: usage and open leases together never exceed the limit.
//!
//! The function `lease_limits` applies the same rule in Postgres, and a test compares the two.

use std::collections::BTreeMap;

use crate::lease_message::{Claim, LeaseGrant, LeaseRequest, OpenLease};
use crate::origin::Origin;

/// What is known about a lease beyond its claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    Active,
    /// Its holder has stopped renewing it, and may have used it.
    Stranded,
    /// It does not count any more.
    Expired,
}

impl LeaseRequest {
    /// Decides this request. `usage` has the totals of processes in the epochs that count.
    pub fn decide<'a>(
        &self,
        mut usage: BTreeMap<Origin, u64>,
        claims: impl Iterator<Item = (&'a Claim, LeaseState)>,
    ) -> LeaseGrant {
        let Claim { holder, period, .. } = self.claim;
        usage.remove(&holder);
        let mut others = Vec::new();
        for (claim, state) in claims.filter(|(it, _)| it.holder != holder && it.period == period) {
            let settled = claim.settled.iter();
            let settled = settled.filter(|(epoch, _)| self.epochs.contains(epoch));
            let settled = sum(settled.map(|(_, amount)| *amount));
            let counts = state != LeaseState::Expired && claim.last_epoch >= *self.epochs.start();
            let most = settled.saturating_add(if counts { claim.leased } else { 0 });
            // Usage that was reported after the claim came out of its lease.
            let total = usage.entry(claim.holder).or_default();
            let used = settled.max(*total);
            *total = used.max(most);
            others.extend((most > used).then(|| OpenLease {
                holder: claim.holder,
                amount: most - used,
                unused: most.saturating_sub(used.max(settled.saturating_add(claim.held))),
                is_stranded: state == LeaseState::Stranded,
            }));
        }
        others.sort_by_key(|lease| lease.holder);
        let taken = sum(usage.into_values());
        let free = self.remaining_limit.saturating_sub(taken);
        // Leases shrink as the limit runs out, so that its end needs few recalls.
        let spare = free.saturating_sub(self.needed) / 2 / self.nodes.max(1);
        let fair = if free < self.minimum_grant {
            self.retained
        } else {
            self.needed.saturating_add(spare).max(self.retained)
        };
        LeaseGrant {
            amount: fair.min(self.claim.leased).min(free),
            taken,
            others,
        }
    }
}

pub(super) fn sum(amounts: impl Iterator<Item = u64>) -> u64 {
    amounts.fold(0, u64::saturating_add)
}
