//! Admits requests while this node lacks a lease of a strict limit.
//!
//! The rejection of such a request is provisional, and lists the missing leases. The caller requests them
//! from the cluster and repeats the admission. If the cluster denies a lease, the next rejection by that
//! limit is final.

use super::take::TEMPORARY_RETRY;
use crate::applicable_scopes::ApplicableScope;
use crate::counter::CounterId;
use crate::decision::Rejection;
use crate::demand::Demand;
use crate::limit::Limit;
use crate::node_refusal::NodeRefusal;
use crate::time::Timestamp;

/// What one request needs of one strict limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseNeed {
    pub counter: CounterId,
    /// The needed amount, in the limit's unit.
    pub amount: u64,
}

/// The leases that a rejected request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseShortfall {
    /// The lease of the limit that rejected the request.
    pub missing: LeaseNeed,
    /// The leases of the request's other strict limits, so that one round trip fetches them all.
    pub others: Vec<LeaseNeed>,
    /// The request's estimated usage, from which a `max_tokens` that fits is computed. It is `None` if the
    /// request is admitted already, because its `max_tokens` is then final.
    demand: Option<Demand>,
}

/// Why the cluster grants no lease to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseDenial {
    /// The amount of the limit that is still available to a smaller request.
    pub left: u64,
    /// Why this node gets no lease although the limit has room; `None` if the limit itself has no room.
    pub cause: Option<NodeRefusal>,
}

/// The leases that were denied to one request.
#[derive(Debug, Default)]
pub struct LeaseDenials(Vec<(CounterId, LeaseDenial)>);

impl LeaseShortfall {
    pub(super) fn new(limit: &Limit, amount: u64, demand: Option<Demand>) -> Self {
        let counter = limit.id.clone();
        Self {
            missing: LeaseNeed { counter, amount },
            others: Vec::new(),
            demand,
        }
    }

    /// Adds what `demand` needs of the other strict limits of these scopes.
    pub(super) fn add_scopes<'a>(
        &mut self,
        scopes: impl Iterator<Item = ApplicableScope<'a>>,
        demand: &Demand,
        now: Timestamp,
    ) {
        for limit in scopes.flat_map(ApplicableScope::limits) {
            let (counter, bound) = (limit.counter(), limit.bound(now));
            let amount = limit.worst_case(demand);
            if amount > 0 && counter.is_leased(bound) {
                counter.record_bound(bound);
                let counter = limit.id.clone();
                self.add(LeaseNeed { counter, amount });
            }
        }
    }

    /// Adds a need, unless the shortfall already has one for that counter.
    pub fn add(&mut self, need: LeaseNeed) {
        if self.needs().all(|known| known.counter != need.counter) {
            self.others.push(need);
        }
    }

    /// Returns all needed leases, starting with the lease that caused the rejection.
    pub fn needs(&self) -> impl Iterator<Item = &LeaseNeed> {
        std::iter::once(&self.missing).chain(&self.others)
    }
}

impl LeaseDenial {
    /// Neither the store nor the other nodes have responded in time.
    pub const UNAVAILABLE: Self = Self {
        left: 0,
        cause: Some(NodeRefusal::NoLease),
    };
}

impl LeaseDenials {
    /// Records the denial of a lease.
    pub fn add(&mut self, counter: CounterId, denial: LeaseDenial) {
        self.0.push((counter, denial));
    }

    /// Makes a rejection final if it only waited for a lease, and the cluster has denied that lease.
    pub fn apply(&self, rejection: &mut Rejection) {
        let Some(LeaseShortfall {
            missing, demand, ..
        }) = rejection.shortfall.as_deref()
        else {
            return;
        };
        let mut denials = self.0.iter().rev();
        let denied = denials.find(|(id, it)| *id == missing.counter && it.left < missing.amount);
        let Some(&(_, LeaseDenial { left, cause })) = denied else {
            return;
        };
        rejection.node_refusal = cause;
        rejection.retry_after = rejection.retry_after.max(TEMPORARY_RETRY);
        if matches!(
            cause,
            None | Some(NodeRefusal::Stranded | NodeRefusal::SiteOffline)
        ) {
            rejection.max_tokens_left =
                demand.and_then(|it| it.max_tokens_within(rejection.unit, rejection.count, left));
            rejection.remaining = left;
        } else {
            rejection.retry_after = TEMPORARY_RETRY;
        }
        if cause.is_none() {
            rejection.reduce_to(left);
        }
        rejection.shortfall = None;
    }
}
