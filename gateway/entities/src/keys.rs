//! Rotation and revocation of virtual keys.

use std::time::Duration;

use cluster::Change;
use policy::{KeyHash, Timestamp};
use serde_json::{Value, json};

use super::body::{hash_of, parse_hash};
use super::write::{PendingChange, writable};
use super::{Actor, EntityService, EntityWriteError, Revoked, WriteOutcome, value};
use gateway_config::file::TimestampText;
use gateway_config::index::EntityKind;
use gateway_config::live::LiveConfig;

/// The resolution of timestamps.
const CLOCK_STEP: Duration = Duration::from_millis(1);

impl EntityService {
    /// Gives a virtual key of the API a new value. The old value stays valid
    /// for `grace`. If that is zero, all former values become invalid.
    pub fn rotate(
        &self,
        name: &str,
        grace: Duration,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let stored = writable(&live, EntityKind::VirtualKey, name)?;
        let now = self.running.parts.clock.now();
        let made = value::virtual_key();
        let mut body = stored.value();
        let retiring = retiring(&body, now, grace);
        if let Some(fields) = body.as_object_mut() {
            fields.insert("sha256".to_owned(), hash_of(made.expose()).into());
            fields.remove("retiring");
            if !retiring.is_empty() {
                fields.insert("retiring".to_owned(), retiring.into());
            }
        }
        let step = PendingChange {
            class: EntityKind::VirtualKey.into(),
            name,
            owner: None,
            body: Some(body.to_string()),
            action: "rotate",
            actor,
        };
        self.write(&mut state, &live, step)?;
        self.outcome(EntityKind::VirtualKey, name, false, Some(made))
    }

    /// Refuses a virtual key in memory, on this node and on all reachable
    /// nodes, without waiting for other changes. `revoke` persists it.
    /// Returns the refused hashes; empty if there is no such key.
    pub fn refuse(&self, name: &str, actor: &Actor) -> Vec<KeyHash> {
        let hashes = values(&self.running.live.load(), name);
        if !hashes.is_empty() {
            self.running.refuse(&hashes);
            self.spread(&hashes, &self.revocation(name, actor));
        }
        hashes
    }

    /// Saves the revocation of these hashes of the key `name` on this node's disk, and in the store
    /// once that is available. Used while `revoke` waits for another change. Blocks only on the disk.
    pub fn keep_refused(&self, hashes: &[String], name: &str, actor: &Actor) {
        let Some(entity_store) = self.running.entity_store.get() else {
            return;
        };
        let change = self.revocation(name, actor);
        for hash in hashes {
            entity_store.adopt_revocation(hash, &change);
        }
    }

    /// Revokes a virtual key and all its former values. Works for keys of the
    /// file too, and while the store is unavailable.
    pub fn revoke(&self, name: &str, actor: &Actor) -> Result<Revoked, EntityWriteError> {
        // Refuse the key immediately, even while a write holds the lock and
        // waits for the store. Refuse it again under the lock, as that write
        // may have given it another value.
        let mut hashes = self.refuse(name, actor);
        {
            let mut state = self.running.lock();
            let live = self.running.live.load_full();
            let begun = hashes.len();
            hashes.extend(values(&live, name));
            if hashes.is_empty() {
                return Err(EntityWriteError::NotFound);
            }
            let refused = hashes[..begun].to_vec();
            hashes.sort_unstable_by_key(|hash| hash.0);
            hashes.dedup();
            let next = live.with_refused(state.revision + 1, &hashes);
            self.running.swap_written(&mut state, next, &[]);
            self.running.clear_refused(&refused);
        }
        let change = self.revocation(name, actor);
        self.spread(&hashes, &change);
        let hashes: Vec<String> = hashes.iter().map(|hash| hex::encode(hash.0)).collect();
        let Some(entity_store) = self.running.entity_store.get() else {
            let persisted = false;
            return Ok(Revoked { persisted, hashes });
        };
        let mut persisted = true;
        for hash in &hashes {
            match entity_store.revoke(hash, &change) {
                Ok(kept) => persisted &= kept.0,
                Err(error) => {
                    tracing::error!(%error, key = name, "revocation not saved, lost on restart");
                    persisted = false;
                }
            }
        }
        if persisted && let Err(error) = self.end_sessions_of_key(name, actor) {
            tracing::error!(%error, key = name, "cannot end the sessions of a revoked key's owner");
        }
        Ok(Revoked { persisted, hashes })
    }

    /// Refuses these hashes on all reachable nodes, which remember the revocation until the store has
    /// it. Blocks only on the disk.
    pub(super) fn revoke_without_store(&self, hashes: &[KeyHash], change: &Change) {
        self.running.refuse(hashes);
        self.spread(hashes, change);
        if let Some(entity_store) = self.running.entity_store.get() {
            for hash in hashes {
                entity_store.adopt_revocation(&hex::encode(hash.0), change);
            }
        }
        self.running.news.notify_one();
    }

    /// Revokes a deleted key or admin token whose value is in the files of its source, because the next
    /// apply creates it again. `live` is the configuration before the deletion.
    pub(super) fn revoke_deleted(
        &self,
        live: &LiveConfig,
        kind: EntityKind,
        name: &str,
        actor: &Actor,
    ) {
        let ownership = live.entries.ownership(kind, name);
        let Some(ownership) = ownership.filter(|it| it.supplies_value != Some(false)) else {
            return;
        };
        let mut hashes = match kind {
            EntityKind::VirtualKey => values(live, name),
            EntityKind::AdminToken => Vec::from_iter(live.admin.token(name).map(|it| it.hash)),
            _ => return,
        };
        // Also revoke the value from the last apply, which differs from the stored one after a
        // rotation.
        let applied = ownership.last_applied.unwrap_or_default();
        hashes.extend(applied["sha256"].as_str().and_then(parse_hash));
        self.revoke_without_store(&hashes, &self.audit_row(actor, "revoke", kind.into(), name));
    }

    /// Asks all nodes to refuse these hashes. The request is idempotent.
    fn spread(&self, hashes: &[KeyHash], change: &Change) {
        if let Some(notifier) = self.running.notifier.get() {
            for hash in hashes {
                notifier.revoke(&hex::encode(hash.0), change);
            }
        }
    }

    fn revocation(&self, name: &str, actor: &Actor) -> Change {
        self.audit_row(actor, "revoke", EntityKind::VirtualKey.into(), name)
    }
}

/// Returns the hashes of a key's current and former values. The list is empty if the key does not
/// exist.
pub(super) fn values(live: &LiveConfig, name: &str) -> Vec<KeyHash> {
    let Some(key) = live.policy.key_named(name) else {
        return Vec::new();
    };
    let former = key.retiring.iter().map(|(hash, _)| *hash);
    std::iter::once(key.hash).chain(former).collect()
}

/// Returns the `retiring` list after a rotation: the former values that have not expired, and the
/// current one.
fn retiring(body: &Value, now: Timestamp, grace: Duration) -> Vec<Value> {
    if grace.is_zero() {
        return Vec::new();
    }
    let until = |former: &Value| Timestamp::from_rfc3339(former["until"].as_str()?);
    let former = body["retiring"].as_array().into_iter().flatten();
    let kept = former.filter(|former| until(former).is_some_and(|until| until > now));
    // `now` is rounded down by up to `CLOCK_STEP`. Add that, so that the grace period is not too short.
    let until = now.plus(grace).plus(CLOCK_STEP);
    let present = json!({
        "sha256": body["sha256"],
        "until": TimestampText::from_timestamp(until).0,
    });
    kept.cloned().chain([present]).collect()
}
