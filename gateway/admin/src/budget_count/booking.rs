//! Books the opening balance of a budget.
//!
//! The balance is booked like a settled request: into the counter, and as a usage record. So restarts,
//! leases, edge sites and audits count it without special handling.

use std::collections::BTreeMap;

use cluster_store::{Basis, EndReason, UsageRecord};
use gateway_proxy::{Services, new_record_id};
use policy::{Cell, Charge, CounterId, NanoUsd, ScopeKind, Usage};

const ENDPOINT: &str = "opening_balance";

/// Adds a charge to its counter, even beyond the limit, and writes a usage record for the charge.
pub(crate) fn book_opening_balance(services: &Services, charge: Charge) {
    if charge.amount == 0 {
        return;
    }
    services.live.load().counters.restore(&[Cell {
        counter: charge.counter.to_string(),
        epoch: charge.epoch,
        amount: charge.amount,
        expires_at: charge.expires_at,
    }]);
    let now = services.clock.now();
    let budget = charge.counter.parse::<CounterId>().ok();
    let owner = |kind| {
        let budget = budget.as_ref().filter(|budget| budget.scope == kind)?;
        Some(budget.entity.to_string())
    };
    // Reports ignore this record: the suffix of its id marks it as not a request, and its cost is zero.
    services.recorder.record(UsageRecord {
        request_id: format!("{}.{ENDPOINT}", new_record_id(services, now)),
        key: owner(ScopeKind::VirtualKey).unwrap_or_default(),
        team: owner(ScopeKind::Team),
        customer: owner(ScopeKind::Customer),
        user: owner(ScopeKind::User),
        rule: None,
        model_requested: "(opening balance)".to_owned(),
        model_served: None,
        provider: None,
        credential: None,
        endpoint: ENDPOINT.to_owned(),
        stream: false,
        usage: Usage::default(),
        cost: NanoUsd::ZERO,
        basis: Basis::None,
        status: 200,
        started_at: now,
        first_byte_ms: None,
        duration_ms: 0,
        attempts: 0,
        end: EndReason::Success,
        upstream_request_id: None,
        tags: BTreeMap::new(),
        session: None,
        agent: None,
        cache_facts: None,
        details: None,
        objects: Vec::new(),
        charges: vec![charge],
    });
}
