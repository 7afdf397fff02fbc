//! Resets and overrides, with which the admin API adjusts limits without
//! changing the entities that own them.

use std::sync::Arc;

use policy::{CounterId, NanoUsd, Override, ScopeKind, Unit, UserLimitAdjustment};

use crate::file::LimitOverride;
use crate::index::{EntityIndex, EntityKind, RecordKind};

/// Returns the id of a limit's counter in its current generation, and the
/// override of its amount, if there is one.
pub fn adjusted_limit(entries: &EntityIndex, id: &CounterId) -> (CounterId, Option<Override>) {
    let resets = entries.has_stored(RecordKind::LimitReset);
    let overrides = entries.has_stored(EntityKind::LimitOverride);
    if !resets && !overrides {
        return (id.clone(), None);
    }
    let text = id.to_string();
    let amendment = amendment(entries, id, &text);
    let id = CounterId {
        generation: amendment.generation,
        ..id.clone()
    };
    (id, amendment.overridden)
}

/// Returns all adjustments of users' limits.
pub(super) fn of_users(entries: &EntityIndex) -> Vec<(CounterId, UserLimitAdjustment)> {
    let resets = entries.all_stored(RecordKind::LimitReset);
    let overrides = entries.all_stored(EntityKind::LimitOverride);
    let mut ids: Vec<&Arc<str>> = resets.chain(overrides).map(|(name, _)| name).collect();
    ids.sort();
    ids.dedup();
    let ids = ids.into_iter().filter_map(|text| {
        let id: CounterId = text.parse().ok()?;
        (id.scope == ScopeKind::User).then(|| {
            let amendment = amendment(entries, &id, text);
            (id, amendment)
        })
    });
    ids.collect()
}

fn amendment(entries: &EntityIndex, id: &CounterId, text: &str) -> UserLimitAdjustment {
    let generation = entries
        .stored(RecordKind::LimitReset, text)
        .and_then(|stored| stored.value()["generation"].as_u64())
        .and_then(|generation| u32::try_from(generation).ok());
    let overridden = entries
        .stored(EntityKind::LimitOverride, text)
        .and_then(|stored| serde_json::from_str::<LimitOverride>(&stored.body).ok())
        .and_then(|body| amount(&body, id.unit).map(|amount| (body, amount)))
        .map(|(body, amount)| Override {
            amount,
            until: body.until.as_ref().and_then(|until| until.at()),
        });
    UserLimitAdjustment {
        generation: generation.unwrap_or(0),
        overridden,
    }
}

/// The amount of an override; `None` if its unit is not that of the limit.
fn amount(body: &LimitOverride, unit: Unit) -> Option<u64> {
    match (unit, &body.limit_usd, body.amount) {
        (Unit::Usd, Some(money), None) => NanoUsd::from_decimal(&money.0).ok().map(|usd| usd.0),
        (Unit::Usd, _, _) => None,
        (_, None, amount) => amount,
        _ => None,
    }
}
