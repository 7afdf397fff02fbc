//! Who holds the value of an admin token or a virtual key.
//!
//! The holders are its owner, the caller that received the value, and all holders of that caller's
//! token. Each record lists them all, so deleting a token does not hide what was created with it.
//! A holder is an account: `issuer/name` or `issuer/subject` of a person, or the `owner` of a token.

use schemars::JsonSchema;
use serde::Serialize;

use super::RecordWrite;
use crate::entities::EntityWriteError;
use crate::entities::body::invalid;
use crate::entities::kind::{EntityKind, RecordKind};
use crate::entities::write::PendingChange;
use crate::live::{AdminToken, LiveConfig};
use crate::sso::personal_key;

/// Maximum number of holders of one value.
const HOLDERS_MAX: usize = 32;

/// The credentials that an account holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Holdings {
    /// The names of admin tokens.
    pub admin_tokens: Vec<String>,
    /// The names of virtual keys.
    pub virtual_keys: Vec<String>,
}

impl LiveConfig {
    /// Returns the holders of a credential of the API, its owner first.
    pub(crate) fn holders(&self, kind: EntityKind, name: &str) -> Vec<String> {
        let record = self
            .entries
            .record(RecordKind::Holders, &record_name(kind, name));
        record.unwrap_or_default()
    }

    /// Returns the holders of an admin token, its owner first; none if it has no owner.
    pub fn token_holders(&self, token: &AdminToken) -> Vec<String> {
        match &token.owner {
            Some(owner) => vec![owner.clone()],
            None => self.holders(EntityKind::AdminToken, &token.name),
        }
    }

    /// Returns the accounts of the person whose key of `tyr login` this is; none for other keys.
    pub(in crate::entities) fn persons_of_key(&self, name: &str) -> Vec<String> {
        let Some(person) = personal_key::person_of(name) else {
            return Vec::new();
        };
        let mut accounts = self.holders(EntityKind::VirtualKey, name);
        accounts.retain(|account| personal_key::is_of(name, account));
        if accounts.is_empty() {
            // Version 0.2 recorded no holders, and the key's name lacks the issuer.
            let issuers = self.admin.issuers.iter();
            accounts.extend(issuers.map(|issuer| format!("{}/{person}", issuer.name)));
        }
        accounts
    }

    /// Returns what an account holds. Looks at every key of the API.
    pub fn holdings(&self, account: &str) -> Holdings {
        let tokens = self.admin.tokens.iter().filter(|token| {
            let holders = self.token_holders(token);
            has(&holders, account) || holders.is_empty() && token.name.eq_ignore_ascii_case(account)
        });
        let in_key_names = personal_key::shortened_account(account);
        let keys = self
            .entries
            .all_stored(EntityKind::VirtualKey)
            .filter(|(name, _)| {
                has(&self.holders(EntityKind::VirtualKey, name), account)
                    || has(&self.persons_of_key(name), &in_key_names)
            });
        Holdings {
            admin_tokens: tokens.map(|token| token.name.to_string()).collect(),
            virtual_keys: keys.map(|(name, _)| name.to_string()).collect(),
        }
    }
}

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
        if !has(&holders, &account) {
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
    let name = record_name(kind, step.name);
    Ok((holders != before).then(|| match holders.is_empty() {
        true => RecordWrite::delete(RecordKind::Holders, &name),
        false => RecordWrite::put(RecordKind::Holders, &name, &holders),
    }))
}

/// An apply can list any hash under `retiring`, and so choose a further value.
fn adds_former_value(live: &LiveConfig, next: &LiveConfig, kind: EntityKind, name: &str) -> bool {
    let [before, after] = [live, next].map(|config| crate::entities::keys::values(config, name));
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

fn has(holders: &[String], account: &str) -> bool {
    holders.iter().any(|it| it.eq_ignore_ascii_case(account))
}

pub(super) fn record_name(kind: EntityKind, name: &str) -> String {
    format!("{}/{name}", kind.store_word())
}
