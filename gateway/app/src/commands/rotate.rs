//! `tyr rotate-keys --conf PATH`.
//!
//! Encrypts every stored secret with the first key, or reports why it cannot. The
//! command may run while nodes run, and may be repeated: an entity that changes
//! meanwhile is read again. Nodes read the changed rows with their next poll, so
//! they need the new key before.

use std::path::Path;

use cluster::{Change, Entity, EntityWrite, Expect, StandaloneStore};
use cluster_store::{StoreError, WriteError};
use gateway_config::encryption::{KeyRing, key_ids};
use gateway_net::clock::SystemClock;
use policy::{Clock, Timestamp};
use serde_json::{Value, json};

use super::{CommandError, OpenedStore, open_existing};
use crate::startup::audit_key;

/// Attempts to write an entity that others keep changing.
const ATTEMPTS: usize = 16;

/// Encrypts every stored secret with the first key.
pub(crate) fn rotate_keys(conf: &Path) -> Result<String, CommandError> {
    rotated(&open_existing(conf)?)
}

/// The result of a rotation.
#[derive(Debug, Default, PartialEq, Eq)]
struct Rotated {
    /// Entities that were encrypted again.
    resealed: u64,
    /// Entities that already use the first key.
    current: u64,
    /// Entities that could not be encrypted, and why.
    failed: Vec<String>,
}

fn rotated(opened: &OpenedStore) -> Result<String, CommandError> {
    let Some(first) = opened.ring.audit_key() else {
        return Err(CommandError::CheckFailed(
            "`encryption.keys` has no key: add one".to_owned(),
        ));
    };
    let done = rotate(&opened.store, &opened.ring, SystemClock.now())?;
    let (resealed, current) = (done.resealed, done.current);
    let text = format!(
        "key '{}': {resealed} entities encrypted, {current} unchanged\n\
         every running node must have this key in `encryption.keys`, or it cannot read them\n",
        first.id()
    );
    if done.failed.is_empty() {
        Ok(text)
    } else {
        Err(CommandError::CheckFailed(format!(
            "{text}{}",
            done.failed.join("\n")
        )))
    }
}

fn rotate(store: &StandaloneStore, ring: &KeyRing, now: Timestamp) -> Result<Rotated, StoreError> {
    let mut done = Rotated::default();
    for entity in store.entities()? {
        reseal_entity(store, ring, now, entity, &mut done)?;
    }
    Ok(done)
}

/// Encrypts one entity again. Retries if it changes meanwhile.
fn reseal_entity(
    store: &StandaloneStore,
    ring: &KeyRing,
    now: Timestamp,
    mut entity: Entity,
    done: &mut Rotated,
) -> Result<(), StoreError> {
    for _ in 0..ATTEMPTS {
        let Some((write, change)) = resealed(ring, now, &entity, done) else {
            return Ok(());
        };
        match store.write(&[write], &change, &audit_key(ring)) {
            Ok(_) => {
                done.resealed += 1;
                return Ok(());
            }
            Err(WriteError::Store(error)) => return Err(error),
            Err(WriteError::Stale { .. }) => {}
        }
        let same = |other: &Entity| other.kind == entity.kind && other.name == entity.name;
        match store.entities()?.into_iter().find(same) {
            Some(newer) => entity = newer,
            // Deleted meanwhile: there is nothing left to encrypt.
            None => return Ok(()),
        }
    }
    let (kind, name) = (&entity.kind, &entity.name);
    done.failed
        .push(format!("{kind} '{name}' changes too often: try again"));
    Ok(())
}

/// The write that encrypts an entity again. Returns `None` if none is needed or
/// possible, and counts that in `done`.
fn resealed(
    ring: &KeyRing,
    now: Timestamp,
    entity: &Entity,
    done: &mut Rotated,
) -> Option<(EntityWrite, Change)> {
    let (kind, name) = (entity.kind.as_str(), entity.name.as_str());
    let mut body: Value = match serde_json::from_str(entity.body.as_deref()?) {
        Ok(body) => body,
        Err(error) => {
            done.failed
                .push(format!("{kind} '{name}' cannot be read: {error}"));
            return None;
        }
    };
    let before = key_ids(kind, &body);
    match ring.reseal_body(kind, name, &mut body) {
        Ok(true) => {}
        Ok(false) => {
            done.current += u64::from(!before.is_empty());
            return None;
        }
        Err(error) => {
            done.failed.push(error.to_string());
            return None;
        }
    }
    let ids = |ids| Some(json!({ "encryption_keys": ids }).to_string());
    let after = key_ids(kind, &body);
    let write = EntityWrite {
        kind: kind.to_owned(),
        name: name.to_owned(),
        expect: Expect::Revision(entity.revision),
        body: Some(body.to_string()),
        changed_at: None,
    };
    let change = Change {
        at: now,
        actor: "tyr rotate-keys".to_owned(),
        peer: "command line".to_owned(),
        action: "rotate_keys".to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
        before: ids(before),
        after: ids(after),
    };
    Some((write, change))
}

#[cfg(test)]
mod tests;
