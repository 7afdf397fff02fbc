//! A model of the table `limit_lease` and its statements. A test compares it with Postgres.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::lease::STRANDED_AFTER;
use cluster_core::lease::escrow::LeaseState;
use cluster_core::lease_message::{Claim, LeaseCall, LeaseGrant, LeaseRequest};
use cluster_core::origin::Origin;
use policy::Timestamp;

use crate::testing::origin;

/// The newest claims, and when each was written.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTable {
    rows: BTreeMap<Arc<str>, Rows>,
}

/// By period and holder.
type Rows = BTreeMap<(i64, Origin), (Claim, Duration)>;

impl LeaseTable {
    /// `usage` returns the stored totals of processes.
    pub(crate) fn call(
        &mut self,
        call: &LeaseCall,
        usage: impl Fn(&str, &RangeInclusive<i64>) -> BTreeMap<Origin, u64>,
        now: Duration,
    ) -> Vec<LeaseGrant> {
        for claim in &call.reports {
            self.write(claim.clone(), claim.version, now);
        }
        let decide = |request: &LeaseRequest| {
            let counter = &request.claim.counter;
            let mut grant = request.decide(
                usage(counter, &request.epochs),
                self.in_periods(counter, request.claim.period..=request.claim.period, now),
            );
            let claim = Claim {
                leased: grant.amount.max(request.retained),
                ..request.claim.clone()
            };
            if !self.write(claim, request.claim.version + 1, now) {
                grant.amount = 0;
            }
            grant
        };
        call.requests.iter().map(decide).collect()
    }

    /// Replaces a row whose version is below `below`.
    fn write(&mut self, claim: Claim, below: u64, now: Duration) -> bool {
        let rows = self.rows.entry(Arc::clone(&claim.counter)).or_default();
        let key = (claim.period, claim.holder);
        let is_newer = rows.get(&key).is_none_or(|(it, _)| it.version < below);
        if is_newer {
            rows.insert(key, (claim, now));
        }
        is_newer
    }

    pub(super) fn of(
        &self,
        counter: &str,
        now: Duration,
    ) -> impl Iterator<Item = (&Claim, LeaseState)> {
        self.in_periods(counter, i64::MIN..=i64::MAX, now)
    }

    /// Ends the leases that `is_lost` selects.
    pub(super) fn forget(&mut self, is_lost: impl Fn(&Claim) -> bool) -> Vec<Claim> {
        let claims = self
            .rows
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .map(|(claim, _)| claim);
        claims
            .filter(|claim| is_lost(claim))
            .map(|claim| {
                claim.ttl = Some(Duration::ZERO);
                claim.clone()
            })
            .collect()
    }

    pub(super) fn in_periods(
        &self,
        counter: &str,
        periods: RangeInclusive<i64>,
        now: Duration,
    ) -> impl Iterator<Item = (&Claim, LeaseState)> {
        let keys = (*periods.start(), origin(0, 0))..=(*periods.end(), origin(u128::MAX, u64::MAX));
        let rows = self
            .rows
            .get(counter)
            .map(|rows| rows.range(keys))
            .into_iter()
            .flatten()
            .map(|(_, row)| row);
        rows.map(move |(claim, written)| match now - *written {
            age if claim.ttl.is_some_and(|ttl| age >= ttl) => (claim, LeaseState::Expired),
            age if age >= STRANDED_AFTER => (claim, LeaseState::Stranded),
            _ => (claim, LeaseState::Active),
        })
    }

    pub(super) fn all(&self, now: Duration) -> impl Iterator<Item = (&Claim, LeaseState)> {
        self.rows.keys().flat_map(move |it| self.of(it, now))
    }
}

/// The request of a node that needs `amount` of a limit of 100.
pub(crate) fn lease_request(node: u128, amount: u64) -> LeaseRequest {
    LeaseRequest {
        claim: Claim {
            counter: "team/a/requests/1d/calendar".into(),
            holder: origin(node, 7),
            node: format!("node-{node}").into(),
            version: 1,
            period: 0,
            settled: Vec::new(),
            leased: amount,
            held: 0,
            last_epoch: 0,
            expires_at: Timestamp(2_000_000_000_000),
            ttl: None,
        },
        retained: 0,
        needed: amount,
        minimum_grant: 0,
        remaining_limit: 100,
        nodes: 3,
        epochs: 0..=0,
    }
}
