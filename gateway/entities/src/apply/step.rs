//! The steps of an apply or a rollback, one for each entity that changes.
//!
//! Steps hold decrypted bodies. Encrypting the same secret twice gives different ciphertexts, so only
//! plain text shows whether a secret has changed.

pub(super) use gateway_config::index::label;
use std::sync::Arc;

use gateway_net::upstream::Secret;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{ApplyPlan, ChangeAction, EntityChange, PlannedApply, Planner};
use crate::body::not_sealed;
use crate::records::RecordWrite;
use crate::{Actor, EntityKind, EntityWriteError};
use gateway_config::difference::{self, ConfigChange};
use gateway_config::index::Ownership;
use gateway_config::live::LiveConfig;
use gateway_config::problem::{Problem, api_place};

/// Maximum number of warnings in a plan, and of lines in an entry of the history.
const LINES_MAX: usize = 100;

pub(super) struct Step {
    pub(super) kind: EntityKind,
    pub(super) name: String,
    pub(super) actor: Actor,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
    pub(super) fields: Vec<ConfigChange>,
    pub(super) action: ChangeAction,
    pub(super) note: Option<String>,
    /// The record of which source manages the entity after this step.
    pub(super) ownership: Option<Ownership>,
    /// The `owner` of an admin token.
    pub(super) token_owner: Option<String>,
    /// The credential that was generated for the entity, if any.
    pub(super) value: Option<Secret>,
    /// The internal records that a rollback restores together with a removed entity.
    pub(super) restored_records: Vec<RecordWrite>,
}

impl Step {
    pub(super) fn new(
        kind: EntityKind,
        name: &str,
        actor: Actor,
        before: Option<Value>,
        after: Option<Value>,
    ) -> Self {
        Step {
            kind,
            name: name.to_owned(),
            actor,
            fields: difference::of_entity(kind, name, before.as_ref(), after.as_ref()),
            action: match (&before, &after) {
                (None, _) => ChangeAction::Create,
                (_, None) => ChangeAction::Remove,
                _ => ChangeAction::Update,
            },
            before,
            after,
            note: None,
            ownership: None,
            token_owner: None,
            value: None,
            restored_records: Vec::new(),
        }
    }

    pub(super) fn label(&self) -> String {
        label(self.kind, &self.name)
    }
}

/// All changes that one apply or rollback makes, with one step for each changed entity.
#[derive(Default)]
pub(super) struct ChangeSet {
    pub(super) source: String,
    pub(super) undoes: Option<u64>,
    pub(super) steps: Vec<Step>,
    pub(super) unchanged: usize,
    pub(super) left: Vec<String>,
    pub(super) kept: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) state: Sha256,
    /// The memory that is reserved for `steps`.
    pub(super) memory: gateway_config::MemoryGrant,
}

impl ChangeSet {
    /// Reserves the memory for planning and storing the steps so far.
    pub(super) fn reserve_steps(&mut self) -> Result<(), gateway_config::NoMemory> {
        self.memory
            .grow_to((self.steps.len() * super::CHANGE_BYTES) as u64)
    }

    /// Adds the entity's revision to the plan's `state`, so that a change of the entity makes the plan
    /// stale.
    pub(super) fn depend_on(&mut self, live: &LiveConfig, kind: EntityKind, name: &str) {
        let revision = live
            .entries
            .stored(kind, name)
            .map(|stored| stored.revision);
        self.state
            .update(format!("{}\t{revision:?}\n", label(kind, name)));
    }

    pub(super) fn planned(&self, live: &Arc<LiveConfig>, next: &LiveConfig) -> PlannedApply {
        let changes = self.steps.iter().map(|step| EntityChange {
            kind: step.kind.path().to_owned(),
            name: step.name.clone(),
            action: step.action,
            fields: step.fields.clone(),
            note: step.note.clone(),
        });
        let plan = ApplyPlan {
            source: self.source.clone(),
            state: hex::encode(&self.state.clone().finalize()[..16]),
            changes: changes.collect(),
            unchanged: self.unchanged,
            left: self.left.clone(),
            kept: self.kept.clone(),
            budgets: Vec::new(),
            warnings: abridged(&self.warnings),
        };
        PlannedApply {
            plan,
            before: Arc::clone(live),
            after: Arc::new(next.clone()),
        }
    }
}

/// Returns the first `LINES_MAX` lines, followed by a count of the remaining ones.
pub(super) fn abridged(lines: &[String]) -> Vec<String> {
    let rest = (lines.len() > LINES_MAX).then(|| format!("and {} more", lines.len() - LINES_MAX));
    lines.iter().take(LINES_MAX).cloned().chain(rest).collect()
}

/// Converts the refusal of a single write to problems of its entity.
pub(super) fn problems_of(kind: EntityKind, name: &str, error: EntityWriteError) -> Vec<Problem> {
    let whole = |message| Problem::of_file(&api_place(kind.path(), name), message);
    match error {
        EntityWriteError::Invalid(problems) => problems
            .into_iter()
            .map(|problem| Problem {
                path: problem.pointer,
                ..whole(problem.message)
            })
            .collect(),
        other => vec![whole(other.to_string())],
    }
}

impl Planner<'_> {
    pub(super) fn decrypt(
        &self,
        kind: EntityKind,
        name: &str,
        mut body: Value,
    ) -> Result<Value, EntityWriteError> {
        let opened = self
            .state
            .ring
            .open_body(kind.store_word(), name, &mut body);
        opened.map(|()| body).map_err(|error| not_sealed(&error))
    }

    /// Returns the decrypted body of a stored entity.
    pub(super) fn current_body(
        &self,
        kind: EntityKind,
        name: &str,
    ) -> Result<Option<Value>, EntityWriteError> {
        let stored = self.live.entries.stored(kind, name);
        stored
            .map(|stored| self.decrypt(kind, name, stored.value()))
            .transpose()
    }
}
