//! Records who knows the value of an admin token or a virtual key, so that a lock-out can revoke it.
//!
//! The holders of a credential are its owner, the caller that received the value, and all holders of
//! that caller's token. Each record lists them all, so deleting a token does not hide what was created
//! with it. A holder is an account: `issuer/name` or `issuer/subject` of a person, or the `owner` of a
//! token.
//!
//! For example, Ann creates the token `ci`, and `ci` creates the key `build`. Ann is then a holder of
//! both, and remains a holder of `build` after `ci` is deleted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{EntityKind, RecordKind};
use crate::live::{AdminToken, LiveConfig};
use crate::sso::personal_key;

/// The credentials that an account holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Holdings {
    /// The names of admin tokens.
    pub admin_tokens: Vec<String>,
    /// The names of virtual keys.
    pub virtual_keys: Vec<String>,
}

/// An account that is locked out.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct Lockout {
    /// The account, in lower case.
    pub owner: String,
    /// When the account was locked out, RFC 3339.
    pub at: String,
    /// Who locked the account out.
    pub by: String,
}

impl LiveConfig {
    /// Returns the accounts that may know the value of a token or key that the admin API created. The owner
    /// comes first.
    pub fn holders(&self, kind: EntityKind, name: &str) -> Vec<String> {
        let record = self
            .entries
            .record(RecordKind::Holders, &holders_record(kind, name));
        record.unwrap_or_default()
    }

    /// Returns the accounts that may know an admin token's value. The owner comes first. The list is empty if
    /// the token has no owner.
    pub fn token_holders(&self, token: &AdminToken) -> Vec<String> {
        match &token.owner {
            Some(owner) => vec![owner.clone()],
            None => self.holders(EntityKind::AdminToken, &token.name),
        }
    }

    /// Returns the accounts of the person who got this key from `tyr login`. The list is empty for
    /// other keys.
    pub fn persons_of_key(&self, name: &str) -> Vec<String> {
        let Some(person) = policy::person_of_key(name) else {
            return Vec::new();
        };
        let mut accounts = self.holders(EntityKind::VirtualKey, name);
        accounts.retain(|account| personal_key::is_of(name, account));
        let record = self
            .entries
            .member(name)
            .and_then(|it| self.entries.person(&it.person));
        for account in record.iter().flat_map(super::PersonRecord::accounts) {
            if !has_account(&accounts, &account) {
                accounts.push(account);
            }
        }
        if accounts.is_empty() {
            // Keys stored by version 0.2 have no holders, and their names lack the issuer. Assume any
            // issuer.
            let issuers = self.admin.issuers.iter();
            accounts.extend(issuers.map(|issuer| format!("{}/{person}", issuer.name)));
        }
        accounts
    }

    /// Returns the tokens and keys that an account holds. This scans every stored key.
    pub fn holdings(&self, account: &str) -> Holdings {
        let tokens = self.admin.tokens.iter().filter(|token| {
            let holders = self.token_holders(token);
            has_account(&holders, account)
                || holders.is_empty() && token.name.eq_ignore_ascii_case(account)
        });
        let in_key_names = personal_key::shortened_account(account);
        let keys = self
            .entries
            .all_stored(EntityKind::VirtualKey)
            .filter(|(name, _)| {
                has_account(&self.holders(EntityKind::VirtualKey, name), account)
                    || has_account(&self.persons_of_key(name), &in_key_names)
            });
        Holdings {
            admin_tokens: tokens.map(|token| token.name.to_string()).collect(),
            virtual_keys: keys.map(|(name, _)| name.to_string()).collect(),
        }
    }

    /// Returns true if one of these accounts is locked out.
    pub fn is_locked_out(&self, accounts: &[impl AsRef<str>]) -> bool {
        let mut names = accounts.iter().map(|it| it.as_ref().to_ascii_lowercase());
        names.any(|name| self.entries.stored(RecordKind::Lockout, &name).is_some())
    }

    /// Returns the lock-outs after this account, ordered by account.
    pub fn lockouts(&self, after: &str) -> impl Iterator<Item = Lockout> {
        let all = self.entries.all_stored(RecordKind::Lockout);
        all.skip_while(move |(name, _)| ***name <= *after)
            .filter_map(|(_, stored)| serde_json::from_str(&stored.body).ok())
    }
}

pub fn has_account(holders: &[String], account: &str) -> bool {
    holders.iter().any(|it| it.eq_ignore_ascii_case(account))
}

pub fn holders_record(kind: EntityKind, name: &str) -> String {
    format!("{}/{name}", kind.store_word())
}
