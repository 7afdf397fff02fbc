//! Sessions of the admin port that have ended before they expired.
//!
//! A session is identified by its account and the time at which it began. Each account has one
//! record of a bounded size.

use std::collections::BTreeSet;

use policy::{KeyHash, Timestamp};
use serde::{Deserialize, Serialize};

use super::RecordWrite;
use crate::{Actor, EntityService, EntityWriteError};
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;

/// Maximum number of single sessions in a record.
const LISTED_MAX: usize = 128;

/// The ended sessions of one account, by their beginning in Unix milliseconds.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct EndedSessions {
    /// All that began up to this time.
    through: u64,
    /// Later ones.
    listed: BTreeSet<u64>,
}

impl EndedSessions {
    fn of(live: &LiveConfig, account: &str) -> Self {
        let record = live
            .entries
            .record(RecordKind::EndedSessions, &account.to_ascii_lowercase());
        record.unwrap_or_default()
    }

    fn contains(&self, began: Timestamp) -> bool {
        began.0 <= self.through || self.listed.contains(&began.0)
    }

    /// A full list ends the sessions before its oldest one, which have usually expired.
    fn end(&mut self, began: Timestamp) {
        self.listed.insert(began.0);
        if let Some(&oldest) = self.listed.iter().nth_back(LISTED_MAX) {
            self.end_through(Timestamp(oldest));
        }
    }

    fn end_through(&mut self, time: Timestamp) {
        self.through = self.through.max(time.0);
        self.listed.retain(|began| *began > self.through);
    }

    fn write(&self, account: &str) -> RecordWrite {
        RecordWrite::put(
            RecordKind::EndedSessions,
            &account.to_ascii_lowercase(),
            self,
        )
    }
}

/// Returns true if the session of an account that began at this time has been ended.
pub fn has_session_ended(live: &LiveConfig, account: &str, began: Timestamp) -> bool {
    EndedSessions::of(live, account).contains(began) || live.is_revoked(&hash(account, began))
}

impl EntityService {
    /// Ends one session. Returns the revision of the change.
    pub fn end_session(
        &self,
        account: &str,
        began: Timestamp,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        let change = self.audit_row(actor, "sign_out", RecordKind::EndedSessions, &actor.name);
        self.update_records(&change, |_, live| {
            let mut ended = EndedSessions::of(live, account);
            ended.end(began);
            Ok(vec![ended.write(account)])
        })
    }

    /// Ends one session while the store is unavailable, and only then: a revocation is never
    /// removed. Returns the revoked hash. Blocks only on the disk.
    pub fn revoke_session(&self, account: &str, began: Timestamp, actor: &Actor) -> String {
        let change = self.audit_row(actor, "sign_out", RecordKind::EndedSessions, &actor.name);
        let hash = hash(account, began);
        self.revoke_without_store(&[hash], &change);
        hex::encode(hash.0)
    }

    /// Ends the sessions that could replace a revoked key of `tyr login`.
    pub(crate) fn end_sessions_of_key(
        &self,
        key: &str,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        let change = self.audit_row(actor, "sign_out", RecordKind::EndedSessions, key);
        self.update_records(&change, |_, live| Ok(after_key(live, key, change.at)))
    }
}

/// Ends all sessions of the person whose key of `tyr login` is taken away. Only the issuer knows
/// if they may have another one.
pub(super) fn after_key(live: &LiveConfig, key: &str, now: Timestamp) -> Vec<RecordWrite> {
    let accounts = live.persons_of_key(key);
    accounts.iter().map(|it| end_all(live, it, now)).collect()
}

/// Ends all sessions that an account has.
pub(super) fn end_all(live: &LiveConfig, account: &str, now: Timestamp) -> RecordWrite {
    let mut ended = EndedSessions::of(live, account);
    ended.end_through(now);
    ended.write(account)
}

/// No key or token has this hash, because none contains a NUL.
fn hash(account: &str, began: Timestamp) -> KeyHash {
    KeyHash::new(format!("session\0{account}\0{}", began.0).as_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_record_is_bounded_and_forgets_no_session(all in prop::collection::vec(1..1_000_u64, 0..400)) {
            let mut ended = EndedSessions::default();
            for began in &all {
                ended.end(Timestamp(*began));
                prop_assert!(ended.listed.len() <= LISTED_MAX);
            }
            for began in 1..=1_000 {
                let later = all.iter().filter(|it| **it > began).count();
                if all.contains(&began) || later <= LISTED_MAX {
                    prop_assert_eq!(ended.contains(Timestamp(began)), all.contains(&began));
                }
            }
        }
    }
}
