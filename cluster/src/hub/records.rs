//! Confines the usage records of a site to its scope.
//!
//! A record outside the scope is not dropped, because the scope may have changed while the site was
//! offline. It is booked on the site itself, and counts only against the limits that still apply there.
//! It also counts against the budgets that the site did not know.

use cluster_core::is_ahead;
use cluster_store::UsageRecord;
use policy::{Charge, CounterId, Enforcement, NanoUsd, ScopeKind, Snapshot, Timestamp, Unit};
use proto::site::RefusalTotal;

use super::SiteScope;
use crate::site::mark_record_id;

/// Caps the cost of a site's record far above any real request, so that sums in reports cannot overflow.
const COST_MAX: NanoUsd = NanoUsd(100_000_000_000_000);
const COUNT_MAX: u64 = 100_000_000_000;
const CAUSE_BYTES: usize = 32;
/// How far the clocks of a site and its hub may differ.
const CLOCK_TOLERANCE_MS: u64 = 5_000;

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidRecord {
    #[error("a usage record is invalid: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the id of a usage record is not a UUID")]
    Id,
}

pub(super) fn confine(
    json: &str,
    site: &SiteScope,
    policy: &Snapshot,
    now: Timestamp,
) -> Result<UsageRecord, InvalidRecord> {
    let mut record = serde_json::from_str::<UsageRecord>(json)?.bounded();
    if !mark_record_id(&mut record.request_id, &site.terms.name) {
        return Err(InvalidRecord::Id);
    }
    // A key that the hub does not know may have been deleted. Its name stays, unless its team is
    // outside the site's scope.
    let is_foreign_key = policy
        .seen_key(&record.key)
        .is_some_and(|key| !site.has_team(key.team.as_deref()));
    if !site.has_team(record.team.as_deref()) {
        record.team = None;
    }
    if is_foreign_key || record.team.is_none() {
        record.key = site.holder_name();
    }
    let team = record.team.as_deref().and_then(|name| policy.team(name));
    record.customer = team
        .and_then(|team| team.customer.as_deref())
        .map(str::to_owned);
    if record
        .provider
        .as_ref()
        .is_some_and(|name| policy.provider_named(name).is_some() && !site.providers.contains(name))
    {
        (record.provider, record.credential) = (Some(site.holder_name()), None);
    }
    record
        .tags
        .insert("site".to_owned(), site.terms.name.clone());
    // Drop the record's list of objects stored at the provider. A site could use it to give a key access to
    // any file or response of the provider's account.
    record.objects.clear();
    record.started_at = record.started_at.min(now);
    record.cost = record.cost.min(COST_MAX);
    record.usage = record
        .usage
        .with(&record.usage, |count, _| count.min(COUNT_MAX));
    record.duration_ms = record.duration_ms.min(COUNT_MAX);
    record.first_byte_ms = record.first_byte_ms.map(|time| time.min(COUNT_MAX));
    let allowed = |charge: &Charge| {
        let id: CounterId = charge.counter.parse().ok()?;
        let limit = policy.limit(&id, now)?;
        // If the site's clock was ahead, a charge to an eventual budget moves to the current
        // period. A strict budget has already counted the charge in the period of its lease.
        let is_eventual_budget = id.unit == Unit::Usd && limit.enforcement == Enforcement::Eventual;
        let epoch = if is_eventual_budget && is_ahead(&id, charge.epoch, now) {
            id.epoch(now)
        } else {
            charge.epoch
        };
        let is_own = site.covers(policy, id.scope, &id.entity)
            && (id.scope != ScopeKind::User || record.user.is_some());
        if !is_own || epoch < 0 || is_ahead(&id, epoch, now) {
            return None;
        }
        Some(Charge {
            counter: id.to_string().into(),
            epoch,
            amount: charge.amount.min(COST_MAX.0),
            expires_at: id.expires_at(epoch)?,
        })
    };
    let unknown = charges_of_unknown_budgets(&record, policy, now);
    let charges = record.charges.iter().chain(&unknown);
    record.charges = charges.filter_map(allowed).collect();
    Ok(record)
}

/// Returns the charges that a record lacks for budgets that its site did not know, because the site was
/// offline or runs too old a version.
fn charges_of_unknown_budgets(
    record: &UsageRecord,
    policy: &Snapshot,
    now: Timestamp,
) -> Vec<Charge> {
    if record.is_of_earlier_attempt() {
        return Vec::new();
    }
    let key = policy.seen_key(&record.key);
    let Some(key) = key.filter(|key| key.team.as_deref() == record.team.as_deref()) else {
        return Vec::new();
    };
    let charged = record.charges.iter().map(|charge| charge.counter.parse());
    let charged: Vec<CounterId> = charged.flatten().collect();
    let is_charged = |id: &CounterId| charged.iter().any(|it| is_same_budget(it, id));
    let user = record.user.as_deref();
    let user = user.and_then(|user| policy.scope(ScopeKind::User, user, now));
    let served = record
        .provider
        .as_deref()
        .zip(record.model_served.as_deref());
    let model = served.and_then(|(provider, model)| policy.model_of(provider, model));
    let charges = |model, cost: NanoUsd| {
        let budgets = policy::budgets_of_request(policy, &key, user.as_ref(), model);
        let unknown = budgets.filter(move |limit| cost.0 > 0 && !is_charged(&limit.id));
        unknown.map(move |limit| Charge {
            counter: limit.id.to_string().into(),
            epoch: limit.id.epoch(record.started_at),
            amount: cost.0,
            expires_at: Timestamp::NEVER,
        })
    };
    let of_earlier_attempts = record.earlier_attempts().flat_map(|attempt| {
        let name = attempt.model_served.as_ref().unwrap_or(&attempt.model);
        charges(policy.model_of(&attempt.provider, name), attempt.cost)
    });
    charges(model, record.cost)
        .chain(of_earlier_attempts)
        .collect()
}

/// Returns true if two counters belong to the same budget. Ignores the generation and the names of
/// the team and customer, so that a request is not charged again after a reset or a move of its
/// key. Compares providers and models by name, because a failover charges more than one.
fn is_same_budget(one: &CounterId, other: &CounterId) -> bool {
    let is_of_choice = matches!(
        one.scope,
        ScopeKind::Provider | ScopeKind::VirtualKeyProvider | ScopeKind::Model | ScopeKind::Person
    );
    (one.scope, one.unit, one.period, &one.name)
        == (other.scope, other.unit, other.period, &other.name)
        && (!is_of_choice || one.entity == other.entity)
}

/// Filters a site's counts of refused requests. Keeps those that are plausible and concern a key of the site,
/// or no key. Drops duplicates.
pub(super) fn confine_refusals(
    mut totals: Vec<RefusalTotal>,
    site: &SiteScope,
    policy: &Snapshot,
    now: Timestamp,
) -> Vec<RefusalTotal> {
    let mut seen = std::collections::HashSet::new();
    totals.retain(|total| {
        let is_own_key = policy
            .seen_key(&total.key)
            .is_some_and(|key| site.has_team(key.team.as_deref()));
        let is_word = total.cause.len() <= CAUSE_BYTES
            && total
                .cause
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        (is_own_key || total.key.is_empty())
            && is_word
            && total.requests <= COUNT_MAX
            && total.began_ms <= now.0 + CLOCK_TOLERANCE_MS
            && seen.insert((total.began_ms, total.key.clone(), total.cause.clone()))
    });
    totals
}
