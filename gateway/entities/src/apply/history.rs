//! Keeps the recent applies, with what is needed to undo them.
//!
//! An apply has a small summary and an undo record, which is parsed only on request. Both are named
//! after a slot that later applies reuse, so the history leaves a bounded number of tombstones. When it
//! is full, the source that takes the most room loses its oldest entry.
//!
//! Bodies with secrets are in one encrypted field, which `tyr rotate-keys` treats like any other.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::step::{ChangeSet, Step, abridged};
use super::{ApplyError, ChangeAction, EntityChange, Planner};
use crate::body::not_sealed;
use crate::records::{RecordWrite, records_about};
use crate::{Actor, EntityKind, EntityService, EntityWriteError};
use gateway_config::difference;
use gateway_config::encryption::has_sealed_fields;
use gateway_config::index::{Ownership, RecordKind};
use gateway_config::live::LiveConfig;

const SLOTS: usize = 100;
/// Every node keeps the history in memory.
const BYTES_MAX: usize = 32 << 20;
/// Every apply writes this record, so two nodes cannot give out the same id.
const LAST_ID: &str = "last";

/// An entry of the history.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct ApplyRecord {
    pub id: u64,
    /// The revision of the store that it made.
    pub revision: u64,
    pub source: String,
    /// When it was stored, RFC 3339.
    pub at: String,
    pub by: String,
    pub created: usize,
    pub updated: usize,
    pub removed: usize,
    /// For a rollback: the id that it has undone.
    pub undoes: Option<u64>,
    /// The id of its rollback.
    pub undone_by: Option<u64>,
    /// For a rollback: what it did not undo, and why.
    pub left: Vec<String>,
    /// The state of `tyr apply --watch`.
    pub watch: Option<Value>,
}

impl ApplyRecord {
    pub(super) fn audit_name(&self) -> String {
        format!("{}#{}", self.source, self.id)
    }

    fn is_watched(&self) -> bool {
        self.undone_by.is_none()
            && self
                .watch
                .as_ref()
                .is_some_and(|watch| watch["state"] == "watching")
    }
}

/// A step as the history keeps it.
#[derive(Deserialize, Serialize)]
pub(super) struct PastStep {
    pub(super) kind: String,
    pub(super) name: String,
    action: ChangeAction,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
    /// The ownership before the step.
    pub(super) ownership: Option<Ownership>,
    /// The source after the step.
    pub(super) source: Option<String>,
    pub(super) was_in_file: bool,
    pub(super) is_lead: bool,
    /// The records that were removed with the entity: kind, name and body.
    pub(super) records: Vec<[String; 3]>,
}

#[derive(Deserialize, Serialize)]
struct UndoRecord {
    steps: Vec<PastStep>,
    /// The JSON of the steps with secrets.
    secret_steps: Option<String>,
}

/// Returns the history, newest first.
pub fn applies(live: &LiveConfig) -> Vec<ApplyRecord> {
    let mut records: Vec<_> = apply_slots(live).map(|(_, record)| record).collect();
    records.sort_by_key(|record| Reverse(record.id));
    records
}

/// Returns what an apply has changed.
pub fn changes_of_apply(live: &LiveConfig, id: u64) -> Result<Vec<EntityChange>, ApplyError> {
    let changes = past_steps(live, id)?
        .into_iter()
        .map(|(kind, step)| EntityChange {
            fields: difference::of_entity(
                kind,
                &step.name,
                step.before.as_ref(),
                step.after.as_ref(),
            ),
            kind: step.kind,
            name: step.name,
            action: step.action,
            note: None,
        });
    Ok(changes.collect())
}

fn apply_slots(live: &LiveConfig) -> impl Iterator<Item = (&str, ApplyRecord)> {
    live.entries
        .all_stored(RecordKind::Apply)
        .filter_map(|(slot, stored)| {
            let mut record: ApplyRecord = serde_json::from_str(&stored.body).ok()?;
            // The first write of a record does not know its own revision.
            if record.revision == 0 {
                record.revision = stored.revision;
            }
            Some((&**slot, record))
        })
}

pub(super) fn find_apply(live: &LiveConfig, id: u64) -> Result<(&str, ApplyRecord), ApplyError> {
    apply_slots(live)
        .find(|(_, record)| record.id == id)
        .ok_or(ApplyError::Unknown(id))
}

pub(super) fn past_steps(
    live: &LiveConfig,
    id: u64,
) -> Result<Vec<(EntityKind, PastStep)>, ApplyError> {
    let unreadable = || ApplyError::invalid(format!("this version of Tyr cannot read apply {id}"));
    let (slot, _) = find_apply(live, id)?;
    let mut body: Value = live
        .entries
        .record(RecordKind::ApplyUndo, slot)
        .ok_or_else(unreadable)?;
    live.content
        .ring
        .open_body(RecordKind::ApplyUndo.store_word(), slot, &mut body)
        .map_err(|error| ApplyError::invalid(error.to_string()))?;
    let undo: UndoRecord = serde_json::from_value(body).map_err(|_| unreadable())?;
    let secret_steps: Vec<PastStep> =
        serde_json::from_str(undo.secret_steps.as_deref().unwrap_or("[]"))
            .map_err(|_| unreadable())?;
    let steps = secret_steps.into_iter().chain(undo.steps);
    steps
        .map(|step| {
            Ok((
                EntityKind::from_path(&step.kind).ok_or_else(unreadable)?,
                step,
            ))
        })
        .collect()
}

impl Planner<'_> {
    /// Adds the writes for a new entry to `writes`, and returns the entry.
    pub(super) fn add_to_history(
        &self,
        set: &ChangeSet,
        mut watch: Option<Value>,
        writes: &mut Vec<RecordWrite>,
    ) -> Result<ApplyRecord, ApplyError> {
        let last: Value = self
            .live
            .entries
            .record(RecordKind::Apply, LAST_ID)
            .unwrap_or_default();
        let id = last["id"].as_u64().unwrap_or(0) + 1;
        writes.push(RecordWrite::put(
            RecordKind::Apply,
            LAST_ID,
            &json!({"id": id}),
        ));
        if let Some(undone) = set.undoes {
            let (slot, mut undone) = super::history::find_apply(self.live, undone)?;
            undone.undone_by = Some(id);
            undone.watch = watch.take().or(undone.watch);
            writes.push(RecordWrite::put(RecordKind::Apply, slot, &undone));
        }
        let count = |action| {
            set.steps
                .iter()
                .filter(|step| step.action == action)
                .count()
        };
        let record = ApplyRecord {
            id,
            revision: 0,
            source: set.source.clone(),
            at: self.context.now.to_rfc3339(),
            by: self.authority.actor().name,
            created: count(ChangeAction::Create),
            updated: count(ChangeAction::Update) + count(ChangeAction::Adopt),
            removed: count(ChangeAction::Remove),
            undoes: set.undoes,
            undone_by: None,
            left: abridged(&set.left),
            watch,
        };
        let mut undo = json!(self.undo_record(&set.steps));
        let slot = self.free_slot(undo.to_string().len(), set.undoes, writes)?;
        self.state
            .ring
            .seal_body(RecordKind::ApplyUndo.store_word(), &slot, &mut undo)
            .map_err(|error| not_sealed(&error))?;
        writes.push(RecordWrite::put(RecordKind::Apply, &slot, &record));
        writes.push(RecordWrite::put(RecordKind::ApplyUndo, &slot, &undo));
        Ok(record)
    }

    fn undo_record(&self, steps: &[Step]) -> UndoRecord {
        let entries = &self.live.entries;
        let mut plain = Vec::new();
        let mut secret = Vec::new();
        for step in steps {
            let has_secrets = step
                .before
                .iter()
                .chain(&step.after)
                .any(|body| has_sealed_fields(step.kind.store_word(), body));
            let list = if has_secrets { &mut secret } else { &mut plain };
            list.push(PastStep {
                kind: step.kind.path().to_owned(),
                name: step.name.clone(),
                action: step.action,
                before: step.before.clone(),
                after: step.after.clone(),
                ownership: entries.ownership(step.kind, &step.name),
                source: step
                    .ownership
                    .as_ref()
                    .map(|ownership| ownership.source.clone()),
                was_in_file: entries.file_entity(step.kind, &step.name).is_some()
                    && !entries.replaces_file(step.kind, &step.name),
                is_lead: step.actor.is_lead,
                records: if step.after.is_none() {
                    records_about(entries, step.kind, &step.name)
                } else {
                    Vec::new()
                },
            });
        }
        UndoRecord {
            steps: plain,
            secret_steps: (!secret.is_empty()).then(|| json!(secret).to_string()),
        }
    }

    /// Makes room for an entry of this size, and returns its slot.
    fn free_slot(
        &self,
        bytes: usize,
        undoes: Option<u64>,
        writes: &mut Vec<RecordWrite>,
    ) -> Result<String, ApplyError> {
        let size = |slot: &str| {
            self.live
                .entries
                .stored(RecordKind::ApplyUndo, slot)
                .map_or(0, |stored| stored.body.len())
        };
        let mut kept: BTreeMap<&str, ApplyRecord> = apply_slots(self.live).collect();
        let mut evicted = Vec::new();
        while kept.len() >= SLOTS
            || bytes + kept.keys().copied().map(size).sum::<usize>() > BYTES_MAX
        {
            let room_of = |source: &str| -> usize {
                let own = kept.iter().filter(|(_, record)| record.source == source);
                own.map(|(slot, _)| size(slot).max(BYTES_MAX / SLOTS)).sum()
            };
            let candidates = kept
                .iter()
                .filter(|(_, record)| !record.is_watched() && Some(record.id) != undoes);
            match candidates.max_by_key(|(_, record)| (room_of(&record.source), Reverse(record.id)))
            {
                Some((&slot, _)) => {
                    kept.remove(slot);
                    evicted.push(slot);
                }
                // A rollback must not fail for lack of room. The next apply evicts both entries.
                None if undoes.is_some() => break,
                None => {
                    return Err(ApplyError::invalid(
                        "the history has no room for this change; split it, or wait until the running watches end",
                    ));
                }
            }
        }
        let mut slots = (0..=kept.len()).map(|slot| slot.to_string());
        let free = slots
            .find(|slot| !kept.contains_key(slot.as_str()))
            .expect("there is one more slot than entries");
        for slot in evicted.into_iter().filter(|slot| **slot != free) {
            writes.extend(
                [RecordKind::Apply, RecordKind::ApplyUndo]
                    .map(|class| RecordWrite::delete(class, slot)),
            );
        }
        Ok(free)
    }
}

impl EntityService {
    /// Replaces the watch of an apply by the one that `update` returns, if any. Returns the revision
    /// of the change, or 0.
    pub fn update_watch(
        &self,
        id: u64,
        actor: &Actor,
        update: impl Fn(&ApplyRecord) -> Option<Value>,
    ) -> Result<u64, EntityWriteError> {
        let live = self.running.live.load_full();
        let (_, record) = find_apply(&live, id).map_err(|_| EntityWriteError::NotFound)?;
        let change = self.audit_row(actor, "watch", RecordKind::Apply, &record.audit_name());
        self.update_records(&change, |_, live| {
            let (slot, record) = find_apply(live, id).map_err(|_| EntityWriteError::NotFound)?;
            let updated = update(&record).map(|watch| ApplyRecord {
                watch: Some(watch),
                ..record
            });
            Ok(Vec::from_iter(updated.map(|record| {
                RecordWrite::put(RecordKind::Apply, slot, &record)
            })))
        })
    }
}
