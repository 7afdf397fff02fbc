//! The interface through which routes read and change entities.
//!
//! `list`, `show` and `refuse` work in memory, so they respond while a write waits for the store.
//! `keep_refused` blocks only on the disk. All other calls may block on the store.

use std::time::Duration;

use gateway_config::live::LiveConfig;
use gateway_entities::EntityService;
use gateway_entities::{
    Actor, EntityKind, EntityView, EntityWriteError, Holdings, Revoked, SiteRotation, WriteOutcome,
};
use policy::Timestamp;
use serde_json::Value;

use crate::response::ApiError;

/// The entities of the configuration file and of the store.
pub trait EntityBackend: Send + Sync {
    /// Returns the service that changes many entities at once, if the backend has one.
    fn applies(&self) -> Option<&EntityService> {
        None
    }
    /// Returns at most `limit` entities whose names sort after `after`, ordered by name.
    fn list(&self, kind: EntityKind, after: Option<&str>, limit: usize) -> Vec<EntityView>;
    /// Returns the entity with this name, with its secrets masked.
    fn show(&self, kind: EntityKind, name: &str) -> Option<EntityView>;
    /// Creates an entity under the name in `body`.
    fn create(
        &self,
        kind: EntityKind,
        body: Value,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError>;
    /// Replaces an entity. If `expected` is set, the stored entity must have that revision.
    fn replace(
        &self,
        kind: EntityKind,
        name: &str,
        body: Value,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError>;
    /// Deletes an entity. Returns the revision of the deletion.
    fn delete(
        &self,
        kind: EntityKind,
        name: &str,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError>;
    /// Returns the warnings of `tyr check` about a completed write.
    fn warnings(
        &self,
        kind: EntityKind,
        name: &str,
        sent: &Value,
        before: Option<&LiveConfig>,
    ) -> Vec<String>;
    /// Gives a virtual key a new value; the old one is accepted for `grace`.
    fn rotate(
        &self,
        name: &str,
        grace: Duration,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError>;
    /// Gives an edge site a new token, or invalidates its former tokens, as `step` says.
    fn rotate_site(
        &self,
        name: &str,
        step: SiteRotation,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError>;
    /// Refuses a virtual key in memory, on this node and on all reachable nodes. Returns the hashes of the
    /// key's values, or none if the key does not exist. Must not block, even while other calls wait for the
    /// store.
    fn refuse(&self, name: &str, actor: &Actor) -> Vec<String>;
    /// Saves the key hashes that `refuse` returned on this node's disk, and in the store as soon as possible.
    /// Waits neither for the store nor for another change.
    fn keep_refused(&self, hashes: &[String], name: &str, actor: &Actor);
    /// Revokes a virtual key permanently, even a key of the configuration file.
    fn revoke(&self, name: &str, actor: &Actor) -> Result<Revoked, EntityWriteError>;
    /// Ends the sign-in session of `account` that started at `began`. Returns the revision of the change.
    fn end_session(
        &self,
        account: &str,
        began: Timestamp,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError>;
    /// Ends one session without the store. Returns the revoked hash.
    fn revoke_session(&self, account: &str, began: Timestamp, actor: &Actor) -> String;
    /// Revokes the admin tokens and virtual keys of an account without waiting for the store, and returns
    /// them.
    fn revoke_holdings(&self, account: &str, actor: &Actor) -> Holdings;
    /// Locks an account out. Returns the revision of the change.
    fn lock_out(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError>;
    /// Revokes the remaining admin tokens and virtual keys of a locked account. Returns all that the account
    /// held.
    fn finish_lockout(&self, account: &str, actor: &Actor) -> Result<Holdings, EntityWriteError>;
    /// Lets an account sign in again. Returns the revision of the change.
    fn lift_lockout(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError>;
    /// Sets the count of a limit to zero. Returns the revision of the change.
    fn reset_limit(&self, id: &str, actor: &Actor) -> Result<u64, EntityWriteError>;
    /// Drops the cached responses of one key, or of all keys. Returns the revision of the change.
    fn purge_cache(&self, key: Option<&str>, actor: &Actor) -> Result<u64, EntityWriteError>;
    /// Makes each edge site erase an end user at its next contact.
    fn record_erasure(
        &self,
        user: cluster_store::ErasedUser<'_>,
        actor: &Actor,
    ) -> Result<(), EntityWriteError>;
    /// Records an access to the content log in the audit log.
    fn note_content(&self, action: &str, name: &str, actor: &Actor)
    -> Result<(), EntityWriteError>;
    /// Records an action on the node itself in the audit log.
    fn note(&self, action: &str, actor: &Actor) -> Result<(), EntityWriteError>;
}

impl dyn EntityBackend + '_ {
    /// Returns the service behind this backend, for applies and other changes beyond a single entity.
    pub(crate) fn service(&self) -> Result<&EntityService, ApiError> {
        self.applies()
            .ok_or_else(|| ApiError::unavailable("this node has no store for applies"))
    }
}

impl EntityBackend for EntityService {
    fn applies(&self) -> Option<&EntityService> {
        Some(self)
    }

    fn warnings(
        &self,
        kind: EntityKind,
        name: &str,
        sent: &Value,
        before: Option<&LiveConfig>,
    ) -> Vec<String> {
        EntityService::warnings(self, kind, name, sent, before)
    }

    fn record_erasure(
        &self,
        user: cluster_store::ErasedUser<'_>,
        actor: &Actor,
    ) -> Result<(), EntityWriteError> {
        EntityService::record_erasure(self, user, actor)
    }

    fn purge_cache(&self, key: Option<&str>, actor: &Actor) -> Result<u64, EntityWriteError> {
        EntityService::purge_cache(self, key, actor)
    }

    fn note_content(
        &self,
        action: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<(), EntityWriteError> {
        EntityService::note_content(self, action, name, actor)
    }

    fn list(&self, kind: EntityKind, after: Option<&str>, limit: usize) -> Vec<EntityView> {
        EntityService::list(self, kind, after, limit)
    }

    fn show(&self, kind: EntityKind, name: &str) -> Option<EntityView> {
        EntityService::show(self, kind, name)
    }

    fn create(
        &self,
        kind: EntityKind,
        body: Value,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        EntityService::create(self, kind, body, actor)
    }

    fn replace(
        &self,
        kind: EntityKind,
        name: &str,
        body: Value,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        EntityService::replace(self, kind, name, body, expected, actor)
    }

    fn delete(
        &self,
        kind: EntityKind,
        name: &str,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        EntityService::delete(self, kind, name, expected, actor)
    }

    fn rotate(
        &self,
        name: &str,
        grace: Duration,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        EntityService::rotate(self, name, grace, actor)
    }

    fn rotate_site(
        &self,
        name: &str,
        step: SiteRotation,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        EntityService::rotate_site(self, name, step, actor)
    }

    fn refuse(&self, name: &str, actor: &Actor) -> Vec<String> {
        let hashes = EntityService::refuse(self, name, actor);
        hashes.iter().map(|hash| hex::encode(hash.0)).collect()
    }

    fn keep_refused(&self, hashes: &[String], name: &str, actor: &Actor) {
        EntityService::keep_refused(self, hashes, name, actor);
    }

    fn revoke(&self, name: &str, actor: &Actor) -> Result<Revoked, EntityWriteError> {
        EntityService::revoke(self, name, actor)
    }

    fn end_session(
        &self,
        account: &str,
        began: Timestamp,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        EntityService::end_session(self, account, began, actor)
    }

    fn revoke_session(&self, account: &str, began: Timestamp, actor: &Actor) -> String {
        EntityService::revoke_session(self, account, began, actor)
    }

    fn revoke_holdings(&self, account: &str, actor: &Actor) -> Holdings {
        EntityService::revoke_holdings(self, account, actor)
    }

    fn lock_out(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        EntityService::lock_out(self, account, actor)
    }

    fn finish_lockout(&self, account: &str, actor: &Actor) -> Result<Holdings, EntityWriteError> {
        EntityService::finish_lockout(self, account, actor)
    }

    fn lift_lockout(&self, account: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        EntityService::lift_lockout(self, account, actor)
    }

    fn reset_limit(&self, id: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        EntityService::reset_limit(self, id, actor)
    }

    fn note(&self, action: &str, actor: &Actor) -> Result<(), EntityWriteError> {
        EntityService::note(self, action, actor)
    }
}
