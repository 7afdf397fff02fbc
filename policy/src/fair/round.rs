//! The data that a round works on, for rate limits and slots alike.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::allocation::{self, Bid};
use super::balancer::TenantDemand;
use super::gate::Account;

/// The bounds of the headroom for tenants that are not paced, as fractions of the limit.
pub(super) const MIN_HEADROOM: f64 = 0.01;
pub(super) const MAX_HEADROOM: f64 = 0.08;

/// For how many seconds a refusal counts. Most clients are asked to retry after one.
const BACKLOG_MEMORY: f64 = 2.0;

/// The limit at the time of a round. Times are in seconds.
pub(super) struct Round {
    /// What there is to divide.
    pub(super) amount: f64,
    /// The part of `amount` that is neither used nor reserved.
    pub(super) free: f64,
    /// The time since the last round.
    pub(super) elapsed: f64,
    /// The nodes that have demand, including this one.
    pub(super) nodes: f64,
}

/// What must stay free until the next round.
pub(super) struct Floors {
    /// Paced tenants leave this much.
    pub(super) headroom: f64,
    /// The other tenants leave this much once their credit is spent.
    pub(super) lending_floor: f64,
}

/// What the balancer remembers of one tenant.
#[derive(Debug, Default)]
pub(super) struct TenantState {
    /// `None` if only other nodes have its requests.
    pub(super) account: Option<Arc<Account>>,
    pub(super) local: TenantDemand,
    /// The sum over all nodes.
    pub(super) fleet: TenantDemand,
    /// The demand on those nodes where it is backlogged.
    pub(super) backlogged_demand: f64,
    pub(super) share: f64,
    pub(super) is_paced: bool,
    /// The content of its token bucket, or the slot-seconds that it is owed.
    pub(super) credit: f64,
    /// `Account::taken` at the start of the round.
    pub(super) taken: i64,
    /// Seconds since its last request on this node.
    pub(super) idle_for: f64,
    /// The seconds for which its last refusal still counts.
    pub(super) backlogged_for: f64,
}

/// What a tenant's requests have done since the last round.
#[derive(Default)]
pub(super) struct Sample {
    /// Negative if requests have returned more than others have taken.
    pub(super) taken: f64,
    pub(super) refused: f64,
    pub(super) largest_request: f64,
}

impl TenantState {
    pub(super) fn take_sample(&mut self, elapsed: f64) -> Sample {
        let Some(account) = &self.account else {
            return Sample::default();
        };
        let taken_before = std::mem::replace(&mut self.taken, account.taken.load(Relaxed));
        let largest_request = account.largest_request.swap(0, Relaxed);
        self.local.weight = account.weight.load(Relaxed).max(1);
        self.idle_for = if largest_request > 0 {
            0.0
        } else {
            self.idle_for + elapsed
        };
        let refused = account.refused.swap(0, Relaxed);
        self.backlogged_for = if refused > 0 {
            BACKLOG_MEMORY
        } else {
            self.backlogged_for - elapsed
        };
        Sample {
            taken: self.taken.wrapping_sub(taken_before) as f64,
            refused: refused as f64,
            largest_request: largest_request as f64,
        }
    }

    /// Adds the demand on one node to `fleet`.
    pub(super) fn add_node(&mut self, node: TenantDemand) {
        let fleet = &mut self.fleet;
        fleet.weight = fleet.weight.max(node.weight).max(1);
        fleet.demand += node.demand;
        fleet.used += node.used;
        fleet.largest_request = fleet.largest_request.max(node.largest_request);
        if node.is_backlogged {
            fleet.is_backlogged = true;
            self.backlogged_demand += node.demand;
        }
    }

    /// Returns this node's fraction of the tenant's demand.
    pub(super) fn local_fraction(&self) -> f64 {
        fraction(self.local.demand, self.fleet.demand)
    }

    /// Lets the tenant's requests take `credit` more than at the start of the round.
    pub(super) fn grant(&self, credit: f64) {
        if let Some(account) = &self.account {
            let refill = (self.share * self.local_fraction()).ceil();
            account
                .allowed
                .store(self.taken.wrapping_add(credit.ceil() as i64), Relaxed);
            account.refill.store(refill as u64, Relaxed);
            account.is_paced.store(self.is_paced, Relaxed);
        }
    }

    pub(super) fn bid(&self) -> Bid {
        Bid {
            demand: self.fleet.demand,
            weight: self.fleet.weight.into(),
        }
    }
}

/// Sets the share of each tenant. `bids` has the same order.
pub(super) fn assign_shares(capacity: f64, bids: &[Bid], tenants: &mut [&mut TenantState]) {
    for (tenant, share) in tenants.iter_mut().zip(allocation::shares(capacity, bids)) {
        tenant.share = share;
    }
}

pub(super) fn fraction(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}
