//! Overrides and resets of limits.

use policy::{CounterId, Limit, Period, Snapshot, Timestamp, Unit};
use serde_json::json;

use super::body::{EntityDraft, invalid, remove_field};
use super::write::{PendingChange, with_key};
use super::{Actor, EntityService, EntityWriteError};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use gateway_config::file::{LimitOverride, TimestampText};
use gateway_config::index::{EntityIndex, EntityKind, RecordKind};
use gateway_config::live::LiveConfig;
use gateway_config::problem::Problem;
use gateway_config::resolve;

impl EntityService {
    /// Resets the counter of a limit to zero. `id` is its name in the list of
    /// limits. Open reservations stay in the old counter. Returns the revision
    /// of the change.
    pub fn reset_limit(&self, id: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let now = self.running.parts.clock.now();
        let limit = find(&live, id, now).ok_or(EntityWriteError::NotFound)?;
        if limit.id.unit == Unit::Concurrent {
            let message = "a `concurrent` limit has no count to reset, only requests in flight";
            return Err(invalid("", message));
        }
        let generation = next_generation(limit.id.generation, now);
        let step = PendingChange {
            class: RecordKind::LimitReset,
            name: id,
            owner: None,
            body: Some(json!({ "generation": generation }).to_string()),
            action: "reset",
            actor,
        };
        self.write(&mut state, &live, step)
    }
}

/// Returns the generation for a reset, which is the number that makes a limit's counter start from zero. It
/// is the Unix time in seconds, or `current + 1` if that is larger. A plain sequence number would repeat
/// after a database restore, while nodes still know its usage.
pub(super) fn next_generation(current: u32, now: Timestamp) -> u32 {
    let seconds = u32::try_from(now.millis() / 1_000).unwrap_or(0);
    seconds.max(current.saturating_add(1))
}

/// Returns the limit with this id. The id must be in canonical form, and lack the generation number that a
/// reset adds.
pub(super) fn find(live: &LiveConfig, id: &str, now: Timestamp) -> Option<Limit> {
    let text = id;
    let id: CounterId = text.parse().ok()?;
    // Another spelling would be stored under a name that no lookup uses.
    if id.generation != 0 || id.to_string() != text {
        return None;
    }
    current_limit(&live.policy, &id, now)
}

/// Returns the limit with its current generation, the number that each reset increases.
/// `id` must be the plain id from the configuration, without a generation.
pub fn current_limit(policy: &Snapshot, id: &CounterId, now: Timestamp) -> Option<Limit> {
    let scope = policy.scope(id.scope, &id.entity, now)?;
    let mut limits = scope.limits.iter();
    limits
        .find(|limit| limit.id.without_generation() == *id)
        .cloned()
}

/// Returns the name of the virtual key that owns the limit with this id, or `None` for other limits.
pub fn key_of_limit(id: &str) -> Option<String> {
    let counter: CounterId = id.parse().ok()?;
    counter.virtual_key().map(str::to_owned)
}

/// Returns the name of the person who owns the limit with this id, or `None` for other limits.
pub fn person_of_limit(id: &str) -> Option<String> {
    id.parse::<CounterId>().ok()?.person().map(str::to_owned)
}

/// Returns the limits of a key, including those at its providers and from its access profile.
pub fn limits_of_key(policy: &Snapshot, name: &str) -> Vec<Limit> {
    let key = policy.seen_key(name);
    let scopes = key.iter().flat_map(|key| key.scopes());
    scopes
        .flat_map(|scope| scope.limits.iter().cloned())
        .collect()
}

/// Validates an override of a limit and converts `periods` to `until`.
pub(super) fn validate_override(
    live: &LiveConfig,
    mut draft: EntityDraft,
    now: Timestamp,
) -> Result<EntityDraft, EntityWriteError> {
    let body: LimitOverride = serde_json::from_value(draft.body.clone())
        .map_err(|error| invalid("", &error.to_string()))?;
    let Some(limit) = find(live, &body.limit, now) else {
        let message = format!("there is no limit '{}'", body.limit.escape_debug());
        return Err(invalid("/limit", &message));
    };
    match (limit.id.unit, &body.limit_usd, body.amount) {
        (Unit::Usd, Some(money), None) => {
            policy::NanoUsd::from_decimal(&money.0)
                .map_err(|error| invalid("/limit_usd", &error.to_string()))?;
        }
        (Unit::Usd, _, _) => return Err(invalid("", "a budget needs `limit_usd`, not `amount`")),
        (_, None, Some(_)) => {}
        (_, _, _) => return Err(invalid("", "a rate limit needs `amount`, not `limit_usd`")),
    }
    let until = match (&body.until, body.periods) {
        (Some(_), Some(_)) => {
            return Err(invalid(
                "/periods",
                "cannot be combined with `until`: give only one of them",
            ));
        }
        (Some(until), None) => match until.at() {
            Some(at) if at <= now => return Err(invalid("/until", "is in the past")),
            Some(at) => Some(at),
            None => return Err(invalid("/until", "is not a valid date and time")),
        },
        (None, Some(periods)) => Some(end(&limit, now, periods)?),
        (None, None) => None,
    };
    remove_field(&mut draft.body, "periods");
    if let Some(until) = until {
        draft.body["until"] = TimestampText::from_timestamp(until).0.into();
    }
    Ok(draft)
}

/// Returns when `periods` periods of the limit end, counting the current one as the first.
fn end(limit: &Limit, now: Timestamp, periods: u32) -> Result<Timestamp, EntityWriteError> {
    let Some(period) = &limit.id.period else {
        return Err(invalid(
            "/periods",
            "a `concurrent` limit has no periods: give `until`",
        ));
    };
    if *period == Period::Never {
        let message = "a budget with `every: never` has no periods: give `until`, or neither";
        return Err(invalid("/periods", message));
    }
    Ok(period.start(period.epoch(now).saturating_add(i64::from(periods))))
}

/// Resolves the configuration after one key, of the API or the file, changed.
pub(super) fn rebuild_key(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    live: &LiveConfig,
    entries: EntityIndex,
    name: &str,
) -> Result<LiveConfig, Vec<Problem>> {
    if entries.stored(EntityKind::VirtualKey, name).is_some() {
        return with_key(running, state, live, entries, name);
    }
    let mut next = live.clone();
    // A stored key of the same name may have been deleted.
    next.unresolved.remove_mut(name);
    if let Some(file_entity) = entries.file_entity(EntityKind::VirtualKey, name) {
        let into = running.resolve_with(state, Some(live));
        let plan =
            resolve::plan_file_key(&state.document, file_entity.index, entries.names(), &into)?;
        let key = resolve::build_key(plan, &into, &entries);
        next.policy = live.policy.with_key(into.revision, key);
    }
    next.entries = entries;
    Ok(next)
}
