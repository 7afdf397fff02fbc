//! Compares the entities of a request with the stored ones, and returns the steps between them.
//!
//! Each body passes the permissions and the validation of a single write. An entity that stays as it
//! is needs only the permission to read it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::files::resolved_body;
use super::ownership::Ownership;
use super::step::{ChangeSet, Step, label, problems_of};
use super::transaction::Transaction;
use super::{ApplyError, ApplyRequest, ChangeAction, Planner, general_problem};
use crate::difference::ConfigChange;
use crate::entities::body::{hash_of, invalid, reference_fields, validate};
use crate::entities::{Actor, EntityKind, EntityWriteError, PointerProblem, shown};
use crate::problem::Problem;
use crate::reference::{References, is_reference};

/// Bounds the transaction, and the responses that describe it.
const ENTITIES_MAX: usize = 25_000;
const SOURCE_NAME_MAX: usize = 64;

/// Stands for a new reference that a plan has not read. It is valid as an address and as a secret.
const UNREAD_VALUE: &str = "https://unread-reference.invalid";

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
            if self.live.entries.file_entity(kind, &name).is_some() {
                in_file += 1;
            } else if entity.body.get("retiring").is_some() {
                set.warnings.push(format!(
                    "{}: `retiring` is not applied; only a rotation sets it",
                    label(kind, &name)
                ));
            }
            match self.permitted_step(request, kind, &name, entity.body.clone()) {
                Ok(Some(step)) => set.steps.push(step),
                Ok(None) => set.unchanged += 1,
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
            }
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
            ApplyError::Forbidden(vec![general_problem(format!("source '{source}' has entities that you may not remove ({reason}); check --source"))])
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

    /// Returns `None` if the entity stays as it is.
    fn permitted_step(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
        mut body: Value,
    ) -> Result<Option<Step>, Refusal> {
        let found = shown(self.live, kind, name);
        // A token keeps its ceiling, also for a caller whose permissions only let it plan.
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
                .step(request, kind, name, restricted, actor)
                .map_err(Refusal::Invalid),
            Err(_)
                if found.is_some_and(|found| self.authority.may_read(self.live, &found))
                    && matches!(
                        self.step(request, kind, name, body, self.authority.actor()),
                        Ok(None)
                    ) =>
            {
                Ok(None)
            }
            Err(reason) => Err(Refusal::Forbidden(reason)),
        }
    }

    fn step(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
        mut body: Value,
        actor: Actor,
    ) -> Result<Option<Step>, EntityWriteError> {
        let entries = &self.live.entries;
        let origin = self.origin(request, kind, name)?;
        let stored = match (entries.stored(kind, name), entries.file_entity(kind, name)) {
            (Some(stored), _) => Some(stored.value()),
            (None, Some(file_entity)) => Some(self.body_in_file(kind, file_entity.index)?),
            (None, None) => None,
        };
        let before = stored
            .clone()
            .map(|stored| self.decrypt(kind, name, stored))
            .transpose()?;
        if request.skip_references {
            assume_references(kind, &mut body, before.as_ref());
        }
        // A value that is in use need not meet the rules for new ones.
        if let (Some(value), Some(before)) = (body["value"].as_str(), &before)
            && before["sha256"] == hash_of(value)
        {
            remove_value(&mut body);
        }
        let draft = self
            .service
            .draft(self.state, self.live, kind, body, stored.as_ref())?;
        let mut step = Step::new(
            kind,
            name,
            actor,
            before,
            Some(self.decrypt(kind, name, draft.body)?),
        );
        let owner = self.live.holders(kind, name).into_iter().next();
        if draft.owner.is_some() && draft.owner != owner {
            step.fields.push(ConfigChange {
                path: format!("admin.tokens[{name}].owner"),
                before: owner.into(),
                after: draft.owner.clone().into(),
                fields: ["admin", "tokens", "owner"].map(String::from).into(),
            });
        }
        let earlier = entries.ownership(kind, name).unwrap_or_default();
        if let Some(origin) = origin {
            step.action = ChangeAction::Adopt;
            step.note = Some(format!("taken over from {origin}"));
        } else if step.fields.is_empty() {
            return Ok(None);
        } else if let Some(editor) = earlier.edited_by {
            step.note = Some(format!(
                "edited by {editor} since the last apply; the file overwrites that"
            ));
        }
        step.ownership = Some(Ownership {
            source: request.source.clone(),
            replaces_file: earlier.replaces_file || entries.file_entity(kind, name).is_some(),
            edited_by: None,
        });
        step.token_owner = draft.owner;
        step.value = draft.value;
        Ok(Some(step))
    }

    /// Returns where the source takes an entity from; `None` if it is new or already its own.
    fn origin(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
    ) -> Result<Option<String>, EntityWriteError> {
        let entries = &self.live.entries;
        let file_entity = entries
            .file_entity(kind, name)
            .filter(|_| !entries.replaces_file(kind, name));
        let origin = match (file_entity, entries.ownership(kind, name)) {
            (Some(file_entity), _) => {
                self.check_move_from_file()?;
                format!("the node's file at {}", file_entity.place)
            }
            (None, Some(ownership)) if ownership.source == request.source => return Ok(None),
            (None, Some(ownership)) => format!("source '{}'", ownership.source),
            (None, None) => {
                return Ok(entries
                    .stored(kind, name)
                    .map(|_| "the admin API".to_owned()));
            }
        };
        if !request.adopt {
            return Err(invalid(
                "",
                &format!("{kind} '{name}' belongs to {origin}; pass --adopt to take it over"),
            ));
        }
        Ok(Some(origin))
    }

    fn check_move_from_file(&self) -> Result<(), EntityWriteError> {
        let outdated = self.service.nodes_before_0_4();
        let obstacle = if self.state.startup.site.is_some() {
            "an edge site cannot move it to the store".to_owned()
        } else if !self.authority.may_replace_files() {
            "only an admin can move it to the store".to_owned()
        } else if !outdated.is_empty() {
            format!(
                "it cannot move until these nodes run version 0.4 or later: {}",
                outdated.join(", ")
            )
        } else {
            return Ok(());
        };
        Err(invalid(
            "",
            &format!("is defined in the node's file, and {obstacle}"),
        ))
    }

    /// Returns an entity of the node's file as it would be stored.
    fn body_in_file(&self, kind: EntityKind, index: usize) -> Result<Value, EntityWriteError> {
        let environment = self
            .context
            .environment
            .with_files(self.state.file_values.clone());
        let mut body = resolved_body(
            &self.state.document,
            kind,
            index,
            References::Resolve(&environment),
        )
        .map_err(|_| {
            invalid(
                "",
                "the node cannot read a reference of this entity in its own file",
            )
        })?;
        if let Some(Value::String(value)) = remove_value(&mut body) {
            body["sha256"] = hash_of(&value).into();
        } else if kind == EntityKind::VirtualKey && body["sha256"].is_null() {
            // The key keeps its hash, so that a revocation still applies.
            let hash = policy::KeyHash::without_value(&kind.name_of(&body));
            body["sha256"] = hex::encode(hash.0).into();
        }
        Ok(validate(kind, body.clone(), Some(&body), &self.state.ring)?.body)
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

fn remove_value(body: &mut Value) -> Option<Value> {
    body.as_object_mut()?.remove("value")
}

fn assume_references(kind: EntityKind, body: &mut Value, before: Option<&Value>) {
    if body["value"].as_str().is_some_and(is_reference) {
        remove_value(body);
    }
    for pointer in reference_fields(kind, body) {
        if let Some(field) = body.pointer_mut(&pointer)
            && field.as_str().is_some_and(is_reference)
        {
            let stored = before.and_then(|before| before.pointer(&pointer));
            *field = stored.cloned().unwrap_or_else(|| UNREAD_VALUE.into());
        }
    }
}

/// Gives the problems of the request's own entities a pointer.
pub(super) fn in_request(
    problems: Vec<Problem>,
    positions: &BTreeMap<String, usize>,
) -> Vec<PointerProblem> {
    let located = problems.into_iter().map(|problem| {
        match problem.entity().and_then(|label| positions.get(label)) {
            Some(position) => PointerProblem {
                pointer: format!("/entities/{position}/body{}", problem.path),
                message: problem.message,
            },
            None => general_problem(problem.to_string()),
        }
    });
    located.collect()
}
