//! Entities in memory, with the refusals of the real ones.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gateway_config::live::LiveConfig;
use gateway_entities::{
    Actor, EntityKind, EntitySource, EntityView, EntityWriteError, Holdings, PointerProblem,
    Revoked, WriteOutcome,
};
use gateway_net::upstream::Secret;
use policy::Timestamp;
use serde_json::{Value, json};

use crate::EntityBackend;

/// What a key or token is given as its value.
pub(super) const MADE: &str = "sk-tyr-made-canary-0123456789";

#[derive(Default)]
pub(super) struct Ledger {
    rows: Mutex<BTreeMap<(&'static str, String), EntityView>>,
    revision: AtomicU64,
    /// True if the store is unreachable.
    pub(super) away: AtomicBool,
    /// Held while the store lets its callers wait.
    pub(super) slow: Mutex<()>,
    /// The revision that the last replacement had to find.
    pub(super) expected: Mutex<Option<u64>>,
    /// Keys that are refused in memory.
    pub(super) refused: Mutex<Vec<String>>,
    /// Each change, as `action kind/name by actor from peer`.
    pub(super) trail: Mutex<Vec<String>>,
}

impl Ledger {
    /// Adds an entity without a call of the API.
    pub(super) fn put(&self, kind: EntityKind, source: EntitySource, body: Value) {
        let revision = self.next_revision();
        let name = kind.name_of(&body);
        let shown = EntityView {
            kind,
            name: name.clone(),
            source,
            revision,
            body,
        };
        let mut rows = self.rows.lock().expect("no panic holds it");
        rows.insert((kind.path(), name), shown);
    }

    fn next_revision(&self) -> u64 {
        self.revision.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn found(&self, kind: EntityKind, name: &str) -> Option<EntityView> {
        let rows = self.rows.lock().expect("no panic holds it");
        rows.get(&(kind.path(), name.to_owned())).cloned()
    }

    fn owned(
        &self,
        kind: EntityKind,
        name: &str,
        expected: Option<u64>,
    ) -> Result<EntityView, EntityWriteError> {
        let found = self.found(kind, name).ok_or(EntityWriteError::NotFound)?;
        if let EntitySource::File { place } = &found.source {
            let place = place.clone();
            return Err(EntityWriteError::FileOwned { place });
        }
        if expected.is_some_and(|expected| expected != found.revision) {
            Err(EntityWriteError::Stale {
                found: Some(found.revision),
            })
        } else {
            Ok(found)
        }
    }

    fn write(
        &self,
        action: &str,
        kind: EntityKind,
        mut body: Value,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        check(kind, &body)?;
        self.store()?;
        let name = kind.name_of(&body);
        let created = self.found(kind, &name).is_none();
        let secret = matches!(kind, EntityKind::VirtualKey | EntityKind::AdminToken);
        let made = secret && (action == "rotate" || created) && body.get("value").is_none();
        if secret {
            body["sha256"] = json!("***");
        }
        self.note_change(action, kind, &name, actor);
        self.put(kind, EntitySource::Api, body);
        Ok(WriteOutcome {
            shown: self.found(kind, &name).expect("it was put there"),
            created,
            value: made.then(|| Secret::new(MADE.to_owned())),
        })
    }

    fn store(&self) -> Result<(), EntityWriteError> {
        drop(self.slow.lock().expect("no panic holds it"));
        if self.away.load(Ordering::Relaxed) {
            Err(EntityWriteError::Store("the store is away".to_owned()))
        } else {
            Ok(())
        }
    }

    fn note_change(&self, action: &str, kind: EntityKind, name: &str, actor: &Actor) {
        let (by, peer) = (&actor.name, &actor.peer);
        let line = format!("{action} {}/{name} by {by} from {peer}", kind.path());
        self.trail.lock().expect("no panic holds it").push(line);
    }
}

impl EntityBackend for Ledger {
    fn warnings(&self, _: EntityKind, _: &str, _: &Value, _: Option<&LiveConfig>) -> Vec<String> {
        Vec::new()
    }

    fn record_erasure(
        &self,
        _: cluster_store::ErasedUser<'_>,
        _: &Actor,
    ) -> Result<(), EntityWriteError> {
        Ok(())
    }

    fn purge_cache(&self, _: Option<&str>, actor: &Actor) -> Result<u64, EntityWriteError> {
        self.note("purge", actor).map(|()| 0)
    }

    fn note_content(&self, action: &str, _: &str, actor: &Actor) -> Result<(), EntityWriteError> {
        self.note(action, actor)
    }

    fn list(&self, kind: EntityKind, after: Option<&str>, limit: usize) -> Vec<EntityView> {
        let rows = self.rows.lock().expect("no panic holds it");
        let of_kind = rows.values().filter(|row| row.kind == kind);
        let later = of_kind.filter(|row| after.is_none_or(|after| *row.name > *after));
        later.take(limit).cloned().collect()
    }

    fn show(&self, kind: EntityKind, name: &str) -> Option<EntityView> {
        self.found(kind, name)
    }

    fn create(
        &self,
        kind: EntityKind,
        body: Value,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        check(kind, &body)?;
        match self.found(kind, &kind.name_of(&body)) {
            Some(EntityView { source, .. }) => Err(EntityWriteError::Exists { source }),
            None => self.write("create", kind, body, actor),
        }
    }

    fn replace(
        &self,
        kind: EntityKind,
        name: &str,
        body: Value,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        *self.expected.lock().expect("no panic holds it") = expected;
        self.owned(kind, name, expected)?;
        self.write("replace", kind, body, actor)
    }

    fn delete(
        &self,
        kind: EntityKind,
        name: &str,
        expected: Option<u64>,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        self.owned(kind, name, expected)?;
        self.store()?;
        let teams = self.list(EntityKind::Team, None, usize::MAX);
        let mut users = teams.iter().filter(|team| team.body["customer"] == name);
        if let (EntityKind::Customer, Some(team)) = (kind, users.next()) {
            let by = vec![format!("team '{}'", team.name)];
            return Err(EntityWriteError::InUse { by });
        }
        self.note_change("delete", kind, name, actor);
        let mut rows = self.rows.lock().expect("no panic holds it");
        rows.remove(&(kind.path(), name.to_owned()));
        Ok(self.next_revision())
    }

    fn rotate_site(
        &self,
        name: &str,
        _: gateway_entities::SiteRotation,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let found = self.owned(EntityKind::Site, name, None)?;
        self.write("rotate", EntityKind::Site, found.body, actor)
    }

    fn rotate(
        &self,
        name: &str,
        grace: Duration,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let found = self.owned(EntityKind::VirtualKey, name, None)?;
        assert!(grace.is_zero() || grace == Duration::from_secs(3_600));
        self.write("rotate", EntityKind::VirtualKey, found.body, actor)
    }

    fn refuse(&self, name: &str, _actor: &Actor) -> Vec<String> {
        let found = self.found(EntityKind::VirtualKey, name);
        if let Some(found) = &found {
            let mut refused = self.refused.lock().expect("no panic holds it");
            refused.push(found.name.clone());
        }
        found
            .map(|found| format!("hash-of-{}", found.name))
            .into_iter()
            .collect()
    }

    fn keep_refused(&self, hashes: &[String], name: &str, actor: &Actor) {
        self.note_change("keep", EntityKind::VirtualKey, name, actor);
        assert_eq!(hashes, [format!("hash-of-{name}")]);
    }

    fn revoke(&self, name: &str, actor: &Actor) -> Result<Revoked, EntityWriteError> {
        self.found(EntityKind::VirtualKey, name)
            .ok_or(EntityWriteError::NotFound)?;
        self.note_change("revoke", EntityKind::VirtualKey, name, actor);
        let persisted = self.store().is_ok();
        let hashes = vec![format!("hash-of-{name}")];
        Ok(Revoked { persisted, hashes })
    }

    fn end_session(&self, _: &str, _: Timestamp, _: &Actor) -> Result<u64, EntityWriteError> {
        Ok(self.next_revision())
    }

    fn revoke_session(&self, _: &str, _: Timestamp, _: &Actor) -> String {
        String::new()
    }

    fn revoke_holdings(&self, _: &str, _: &Actor) -> Holdings {
        Holdings::default()
    }

    fn lock_out(&self, _: &str, _: &Actor) -> Result<u64, EntityWriteError> {
        Ok(self.next_revision())
    }

    fn finish_lockout(&self, _: &str, _: &Actor) -> Result<Holdings, EntityWriteError> {
        Ok(Holdings::default())
    }

    fn lift_lockout(&self, _: &str, _: &Actor) -> Result<u64, EntityWriteError> {
        Ok(self.next_revision())
    }

    fn reset_limit(&self, id: &str, actor: &Actor) -> Result<u64, EntityWriteError> {
        self.store()?;
        id.parse::<policy::CounterId>()
            .map_err(|_| EntityWriteError::NotFound)?;
        self.note_change("reset", EntityKind::LimitOverride, id, actor);
        Ok(self.next_revision())
    }

    fn note(&self, action: &str, actor: &Actor) -> Result<(), EntityWriteError> {
        self.store()?;
        let line = format!("{action} by {} from {}", actor.name, actor.peer);
        self.trail.lock().expect("no panic holds it").push(line);
        Ok(())
    }
}

/// Checks the shape of a body, as the real ones do.
fn check(kind: EntityKind, body: &Value) -> Result<(), EntityWriteError> {
    kind.validate(body).map_err(|error| {
        EntityWriteError::Invalid(vec![PointerProblem {
            missing: None,
            pointer: String::new(),
            message: error.to_string(),
        }])
    })
}
