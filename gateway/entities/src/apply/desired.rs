//! Compares the entities of an apply request with the stored ones, and returns the steps that turn the
//! stored ones into the requested ones.
//!
//! Each body passes the permission checks and the validation of a single write. An unchanged entity
//! needs only the permission to read it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::entity_step::Compared;
use super::outside_edits::{OutsideEdits, secrets_of};
use super::step::{ChangeSet, Step, label, problems_of};
use super::transaction::Transaction;
use super::{ApplyError, ApplyRequest, Planner};
use crate::body::invalid;
use crate::{EntityKind, EntityWriteError, PointerProblem, shown};
use gateway_config::MemoryUse;
use gateway_config::problem::Problem;

/// Maximum number of entities that one apply may list. This bounds the transaction, and the responses that
/// describe it.
const ENTITIES_MAX: usize = 25_000;
const SOURCE_NAME_MAX: usize = 64;

enum Refusal {
    Forbidden(String),
    Invalid(EntityWriteError),
}

impl Planner<'_> {
    pub(super) fn prepare_apply(
        &self,
        request: &ApplyRequest,
    ) -> Result<(ChangeSet, Transaction), ApplyError> {
        check_request(request)?;
        let mut set = ChangeSet {
            source: request.source.clone(),
            memory: self.live.memory_grant(MemoryUse::Administration),
            ..ChangeSet::default()
        };
        let mut positions = BTreeMap::new();
        let mut problems = Vec::new();
        let mut in_file = 0;
        let mut forbidden = Vec::new();
        for (position, entity) in request.entities.iter().enumerate() {
            let kind = EntityKind::from_path(&entity.kind)
                .filter(|kind| kind.section().is_some() && entity.body.is_object());
            let kind = kind.ok_or_else(|| {
                ApplyError::invalid(format!(
                    "entity {position} needs a `kind` that files can have, and an object as `body`"
                ))
            })?;
            let name = kind.name_of(&entity.body);
            if positions.insert(label(kind, &name), position).is_some() {
                problems.extend(problems_of(
                    kind,
                    &name,
                    invalid("", &format!("{kind} '{name}' is defined twice")),
                ));
                continue;
            }
            set.depend_on(self.live, kind, &name);
            in_file += usize::from(self.live.entries.file_entity(kind, &name).is_some());
            match self.permitted_step(request, kind, &name, entity.body.clone()) {
                Ok(compared) => {
                    set.unchanged += usize::from(compared.step.is_none());
                    set.steps.extend(compared.step);
                    set.reserve_steps()?;
                    set.kept.extend(compared.kept);
                    set.warnings.extend(compared.warning);
                }
                Err(Refusal::Forbidden(reason)) => {
                    forbidden.extend(problems_of(kind, &name, invalid("", &reason)))
                }
                Err(Refusal::Invalid(error)) => problems.extend(problems_of(kind, &name, error)),
            }
        }
        if !forbidden.is_empty() {
            return Err(ApplyError::Forbidden(in_request(forbidden, &positions)));
        }
        if !problems.is_empty() {
            return Err(ApplyError::Invalid(in_request(problems, &positions)));
        }
        if in_file > 0 {
            set.warnings.insert(0, format!("the node's file also has {in_file} of these entities: remove them from each node's file after the apply"));
        }
        for (kind, name) in self.live.entries.entities_of(&request.source) {
            if !positions.contains_key(&label(kind, name)) {
                set.depend_on(self.live, kind, name);
                set.steps.push(self.removal(request, kind, name)?);
                set.reserve_steps()?;
            }
        }
        let revived = revived_secrets(self, &set.steps);
        if !request.adopt && !revived.is_empty() {
            return Err(ApplyError::Invalid(in_request(revived, &positions)));
        }
        let transaction = self
            .resolve(&set.steps)
            .map_err(|problems| ApplyError::Invalid(in_request(problems, &positions)))?;
        Ok((set, transaction))
    }

    fn removal(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
    ) -> Result<Step, ApplyError> {
        let source = &request.source;
        let found = shown(self.live, kind, name);
        // The message names no entity, because it may belong to another team.
        let actor = self.authority.authorise(self.live, kind, found.as_ref(), None).map_err(|reason| {
            ApplyError::forbidden(format!("source '{source}' has entities that you may not remove ({reason}); check --source"))
        })?;
        if request.entities.is_empty() && !request.allow_empty {
            return Err(ApplyError::invalid(format!(
                "the files have no entities; to remove all of source '{source}', pass --allow-empty"
            )));
        }
        Ok(Step::new(
            kind,
            name,
            actor,
            self.current_body(kind, name)?,
            None,
        ))
    }

    fn permitted_step(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
        mut body: Value,
    ) -> Result<Compared, Refusal> {
        let found = shown(self.live, kind, name);
        // An admin token whose body omits `ceiling` keeps the stored one. Copy it before comparing, so that a
        // read-only caller sees no change.
        if let Some(ceiling) = found.as_ref().and_then(|found| found.body.get("ceiling"))
            && body.get("ceiling").is_none()
        {
            body["ceiling"] = ceiling.clone();
        }
        let mut restricted = body.clone();
        match self
            .authority
            .authorise(self.live, kind, found.as_ref(), Some(&mut restricted))
        {
            Ok(actor) => self
                .compare(request, kind, name, restricted, actor)
                .map_err(Refusal::Invalid),
            Err(reason) => found
                .filter(|found| self.authority.may_read(self.live, found))
                .and_then(|_| {
                    self.compare(request, kind, name, body, self.authority.actor())
                        .ok()
                })
                .filter(|compared| compared.step.is_none())
                .ok_or(Refusal::Forbidden(reason)),
        }
    }
}

fn check_request(request: &ApplyRequest) -> Result<(), ApplyError> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-/".contains(letter);
    if !(1..=SOURCE_NAME_MAX).contains(&request.source.chars().count())
        || !request.source.chars().all(is_plain)
    {
        return Err(ApplyError::invalid(format!(
            "the name of a source has 1 to {SOURCE_NAME_MAX} letters, digits, `.`, `_`, `-` or `/`"
        )));
    }
    if request.entities.len() > ENTITIES_MAX {
        return Err(ApplyError::invalid(format!(
            "a source has at most {ENTITIES_MAX} entities; split it into several"
        )));
    }
    Ok(())
}

/// Refuses a new entity that reuses a secret which was rotated or deactivated in a removed entity.
/// Otherwise, renaming an entity in the files would make that secret valid again.
fn revived_secrets(planner: &Planner<'_>, steps: &[Step]) -> Vec<Problem> {
    let mut ended = BTreeMap::new();
    for step in steps.iter().filter(|step| step.after.is_none()) {
        let Some(stored) = &step.before else { continue };
        let last_applied = planner.last_applied(step.kind, &step.name, stored);
        let edits = OutsideEdits {
            kind: step.kind,
            stored,
            last_applied: last_applied.as_ref(),
        };
        ended.extend(
            edits
                .ended_secrets()
                .into_iter()
                .map(|it| (it, step.label())),
        );
    }
    let created = steps
        .iter()
        .filter(|step| step.before.is_none() && !ended.is_empty());
    let problems = created.filter_map(|step| {
        let body = step.after.as_ref().filter(|body| body["active"] != false)?;
        let former = secrets_of(step.kind, body).iter().find_map(|it| ended.get(it))?;
        let message = format!(
            "has a secret that was replaced or deactivated in {former} since the last apply; give it the current one, or pass --adopt"
        );
        Some(problems_of(step.kind, &step.name, invalid("", &message)))
    });
    problems.flatten().collect()
}

/// Converts problems for the response. A problem of an entity in the request gets a JSON pointer to it.
pub(super) fn in_request(
    problems: Vec<Problem>,
    positions: &BTreeMap<String, usize>,
) -> Vec<PointerProblem> {
    let located = problems.into_iter().map(|problem| {
        match problem.entity().and_then(|label| positions.get(label)) {
            Some(position) => PointerProblem {
                pointer: format!("/entities/{position}/body{}", problem.path),
                ..problem.into()
            },
            None => PointerProblem::new("", problem.to_string()),
        }
    });
    located.collect()
}
