//! Resolves all steps of a proposal into one configuration, and lists the writes that store it.
//!
//! Only the final state has to be valid, so the order of the steps does not matter. The changed keys
//! first leave the snapshot, the base is resolved once, and the keys return in their new form.

use super::Planner;
use super::ownership::ownership_write;
use super::step::{Step, problems_of};
use crate::body::{invalid, node};
use crate::records::RecordWrite;
use crate::write::{PendingChange, check_deletion, resolve_key};
use crate::{EntityKind, EntityWriteError, prompts};
use gateway_config::index::RebuildScope;
use gateway_config::live::LiveConfig;
use gateway_config::problem::{Problem, api_place};
use gateway_config::resolve::{self, ResolveContext, Tolerate};

pub(super) struct Transaction {
    pub(super) next: LiveConfig,
    pub(super) writes: Vec<RecordWrite>,
}

impl Planner<'_> {
    pub(super) fn resolve(&self, steps: &[Step]) -> Result<Transaction, Vec<Problem>> {
        let mut start = self.live.clone();
        let mut writes = Vec::new();
        let mut bodies = Vec::new();
        if steps.is_empty() {
            return Ok(Transaction {
                next: start,
                writes,
            });
        }
        check_each(steps, |step| {
            let body = self
                .body_to_store(step)
                .map_err(|error| problems_of(step.kind, &step.name, error))?;
            bodies.push(body.clone());
            writes.push(RecordWrite {
                class: step.kind.into(),
                name: step.name.clone(),
                body,
            });
            writes.extend(ownership_write(
                self.live,
                step.kind,
                &step.name,
                step.ownership.as_ref(),
            ));
            if step.kind == EntityKind::VirtualKey {
                start.policy = start.policy.without_key(self.context.revision, &step.name);
            }
            Ok(())
        })?;
        let mut entries = start.entries.clone();
        for write in &writes {
            write.apply(&mut entries, 0);
        }
        let environment = self.service.running.environment_in_use(self.state);
        let context = ResolveContext {
            previous: Some(&start),
            environment: &environment,
            ..self.context
        };
        let mut next = resolve::base(
            &self.state.document,
            &start,
            &entries,
            &self.state.ring,
            &context,
        )?;
        check_each(steps, |step| self.put_key(&mut next, step))?;
        check_each(steps.iter().zip(bodies), |(step, body)| {
            let records = self
                .records(&next, step, body)
                .map_err(|error| problems_of(step.kind, &step.name, error))?;
            for record in &records {
                record.apply(&mut next.entries, 0);
            }
            if records
                .iter()
                .any(|record| record.class.storage().rebuilds == RebuildScope::Limit)
            {
                self.put_key(&mut next, step)?;
            }
            writes.extend(records);
            Ok(())
        })?;
        // The store takes one write for each record. The last one counts.
        writes.reverse();
        writes.sort_by(|one, other| (one.class, &one.name).cmp(&(other.class, &other.name)));
        writes.dedup_by(|one, other| one.class == other.class && one.name == other.name);
        Ok(Transaction { next, writes })
    }

    fn body_to_store(&self, step: &Step) -> Result<Option<String>, EntityWriteError> {
        let Some(body) = step.after.clone() else {
            check_deletion(self.live, step.kind, &step.name)?;
            if step.kind == EntityKind::AdminToken
                && step.name == step.actor.name
                && !step.actor.is_node()
            {
                return Err(invalid(
                    "",
                    "is the token of this call; remove it with another token",
                ));
            }
            return Ok(None);
        };
        if let (EntityKind::Prompt, Some(before)) = (step.kind, &step.before) {
            prompts::check_change(self.live, before, &body)?;
        }
        let body = self.encrypt(step.kind, &step.name, body)?;
        Ok(Some(body.to_string()))
    }

    fn put_key(&self, next: &mut LiveConfig, step: &Step) -> Result<(), Vec<Problem>> {
        if step.kind != EntityKind::VirtualKey {
            return Ok(());
        }
        resolve_key(
            next,
            &step.name,
            Tolerate::Known(self.live.dangling.in_key(&step.name)),
            &self.context,
        )
    }

    fn records(
        &self,
        next: &LiveConfig,
        step: &Step,
        body: Option<String>,
    ) -> Result<Vec<RecordWrite>, EntityWriteError> {
        let change = PendingChange {
            class: step.kind.into(),
            name: &step.name,
            owner: step.token_owner.as_deref(),
            action: match (&step.before, &body) {
                (None, _) => "create",
                (_, None) => "delete",
                _ => "replace",
            },
            body,
            actor: &step.actor,
        };
        let mut records = self
            .service
            .checked_records(self.state, self.live, next, &change)?;
        records.extend(step.restored_records.iter().cloned());
        Ok(records)
    }

    /// Returns the warnings of `tyr check` that the steps cause.
    pub(super) fn warnings(&self, steps: &[Step], next: &LiveConfig) -> Vec<String> {
        let mut found = Vec::new();
        let mut exposures = Vec::new();
        // These may concern other teams.
        if steps.iter().any(|step| !step.actor.is_lead) {
            let check = |config| {
                resolve::base_warnings(
                    &self.state.document,
                    config,
                    &self.state.ring,
                    self.context.now,
                )
            };
            let earlier = check(self.live);
            found.extend(
                check(next)
                    .into_iter()
                    .filter(|warning| !earlier.contains(warning)),
            );
            let earlier = resolve::exposure_warnings(self.live);
            exposures.extend(
                resolve::exposure_warnings(next)
                    .into_keys()
                    .filter(|text| !earlier.contains_key(text)),
            );
        }
        for step in steps {
            let Some(body) = &step.after else { continue };
            let place = api_place(step.kind.path(), &step.name);
            found.extend(resolve::lint_entity(
                step.kind.section().unwrap_or_default(),
                &node(&place.as_path().into(), body),
            ));
            if step.kind == EntityKind::VirtualKey {
                found.extend(resolve::key_warnings(next, &step.name));
            }
            if self.has_revoked_value(body) {
                found.push(Problem::of_file(
                    &place,
                    "its value is revoked, and this apply does not restore it".to_owned(),
                ));
            }
        }
        exposures.retain(|text| found.iter().all(|known| known.message != *text));
        exposures.extend(found.iter().map(Problem::to_string));
        exposures
    }
}

/// Checks all items, and returns the problems of all.
fn check_each<T>(
    items: impl IntoIterator<Item = T>,
    check: impl FnMut(T) -> Result<(), Vec<Problem>>,
) -> Result<(), Vec<Problem>> {
    let problems: Vec<Problem> = items
        .into_iter()
        .map(check)
        .filter_map(Result::err)
        .flatten()
        .collect();
    if problems.is_empty() {
        Ok(())
    } else {
        Err(problems)
    }
}
