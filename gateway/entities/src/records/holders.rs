//! Records the holders of a credential whose value changes.

use super::RecordWrite;
use crate::EntityWriteError;
use crate::body::invalid;
use crate::write::PendingChange;
use gateway_config::index::{EntityKind, RecordKind, has_account, holders_record};
use gateway_config::live::LiveConfig;
use gateway_config::sso::personal_key;

/// Maximum number of holders of one value.
const HOLDERS_MAX: usize = 32;

/// Returns the record after a change of an entity, if it differs.
pub(super) fn after(
    live: &LiveConfig,
    next: &LiveConfig,
    step: &PendingChange<'_>,
) -> Result<Option<RecordWrite>, EntityWriteError> {
    let RecordKind::Entity(kind @ (EntityKind::AdminToken | EntityKind::VirtualKey)) = step.class
    else {
        return Ok(None);
    };
    let hash = |config: &LiveConfig| {
        let stored = config.entries.stored(kind, step.name)?;
        stored.value().get("sha256").cloned()
    };
    let before = live.holders(kind, step.name);
    let known = match (hash(live), hash(next)) {
        (_, None) => Vec::new(),
        (None, _) => of_new_value(kind, step, &[]),
        (old, new) if old == new && !adds_former_value(live, next, kind, step.name) => {
            before.clone()
        }
        (old, new) if old == new => [before.clone(), of_new_value(kind, step, &before)].concat(),
        _ => of_new_value(kind, step, &before),
    };
    let mut holders = Vec::from_iter(step.owner.map(str::to_owned));
    for account in known {
        if !has_account(&holders, &account) {
            holders.push(account);
        }
    }
    // Also stops a call that was authenticated just before the lock-out.
    if hash(live) != hash(next) && live.is_locked_out(&holders) {
        return Err(invalid("", "its owner is locked out"));
    }
    if holders.len() > HOLDERS_MAX {
        let message = format!("more than {HOLDERS_MAX} owners would have had access to its value");
        return Err(invalid("", &message));
    }
    let name = holders_record(kind, step.name);
    Ok((holders != before).then(|| {
        if holders.is_empty() {
            RecordWrite::delete(RecordKind::Holders, &name)
        } else {
            RecordWrite::put(RecordKind::Holders, &name, &holders)
        }
    }))
}

/// An apply can list any hash under `retiring`, and so choose a further value.
fn adds_former_value(live: &LiveConfig, next: &LiveConfig, kind: EntityKind, name: &str) -> bool {
    let [before, after] = [live, next].map(|config| crate::keys::values(config, name));
    kind == EntityKind::VirtualKey && after.iter().any(|hash| !before.contains(hash))
}

/// Returns the holders of a value that the caller receives or has chosen.
fn of_new_value(kind: EntityKind, step: &PendingChange<'_>, before: &[String]) -> Vec<String> {
    let is_token = kind == EntityKind::AdminToken;
    let is_personal = before.iter().any(|it| personal_key::is_of(step.name, it));
    let mut holders = match (is_token, step.owner) {
        (true, None) => Vec::from_iter(before.first().cloned()),
        (false, _) if is_personal => before.to_vec(),
        _ => Vec::new(),
    };
    holders.extend_from_slice(&step.actor.accounts);
    // The keys of a token without an owner get no record: there may be millions.
    if is_token && step.actor.accounts.is_empty() {
        holders.push(step.actor.name.clone());
    }
    holders
}
