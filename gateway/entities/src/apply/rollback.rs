//! Returns the steps that undo an apply.
//!
//! A rollback is a three-way merge: a field gets its earlier value only if it still has the value that
//! the apply gave it. It never restores a revoked or replaced credential. Whatever it cannot undo is
//! skipped and reported, so that one entity does not keep the rest of a harmful change in place.
//!
//! For example, an apply changes a team's `weight` from 1 to 2 and its budget from $100 to $10. Someone
//! then sets the weight to 3. The rollback restores the budget of $100, keeps the weight of 3 and
//! reports that.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::desired::in_request;
use super::history::PastStep;
use super::step::{ChangeSet, Step, label};
use super::transaction::Transaction;
use super::{ApplyError, ChangeAction, Planner};
use crate::body::copy_field;
use crate::kept_secrets::credential_redirect;
use crate::records::RecordWrite;
use crate::restore::HOLDER_FIELDS;
use crate::{Actor, EntityKind, shown};
use gateway_config::difference;
use gateway_config::encryption::{SECRET_FIELDS, masked_body, secret_values};
use gateway_config::index::RecordKind;
use gateway_config::problem::{EntityRef, Problem};

/// How often a rollback may drop the steps that fail validation and try again. Keeping one entity can require
/// keeping another, as a key needs its team, and the team its customer.
const ROUNDS_MAX: usize = 16;

/// Groups of top-level fields within which one secret can replace another, such as `keys` and `auth`.
const SECRET_GROUPS: [&[&str]; 6] = [
    &["sha256"],
    &["keys", "auth"],
    &["api_key"],
    &["headers"],
    &["proxy"],
    &["tls"],
];

/// The reason why a rollback leaves a whole entity unchanged.
type Obstacle = &'static str;

impl Planner<'_> {
    pub(super) fn prepare_rollback(&self, id: u64) -> Result<(ChangeSet, Transaction), ApplyError> {
        let (_, record) = super::history::find_apply(self.live, id)?;
        if let Some(by) = record.undone_by {
            return Err(ApplyError::AlreadyUndone { id, by });
        }
        let past_steps = super::history::past_steps(self.live, id)?;
        if past_steps.is_empty() {
            return Err(ApplyError::invalid(format!(
                "rollback {id} changed nothing"
            )));
        }
        let mut set = ChangeSet {
            source: record.source,
            undoes: Some(id),
            ..ChangeSet::default()
        };
        for (kind, past) in &past_steps {
            set.depend_on(self.live, *kind, &past.name);
            let mut left = Vec::new();
            let is_automatic = self.authority.actor().is_node();
            if is_automatic && is_lasting_end(past, &past_steps) {
                let entity = label(*kind, &past.name);
                set.kept
                    .push(format!("{entity}: stays removed or deactivated: an automatic rollback never restores a credential"));
                set.unchanged += 1;
                continue;
            }
            match self.reverse(*kind, past, &mut left)? {
                Some(step) => set.steps.push(step),
                None => set.unchanged += 1,
            }
            set.left.extend(
                left.iter()
                    .map(|reason| format!("{}: {reason}", label(*kind, &past.name))),
            );
        }
        let mut rounds = 0;
        loop {
            rounds += 1;
            let problems = match self.resolve(&set.steps) {
                Ok(transaction) => return Ok((set, transaction)),
                Err(problems) => problems,
            };
            if rounds == ROUNDS_MAX || !drop_failing_steps(&mut set, &problems) {
                return Err(ApplyError::Invalid(in_request(problems, &BTreeMap::new())));
            }
        }
    }

    fn reverse(
        &self,
        kind: EntityKind,
        past: &PastStep,
        left: &mut Vec<String>,
    ) -> Result<Option<Step>, ApplyError> {
        let current = self.current_body(kind, &past.name)?;
        let mut target = match self.target(kind, past, current.as_ref(), left) {
            Ok(target) if target.is_some() || current.is_some() => target,
            result => {
                // Check the permission even though this entity does not change: the response names the
                // entity, and the apply counts as undone.
                self.author(
                    kind,
                    past,
                    past.after.clone().or_else(|| past.before.clone()).as_mut(),
                )?;
                *left = Vec::from_iter(result.err().map(str::to_owned));
                return Ok(None);
            }
        };
        let actor = self.author(kind, past, target.as_mut())?;
        if let Some(body) = &target {
            self.service.refuse_new_fields(kind, body)?;
        }
        let ownership = self.live.entries.ownership(kind, &past.name);
        let mut step = Step::new(kind, &past.name, actor, current, target);
        step.ownership = past.ownership.clone();
        // The rollback keeps edits that were made since the apply, so the ownership must still record
        // them.
        if let (Some(earlier), Some(current)) = (&mut step.ownership, &ownership)
            && current.edited_by.is_some()
        {
            earlier.edited_by.clone_from(&current.edited_by);
            earlier.last_applied.clone_from(&current.last_applied);
        }
        if past.was_in_file {
            left.push(
                "stays in the store, because the files of other nodes may no longer have it"
                    .to_owned(),
            );
            step.ownership = ownership;
        }
        if step.action == ChangeAction::Update {
            if step.ownership.as_ref().map(|ownership| &ownership.source) != past.source.as_ref() {
                step.action = ChangeAction::Adopt;
                step.note = Some("returns to its earlier owner".to_owned());
            } else if step.fields.is_empty() {
                return Ok(None);
            }
        }
        let records = past.records.iter().filter_map(|[class, name, body]| {
            Some(RecordWrite {
                class: RecordKind::from_store_word(class)?,
                name: name.clone(),
                body: Some(body.clone()),
            })
        });
        step.restored_records = records.collect();
        Ok(Some(step))
    }

    /// Checks the permission to write `target`, and returns the author of that write.
    fn author(
        &self,
        kind: EntityKind,
        past: &PastStep,
        target: Option<&mut Value>,
    ) -> Result<Actor, ApplyError> {
        let found = shown(self.live, kind, &past.name);
        let mut masked = target
            .as_deref()
            .map(|body| masked_body(kind.store_word(), body));
        let mut actor = self
            .authority
            .authorise(self.live, kind, found.as_ref(), masked.as_mut())
            .map_err(|reason| {
                ApplyError::forbidden(format!(
                    "you may not change all entities of this apply: {reason}"
                ))
            })?;
        if let (EntityKind::AdminToken, Some(target), Some(restricted)) = (kind, target, masked) {
            copy_field(target, &restricted, "ceiling");
            copy_field(target, &restricted, "expires_at");
        }
        // An automatic rollback acts for the apply's author. If that was a lead, whose permissions cover only
        // some teams or customers, the rollback must respect the same locked fields.
        actor.is_lead |= past.is_lead && actor.is_node();
        // The author of a rollback does not learn a restored credential's value, so they are not recorded as
        // someone who knows it.
        actor.accounts.clear();
        Ok(actor)
    }

    /// Returns the body that the rollback gives the entity, or `None` if it removes the entity.
    fn target(
        &self,
        kind: EntityKind,
        past: &PastStep,
        current: Option<&Value>,
        left: &mut Vec<String>,
    ) -> Result<Option<Value>, Obstacle> {
        match (&past.before, &past.after, current) {
            (None, _, None) => Ok(None),
            (_, Some(_), None) => Err("was deleted later"),
            (_, None, Some(_)) => Err("was created again later"),
            (Some(before), None, None) => {
                self.check_return(kind, past, before)?;
                Ok(Some(before.clone()))
            }
            _ if self.live.source_of(kind, &past.name) != past.source => {
                Err("now belongs to another source")
            }
            (None, Some(after), Some(current))
                if changed_fields(kind, after, current).is_empty() =>
            {
                Ok(None)
            }
            (None, ..) => Err("is not removed, because it was changed later"),
            (Some(before), Some(after), Some(current)) => {
                merge(kind, before, after, current, left).map(Some)
            }
        }
    }

    fn check_return(
        &self,
        kind: EntityKind,
        past: &PastStep,
        body: &Value,
    ) -> Result<(), Obstacle> {
        let record = past
            .records
            .iter()
            .find(|[class, ..]| class == RecordKind::Holders.store_word());
        let mut holders: Vec<String> = record
            .and_then(|[.., body]| serde_json::from_str(body).ok())
            .unwrap_or_default();
        holders.extend(self.live.persons_of_key(&past.name));
        if self.has_revoked_value(body) {
            Err("is not restored, because it is revoked")
        } else if self.live.is_locked_out(&holders) {
            Err("is not restored, because a holder of its value is locked out")
        } else if self.live.entries.file_entity(kind, &past.name).is_some() {
            Err("is not restored, because the node's file now has it")
        } else {
            Ok(())
        }
    }

    pub(super) fn has_revoked_value(&self, body: &Value) -> bool {
        let hash = body["sha256"].as_str().map(str::to_ascii_lowercase);
        hash.is_some_and(|hash| {
            self.live
                .entries
                .stored(RecordKind::Revocation, &hash)
                .is_some()
        })
    }
}

/// Returns true if the apply has removed or deactivated a credential, and not just renamed it.
fn is_lasting_end(past: &PastStep, all: &[(EntityKind, PastStep)]) -> bool {
    let works = |body: &&Value| body["sha256"].is_string() && body["active"] != false;
    past.before.as_ref().filter(works).is_some_and(|before| {
        let is_replaced = past.after.as_ref().is_some_and(|after| works(&after));
        let is_same = |body: &Value| {
            body["sha256"] == before["sha256"]
                || body["identities"].is_array() && body["identities"] == before["identities"]
        };
        let mut created = all.iter().filter(|(_, step)| step.before.is_none());
        !is_replaced && !created.any(|(_, step)| step.after.as_ref().is_some_and(is_same))
    })
}

/// Returns `before` with the later edits and the replaced secrets of `current`.
fn merge(
    kind: EntityKind,
    before: &Value,
    after: &Value,
    current: &Value,
    left: &mut Vec<String>,
) -> Result<Value, Obstacle> {
    let mut target = before.clone();
    let applied = changed_fields(kind, before, after);
    for field in changed_fields(kind, after, current) {
        copy_field(&mut target, current, &field);
        if applied.contains(&field) || field == "sha256" {
            left.push(format!("keeps `{field}`, which was changed later"));
        }
    }
    copy_field(&mut target, current, "retiring");
    for group in SECRET_GROUPS {
        let [old, new] =
            [&target, current].map(|body| secret_values(kind.store_word(), body, group));
        if !old.is_subset(&new) && !new.is_subset(&old) {
            for field in group {
                copy_field(&mut target, current, field);
            }
            left.push(format!(
                "keeps its new secret in `{}`: a replaced secret is never restored",
                group.join("` or `")
            ));
        }
    }
    if before["sha256"] != current["sha256"]
        && HOLDER_FIELDS
            .iter()
            .any(|field| target[field] != current[field])
    {
        return Err("has a new value, whose holder must not get the earlier team or role");
    }
    // Never combine a secret that only one version has with the server address of the other version.
    let secrets = |body: &Value| secret_values(kind.store_word(), body, &SECRET_FIELDS);
    let masked = masked_body(kind.store_word(), &target);
    for (side, other) in [(current, before), (before, current)] {
        if !secrets(&target).is_subset(&secrets(other))
            && credential_redirect(kind, Some(side), &masked).is_some()
        {
            return Err(
                "has both a new address and a new secret; a secret is never sent to another server",
            );
        }
    }
    Ok(target)
}

/// Returns the top-level fields that differ.
fn changed_fields(kind: EntityKind, one: &Value, other: &Value) -> BTreeSet<String> {
    let depth = kind.section().unwrap_or_default().len();
    let changes = difference::of_entity(kind, "", Some(one), Some(other));
    changes
        .into_iter()
        .filter_map(|change| change.fields.into_iter().nth(depth))
        .collect()
}

/// Drops the steps that cause `problems`, so that the rest of the rollback can proceed. Returns false
/// if no step causes any.
///
/// It drops as little as possible: first the steps whose own entity has a problem, otherwise the
/// removals of entities that a problem refers to, otherwise any change of such an entity.
fn drop_failing_steps(set: &mut ChangeSet, problems: &[Problem]) -> bool {
    let by_entity: BTreeMap<&str, &Problem> = problems
        .iter()
        .filter_map(|problem| Some((problem.entity()?, problem)))
        .collect();
    let referring_to = |step: &Step| {
        // A reference may use the short name of a model or prompt, without its provider or version.
        let names = [step.before.as_ref()?["name"].as_str()?, &step.name];
        let is_step =
            |it: &EntityRef| it.kind == step.kind.path() && names.contains(&it.name.as_str());
        problems
            .iter()
            .find(|problem| problem.cause.entities().iter().any(is_step))
    };
    drop_steps(set, |step| by_entity.get(step.label().as_str()).copied())
        || drop_steps(set, |step| {
            referring_to(step).filter(|_| step.after.is_none())
        })
        || drop_steps(set, referring_to)
}

fn drop_steps<'a>(set: &mut ChangeSet, problem_of: impl Fn(&Step) -> Option<&'a Problem>) -> bool {
    let count = set.steps.len();
    set.steps.retain(|step| {
        let problem = problem_of(step);
        set.left.extend(
            problem.map(|problem| format!("{}: cannot be undone: {problem}", step.label())),
        );
        problem.is_none()
    });
    set.unchanged += count - set.steps.len();
    set.steps.len() < count
}
