//! Creates, replaces and deletes entities.
//!
//! The steps of a change: validate the body, resolve a new `LiveConfig` with
//! it, write entity and audit row to the store in one transaction, activate the
//! new `LiveConfig`, respond. All of them hold the lock that reloads take too.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::Change;
use gateway_net::upstream::Secret;
use policy::KeyHash;
use serde_json::Value;

use super::body::{EntityDraft, invalid, validate};
use super::limits::{key_of_limit, person_of_limit, rebuild_key};
use super::records::RecordWrite;
use super::{Actor, EntityService, EntityWriteError, PointerProblem, WriteOutcome, shown};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use gateway_config::file::{RoutingRule, RuleScope};
use gateway_config::index::{EntityIndex, EntityKind, RecordKind, StoredEntity};
use gateway_config::live::LiveConfig;
use gateway_config::problem::Problem;
use gateway_config::resolve::{self, Tolerate, key_problem};

/// A change that is not stored yet.
pub(super) struct PendingChange<'a> {
    pub(super) class: RecordKind,
    pub(super) name: &'a str,
    /// The owner that the caller gives an admin token.
    pub(super) owner: Option<&'a str>,
    /// The JSON body to store. `None` deletes the entity.
    pub(super) body: Option<String>,
    /// The action that the audit log records, such as `create`.
    pub(super) action: &'static str,
    pub(super) actor: &'a Actor,
}

impl EntityService {
    /// Creates the entity that the body names. Fails if it already exists.
    pub fn create(
        &self,
        kind: EntityKind,
        body: Value,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let mut state = self.running.lock();
        // Store pending key removals first, because a reload may just have removed a file key with this
        // name.
        self.store_key_events(&mut state);
        let live = self.running.live.load_full();
        let draft = self.draft(&state, &live, kind, body, None)?;
        if let Some(existing) = shown(&live, kind, &draft.name) {
            return Err(EntityWriteError::Exists {
                source: existing.source,
            });
        }
        self.put(&mut state, &live, kind, draft, actor)
    }

    /// Replaces or creates an entity. With `if_match`, fails if the entity has
    /// another revision, before the body is validated.
    pub fn replace(
        &self,
        kind: EntityKind,
        name: &str,
        body: Value,
        if_match: Option<u64>,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let mut state = self.running.lock();
        // Store pending key removals first. Stored later, they would end an override that this call
        // writes.
        self.store_key_events(&mut state);
        let live = self.running.live.load_full();
        let existing = writable(&live, kind, name);
        let stored = match (&existing, if_match) {
            (Ok(stored), Some(wanted)) if stored.revision != wanted => {
                return Err(EntityWriteError::Stale {
                    found: Some(stored.revision),
                });
            }
            (Ok(stored), _) => Some(stored.value()),
            (Err(EntityWriteError::NotFound), None) => None,
            (Err(refusal), _) => return Err(refusal.clone()),
        };
        let draft = self.draft(&state, &live, kind, body, stored.as_ref())?;
        if draft.name != name {
            let message = format!("the path names '{name}', the body '{}'", draft.name);
            return Err(invalid("/name", &message));
        }
        if let (EntityKind::Prompt, Some(stored)) = (kind, &stored) {
            super::prompts::check_change(&live, stored, &draft.body)?;
        }
        self.put(&mut state, &live, kind, draft, actor)
    }

    /// Deletes an entity that no other refers to. Returns the revision of the
    /// deletion.
    pub fn delete(
        &self,
        kind: EntityKind,
        name: &str,
        if_match: Option<u64>,
        actor: &Actor,
    ) -> Result<u64, EntityWriteError> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let stored = writable(&live, kind, name)?;
        if if_match.is_some_and(|wanted| wanted != stored.revision) {
            return Err(EntityWriteError::Stale {
                found: Some(stored.revision),
            });
        }
        let step = PendingChange {
            class: kind.into(),
            name,
            owner: None,
            body: None,
            action: "delete",
            actor,
        };
        check_deletion(&live, kind, name)?;
        if kind == EntityKind::VirtualKey {
            let by = rules_of_key(&live, name);
            if !by.is_empty() {
                return Err(EntityWriteError::InUse { by });
            }
        }
        let mut entries = live.entries.clone();
        entries.remove(kind, name);
        let next = resolve_change(&self.running, &state, &live, entries, kind.into(), name);
        let next = next.map_err(|problems| EntityWriteError::InUse {
            by: problems
                .iter()
                .map(place)
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
        })?;
        let revision = self.commit(&mut state, &live, next, step, None)?;
        drop(state);
        self.revoke_deleted(&live, kind, name, actor);
        Ok(revision)
    }

    pub(super) fn draft(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        kind: EntityKind,
        body: Value,
        stored: Option<&Value>,
    ) -> Result<EntityDraft, EntityWriteError> {
        let mut draft = validate(kind, body, stored, &state.ring)?;
        self.refuse_new_fields(kind, &draft.body)?;
        match kind {
            EntityKind::LimitOverride => {
                super::limits::validate_override(live, draft, self.running.parts.clock.now())
            }
            EntityKind::ProviderPause => {
                super::pauses::check(live, &draft.body, self.running.parts.clock.now())
                    .map(|()| draft)
            }
            EntityKind::VirtualKey if stored.is_some() => {
                super::records::without_assigned_fields(
                    &live.entries,
                    &draft.name,
                    &mut draft.body,
                );
                Ok(draft)
            }
            _ => Ok(draft),
        }
    }

    fn put(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        kind: EntityKind,
        draft: EntityDraft,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let created = live.entries.stored(kind, &draft.name).is_none();
        let action = match (kind, created) {
            (EntityKind::LimitOverride, _) => "override",
            (_, true) => "create",
            (_, false) => "replace",
        };
        let step = PendingChange {
            class: kind.into(),
            name: &draft.name,
            owner: draft.owner.as_deref(),
            body: Some(draft.body.to_string()),
            action,
            actor,
        };
        self.write(state, live, step)?;
        self.outcome(kind, &draft.name, created, draft.value)
    }

    /// Returns the result of a write that has just been activated. `value` is a generated credential.
    pub(super) fn outcome(
        &self,
        kind: EntityKind,
        name: &str,
        created: bool,
        value: Option<Secret>,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let shown = self.show(kind, name).ok_or(EntityWriteError::NotFound)?;
        Ok(WriteOutcome {
            shown,
            created,
            value,
        })
    }

    /// Resolves, stores and activates a change with a body. Returns its
    /// revision.
    pub(super) fn write(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        step: PendingChange<'_>,
    ) -> Result<u64, EntityWriteError> {
        self.write_with_record(state, live, step, None)
    }

    /// Like `write`, and also stores `record` in the same transaction.
    pub(super) fn write_with_record(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        step: PendingChange<'_>,
        record: Option<RecordWrite>,
    ) -> Result<u64, EntityWriteError> {
        let text = step.body.as_deref().unwrap_or_default();
        let mut entries = index_with(live, step.class, step.name, text);
        if let Some(record) = &record {
            record.apply(&mut entries, 0);
        }
        let next = resolve_change(&self.running, state, live, entries, step.class, step.name)
            .map_err(|problems| refused(step.class, step.name, problems))?;
        self.commit(state, live, next, step, record)
    }

    /// Refuses changes at an edge site to entities that its hub manages, and edits that a team's lead may not
    /// make. Returns the internal records that must be written with the change.
    pub(super) fn checked_records(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        next: &LiveConfig,
        step: &PendingChange<'_>,
    ) -> Result<Vec<RecordWrite>, EntityWriteError> {
        let is_of_hub = gateway_config::index::HUB_KINDS.contains(&step.class)
            || matches!(step.class, RecordKind::Entity(kind) if kind.is_governance());
        if state.startup.site.is_some() && is_of_hub {
            return Err(EntityWriteError::FileOwned {
                place: "the hub".to_owned(),
            });
        }
        if step.actor.is_lead && step.class == EntityKind::VirtualKey.into() {
            super::lead_edits::check(live, next, step.name, self.running.parts.clock.now())?;
        }
        self.records_of(state, live, next, step)
    }

    /// Stores and activates a resolved change and notifies the other nodes.
    /// Returns its revision.
    fn commit(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        next: LiveConfig,
        step: PendingChange<'_>,
        record: Option<RecordWrite>,
    ) -> Result<u64, EntityWriteError> {
        let mut records = self.checked_records(state, live, &next, &step)?;
        records.extend(super::apply::ownership_after_edit(live, &step));
        records.extend(record);
        // Apply the records before building the audit row, because it shows a token's owner, which is
        // in a record.
        let next = self.with_records(state, next, step.name, &records)?;
        let change = Change {
            before: audit_body(live, step.class, step.name),
            after: audit_body(&next, step.class, step.name),
            ..self.audit_row(step.actor, step.action, step.class, step.name)
        };
        if let RecordKind::Entity(kind) = step.class
            && let Some(after) = shown(&next, kind, step.name)
        {
            let is_new = live.entries.stored(kind, step.name).is_none();
            let has_members = after.body.get("members").is_some();
            if let Some(part) = crate::ChangedPart::of_write(kind, step.name, is_new, has_members) {
                self.running.prepare(&next, &part);
            }
        }
        let mut writes = vec![RecordWrite {
            class: step.class,
            name: step.name.to_owned(),
            body: step.body,
        }];
        writes.extend(records);
        self.store(state, live, next, &writes, &change)
    }
}

/// Returns the body of an entity or record for the audit log. An entity's secrets are masked.
fn audit_body(live: &LiveConfig, class: RecordKind, name: &str) -> Option<String> {
    match class {
        RecordKind::Entity(kind) => shown(live, kind, name).map(|shown| shown.body.to_string()),
        _ => live
            .entries
            .stored(class, name)
            .map(|stored| stored.body.to_string()),
    }
}

/// Returns the stored entity with this name. Fails if it does not exist, or only the file defines it.
pub(super) fn writable<'a>(
    live: &'a LiveConfig,
    kind: EntityKind,
    name: &str,
) -> Result<&'a Arc<StoredEntity>, EntityWriteError> {
    if let Some(stored) = live.entries.stored(kind, name) {
        return Ok(stored);
    }
    match live.entries.file_entity(kind, name) {
        Some(file_entity) => Err(EntityWriteError::FileOwned {
            place: file_entity.place.clone(),
        }),
        None => Err(EntityWriteError::NotFound),
    }
}

/// Refuses to delete a stored entity that replaces one of the file, because the file's would take
/// effect again.
pub(super) fn check_deletion(
    live: &LiveConfig,
    kind: EntityKind,
    name: &str,
) -> Result<(), EntityWriteError> {
    match live.entries.file_entity(kind, name) {
        Some(file_entity) if live.entries.replaces_file(kind, name) => Err(invalid(
            "",
            &format!(
                "is still defined at {}; remove it there first",
                file_entity.place
            ),
        )),
        _ => Ok(()),
    }
}

/// Returns a copy of the index with this entity added. Its revision is 0 until it is stored.
fn index_with(live: &LiveConfig, class: RecordKind, name: &str, body: &str) -> EntityIndex {
    let mut entries = live.entries.clone();
    let stored = StoredEntity {
        revision: 0,
        body: body.into(),
    };
    entries.put(class, name, stored);
    entries
}

/// Resolves the configuration with `entries`, which differ from those of `live`
/// in this one entity.
pub(super) fn resolve_change(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    live: &LiveConfig,
    entries: EntityIndex,
    class: RecordKind,
    name: &str,
) -> Result<LiveConfig, Vec<Problem>> {
    if class == EntityKind::VirtualKey.into() {
        return with_key(running, state, live, entries, name);
    }
    let is_limit = class == EntityKind::LimitOverride.into() || class == RecordKind::LimitReset;
    if is_limit && let Some(key) = key_of_limit(name) {
        return rebuild_key(running, state, live, entries, &key);
    }
    let into = running.resolve_with(state, Some(live));
    let person = if is_limit {
        person_of_limit(name)
    } else {
        (class == RecordKind::Person).then(|| name.to_owned())
    };
    if let Some(person) = person {
        let mut next = LiveConfig {
            entries,
            ..live.clone()
        };
        // Readers compare revisions, so every change needs a new one, even if the person has no key.
        next.policy = next.policy.without_key(into.revision, "");
        for key in next
            .entries
            .keys_named_after(&person)
            .iter()
            .filter(|key| !live.unresolved.contains_key(*key))
        {
            resolve_key(&mut next, key, Tolerate::All, &into)?;
        }
        return Ok(next);
    }
    resolve::base(&state.document, live, &entries, &state.ring, &into)
}

/// Resolves the configuration after one key of the API was changed or removed.
pub(super) fn with_key(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    live: &LiveConfig,
    entries: EntityIndex,
    name: &str,
) -> Result<LiveConfig, Vec<Problem>> {
    let known = Tolerate::Known(live.dangling.in_key(name));
    with_key_tolerating(known, running, state, live, entries, name)
}

/// Like `with_key`, but `tolerate` decides which references to missing entities are accepted.
pub(super) fn with_key_tolerating(
    tolerate: Tolerate<'_>,
    running: &ActiveConfig,
    state: &ActiveConfigState,
    live: &LiveConfig,
    entries: EntityIndex,
    name: &str,
) -> Result<LiveConfig, Vec<Problem>> {
    let into = running.resolve_with(state, Some(live));
    let mut next = live.clone();
    next.entries = entries;
    resolve_key(&mut next, name, tolerate, &into)?;
    Ok(next)
}

/// Updates the key `name` in the snapshot of `next` from its index, or removes it if the index lacks
/// it.
pub(super) fn resolve_key(
    next: &mut LiveConfig,
    name: &str,
    tolerate: Tolerate<'_>,
    into: &resolve::ResolveContext<'_>,
) -> Result<(), Vec<Problem>> {
    next.unresolved.remove_mut(name);
    let Some(stored) = next.entries.stored(EntityKind::VirtualKey, name) else {
        next.dangling.set_key(name, &[]);
        next.policy = next.policy.without_key(into.revision, name);
        return Ok(());
    };
    let plan = resolve::plan_stored_key(name, &stored.body, &next.entries, tolerate)?;
    if let Some(duplicate_key) = duplicate_key(next, name, plan.hashes()) {
        let message = format!("has the same value as virtual key '{duplicate_key}'");
        return Err(vec![key_problem(name, "/value", message)]);
    }
    next.dangling.set_key(name, &plan.dangling);
    let key = resolve::build_key(plan, into, &next.entries);
    next.policy.put_key(into.revision, key);
    Ok(())
}

/// Returns the name of another key that one of these hashes already authenticates.
pub(super) fn duplicate_key(
    live: &LiveConfig,
    name: &str,
    mut hashes: impl Iterator<Item = KeyHash>,
) -> Option<Arc<str>> {
    hashes.find_map(|hash| {
        let other = live.policy.key(&hash)?;
        (&*other.name != name).then(|| Arc::clone(&other.name))
    })
}

/// Returns the stored routing rules whose subject is this key, as `routing-rules/NAME`.
fn rules_of_key(live: &LiveConfig, name: &str) -> Vec<String> {
    let rules = live.entries.all_stored(EntityKind::RoutingRule);
    let of_key = rules.filter(|(_, stored)| {
        serde_json::from_str::<RoutingRule>(&stored.body).is_ok_and(|rule| {
            rule.scope == RuleScope::VirtualKey && rule.subject.as_deref() == Some(name)
        })
    });
    of_key
        .map(|(rule, _)| format!("{}/{rule}", EntityKind::RoutingRule.path()))
        .collect()
}

/// Converts problems to a write error. Problems of this entity get JSON pointers, and problems of other
/// entities keep their location in the message.
pub(super) fn refused(class: RecordKind, name: &str, problems: Vec<Problem>) -> EntityWriteError {
    let own = match class {
        RecordKind::Entity(kind) => format!("{}/{name}", kind.path()),
        _ => String::new(),
    };
    let converted = problems.into_iter().map(|problem| {
        if problem.entity() == Some(&own) {
            return PointerProblem::from(problem);
        }
        PointerProblem::new("", problem.to_string())
    });
    EntityWriteError::Invalid(converted.collect())
}

/// Returns where a problem is: `kind/name` for a stored entity, or `file:line`.
fn place(problem: &Problem) -> String {
    match problem.entity() {
        Some(entity) => entity.to_owned(),
        None => format!("{}:{}", problem.file.display(), problem.line),
    }
}
