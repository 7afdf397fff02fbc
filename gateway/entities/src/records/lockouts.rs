//! Accounts that are locked out.
//!
//! The record refuses sessions, sign-ins and admin tokens until it is removed. The credentials of
//! the account are revoked too: that needs no store, and outlasts the record.

use policy::KeyHash;

use super::{RecordWrite, sessions};
use crate::keys::values;
use crate::{Actor, EntityService, EntityWriteError};
use gateway_config::index::{EntityKind, Holdings, Lockout, RecordKind};

impl EntityService {
    /// Revokes all credentials that an account holds, and returns them. Blocks only on the disk.
    pub fn revoke_holdings(&self, account: &str, actor: &Actor) -> Holdings {
        let live = self.running.live.load_full();
        let holdings = live.holdings(account);
        let revoke = |kind: EntityKind, name: &str, mut hashes: Vec<KeyHash>| {
            hashes.retain(|hash| !live.is_revoked(hash));
            self.revoke_without_store(&hashes, &self.audit_row(actor, "revoke", kind.into(), name));
        };
        for token in holdings
            .admin_tokens
            .iter()
            .filter_map(|it| live.admin.token(it))
        {
            revoke(EntityKind::AdminToken, &token.name, vec![token.hash]);
        }
        for name in &holdings.virtual_keys {
            revoke(EntityKind::VirtualKey, name, values(&live, name));
        }
        holdings
    }

    /// Locks an account out. Returns the revision of the change.
    pub fn lock_out(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        let change = self.audit_row(actor, "lock_out", RecordKind::Lockout, account);
        let lockout = Lockout {
            owner: account.to_ascii_lowercase(),
            at: change.at.to_rfc3339(),
            by: actor.name.clone(),
        };
        self.update_records(&change, |_, _| {
            Ok(vec![RecordWrite::put(
                RecordKind::Lockout,
                &lockout.owner,
                &lockout,
            )])
        })
    }

    /// Revokes what a locked account created before the other nodes applied its lock-out, and
    /// deletes its admin tokens. Returns all that it held.
    pub fn finish_lockout(
        &self,
        account: &str,
        actor: &Actor,
    ) -> Result<Holdings, EntityWriteError> {
        self.poll();
        let holdings = self.revoke_holdings(account, actor);
        for name in &holdings.admin_tokens {
            match self.delete(EntityKind::AdminToken, name, None, actor) {
                Ok(_) | Err(EntityWriteError::FileOwned { .. } | EntityWriteError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(holdings)
    }

    /// Lets an account sign in again. Its earlier sessions stay ended. Returns the revision of the
    /// change.
    pub fn lift_lockout(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        let change = self.audit_row(actor, "delete", RecordKind::Lockout, account);
        self.update_records(&change, |_, live| {
            if !live.is_locked_out(&[account]) {
                return Err(EntityWriteError::NotFound);
            }
            Ok(vec![
                RecordWrite::delete(RecordKind::Lockout, &account.to_ascii_lowercase()),
                sessions::end_all(live, account, change.at),
            ])
        })
    }
}
