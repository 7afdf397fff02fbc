//! Creates and renews the keys of `tyr login`.
//!
//! Both logins and administrators set the owner, providers and expiry of such a key. A record
//! distinguishes their changes, so that a key follows the issuer's settings until somebody edits it.

use std::collections::BTreeSet;

use policy::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::RecordWrite;
use crate::write::{PendingChange, writable};
use crate::{Actor, EntityService, EntityWriteError, KeyRestriction, WriteOutcome};
use gateway_config::file::TimestampText;
use gateway_config::index::{EntityKind, RecordKind};
use gateway_config::live::LiveConfig;
use gateway_config::sso::personal_key;

/// The key that an issuer's settings give to a person.
#[derive(Clone, Debug)]
pub struct KeyOffer {
    pub name: String,
    /// The field `team` or `customer`, with its value.
    pub owner: (&'static str, String),
    pub providers: Vec<String>,
    pub expires_at: Timestamp,
}

/// The record of one key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
struct LoginRecord {
    /// The providers of the last offer, and those that were taken off the key. `None` for a key from
    /// version 0.3 or earlier.
    offered: Option<BTreeSet<String>>,
    is_owner_edited: bool,
    is_expiry_edited: bool,
}

impl LoginRecord {
    fn stored(live: &LiveConfig, name: &str) -> Self {
        live.entries
            .record(RecordKind::Login, name)
            .unwrap_or_default()
    }

    /// Applies an offer to the body of a key, and removes its values.
    fn renew(
        &mut self,
        key: &mut Value,
        offer: &KeyOffer,
        now: Timestamp,
    ) -> Result<(), KeyRestriction> {
        if key["active"] == false {
            return Err(KeyRestriction::Inactive);
        }
        let expiry = key["expires_at"].as_str().and_then(Timestamp::from_rfc3339);
        self.is_expiry_edited &= expiry.is_some();
        if !self.is_expiry_edited {
            key["expires_at"] = json!(TimestampText::from_timestamp(offer.expires_at).0);
        } else if expiry.is_some_and(|end| end <= now) {
            return Err(KeyRestriction::Expired);
        }
        let grants = key["providers"].as_array().cloned().unwrap_or_default();
        key["providers"] = self.renew_grants(grants, &offer.providers).into();
        let (owner_field, owner) = &offer.owner;
        self.is_owner_edited &= key[*owner_field] != *owner;
        if let Some(fields) = key.as_object_mut() {
            fields.remove("sha256");
            if !self.is_owner_edited {
                fields.remove("team");
                fields.remove("customer");
                fields.insert((*owner_field).to_owned(), json!(owner));
            }
        }
        Ok(())
    }

    /// Removes the providers that the issuer has withdrawn. Adds its new ones, unless an administrator
    /// has restricted the key to fewer providers.
    fn renew_grants(&mut self, mut grants: Vec<Value>, offer: &[String]) -> Vec<Value> {
        let granted: BTreeSet<String> = grants
            .iter()
            .filter_map(|grant| Some(grant["name"].as_str()?.to_owned()))
            .collect();
        let offered: BTreeSet<String> = offer.iter().cloned().collect();
        // Without a record, this assumption gives the least access.
        let earlier = self.offered.take().unwrap_or_else(|| &granted | &offered);
        for withdrawn in earlier.difference(&offered) {
            grants.retain(|grant| grant["name"] != *withdrawn);
        }
        let removed = &earlier - &granted;
        if removed.is_empty() {
            let added = offer.iter().filter(|name| !granted.contains(*name));
            grants.extend(added.map(|name| json!({"name": name})));
        }
        self.offered = Some(&offered | &removed);
        grants
    }
}

impl EntityService {
    /// Creates a personal key, or renews it with a new value. Its former values end at once.
    pub fn issue_personal_key(
        &self,
        offer: &KeyOffer,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let kind = EntityKind::VirtualKey;
        let name = offer.name.as_str();
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let stored = match writable(&live, kind, name) {
            Err(EntityWriteError::NotFound) => None,
            found => Some(found?.value()),
        };
        let created = stored.is_none();
        let mut record = if created {
            LoginRecord {
                offered: Some(BTreeSet::new()),
                ..LoginRecord::default()
            }
        } else {
            LoginRecord::stored(&live, name)
        };
        let mut key = stored.unwrap_or_else(|| json!({"name": name}));
        record.renew(&mut key, offer, self.running.parts.clock.now())?;
        let draft = self.draft(&state, &live, kind, key, None)?;
        let step = PendingChange {
            class: kind.into(),
            name,
            owner: None,
            body: Some(draft.body.to_string()),
            action: if created { "create" } else { "rotate" },
            actor,
        };
        let record = RecordWrite::put(RecordKind::Login, name, &record);
        self.write_with_record(&mut state, &live, step, Some(record))?;
        Ok(WriteOutcome {
            shown: self.show(kind, name).ok_or(EntityWriteError::NotFound)?,
            created,
            value: draft.value,
        })
    }
}

/// Returns the record after an edit or the deletion of a key, if it differs.
pub(super) fn after_edit(live: &LiveConfig, next: &LiveConfig, name: &str) -> Option<RecordWrite> {
    personal_key::person_of(name)?;
    let Some(new) = next.policy.seen_key(name) else {
        live.entries.stored(RecordKind::Login, name)?;
        return Some(RecordWrite::delete(RecordKind::Login, name));
    };
    let old = live.policy.seen_key(name)?;
    let stored = LoginRecord::stored(live, name);
    let mut record = stored.clone();
    record.is_owner_edited |= old.team != new.team || old.customer != new.customer;
    // Some clients drop the fraction of a second when they write a key back.
    let seconds = |time: Timestamp| time.millis() / 1_000;
    record.is_expiry_edited |= old.expires_at.map(seconds) != new.expires_at.map(seconds);
    (record != stored).then(|| RecordWrite::put(RecordKind::Login, name, &record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn providers_follow_the_issuer_until_they_are_edited() {
        // Each letter is a provider: the last offer, the key, further offers, and the result.
        let cases: [(Option<&str>, &str, &[&str], &str); 7] = [
            (Some("ab"), "ab", &["bc"], "bc"),
            (Some("ab"), "a", &["abc", "abc"], "a"),
            (Some("ab"), "", &["ab"], ""),
            (Some("ab"), "a", &["a", "ab"], "a"),
            (Some("a"), "ax", &["ab", "b"], "xb"),
            (None, "ax", &["ab"], "a"),
            (None, "a", &["a", "ab"], "ab"),
        ];
        let names = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let grants =
            |letters: &str| Vec::from_iter(letters.chars().map(|name| json!({"name": name})));
        for (offered, key, offers, expected) in cases {
            let mut record = LoginRecord {
                offered: offered.map(names).map(BTreeSet::from_iter),
                ..LoginRecord::default()
            };
            let renewed = offers.iter().fold(grants(key), |key, offer| {
                record.renew_grants(key, &names(offer))
            });
            assert_eq!(renewed, grants(expected), "{offered:?} {key} {offers:?}");
        }
    }
}
