//! Compares one entity of a source with the stored one.
//!
//! The body means what it would mean in a node's file, with two exceptions. A credential that a single
//! write has rotated or deactivated stays that way (`outside_edits`), and a credential without a value
//! in the file keeps its stored value.

use serde_json::Value;

use super::files::resolved_body;
use super::outside_edits::OutsideEdits;
use super::step::{Step, label};
use super::{ApplyRequest, ChangeAction, Planner};
use crate::body::{hash_of, invalid, not_sealed, reference_fields, remove_field, validate};
use crate::kept_secrets::credential_redirect;
use crate::{Actor, EntityKind, EntityWriteError, KeyRestriction, value};
use gateway_config::difference::ConfigChange;
use gateway_config::encryption::{MASK, masked_body, restore_masked};
use gateway_config::index::Ownership;
use gateway_config::reference::{References, is_reference};

/// The value that a plan assumes for a new `env.` or `file.` reference that it does not read. It is valid as
/// an address and as a secret.
const UNREAD_VALUE: &str = "https://unread-reference.invalid";

/// The result of comparing one entity of an apply request with its stored version.
pub(super) struct Compared {
    /// The change to make, or `None` if the entity is unchanged.
    pub(super) step: Option<Step>,
    pub(super) kept: Option<String>,
    pub(super) warning: Option<String>,
}

/// What the body of a file says about the value of a credential.
#[derive(Clone, Copy, PartialEq)]
enum ValueInFile {
    Given,
    /// The file has `***`, which keeps the stored value.
    Kept,
    Absent,
    /// The file has dropped the value, so the key works only through its `identities` from now on.
    Ended,
}

/// The body to store: the file's body, plus those edits through the admin API that an apply must not undo.
struct Merged {
    body: Value,
    /// The fields in which an edit from outside the source was kept.
    kept: Vec<String>,
    /// The body as the file has it, if that differs from `body`.
    of_file: Option<Value>,
    /// True if the file has changed the fields that activate or deactivate the entity since the last apply.
    /// The `Ownership` record must then be rewritten, even if the stored body stays the same.
    is_settled: bool,
}

impl Planner<'_> {
    pub(super) fn compare(
        &self,
        request: &ApplyRequest,
        kind: EntityKind,
        name: &str,
        mut body: Value,
        actor: Actor,
    ) -> Result<Compared, EntityWriteError> {
        let entries = &self.live.entries;
        let origin = self.origin(request, kind, name)?;
        let earlier = entries.ownership(kind, name).unwrap_or_default();
        let stored = match (entries.stored(kind, name), entries.file_entity(kind, name)) {
            (Some(stored), _) => Some(stored.value()),
            (None, Some(file_entity)) => Some(self.body_in_file(kind, file_entity.index)?),
            (None, None) => None,
        };
        let before = stored
            .clone()
            .map(|stored| self.decrypt(kind, name, stored))
            .transpose()?;
        if actor.is_lead && origin.is_some() && before.iter().any(|it| it.get("locked").is_some()) {
            return Err(KeyRestriction::LockedAdoption.into());
        }
        let last_applied = before
            .as_ref()
            .and_then(|it| self.last_applied(kind, name, it));
        let value = self.settle_value(&mut body, before.as_ref(), &earlier);
        if request.skip_references {
            assume_references(kind, &mut body, last_applied.as_ref().or(before.as_ref()));
        }
        let retiring = take_retiring(kind, &mut body, before.as_ref(), value, &earlier)?;
        let draft = self
            .service
            .draft(self.state, self.live, kind, body, stored.as_ref())?;
        let mut wanted = self.decrypt(kind, name, draft.body)?;
        remove_field(&mut wanted, "retiring");
        if let Some(retiring) = retiring {
            wanted["retiring"] = retiring;
        }
        let merged = merge(
            kind,
            wanted,
            before.as_ref(),
            last_applied.as_ref(),
            request.adopt,
        )?;

        let warning = value_warning(value, before.as_ref(), &earlier, &merged.body);
        let editor = earlier.edited_by.as_deref();
        let kept = kept_line(&merged.kept, editor).or_else(|| {
            let is_unknown = request.skip_references && !request.adopt && last_applied.is_none();
            let has_secrets = masked_body(kind.store_word(), &merged.body) != merged.body;
            (is_unknown && before.is_some() && has_secrets).then(|| {
                "any secret that differs from its reference stays; --adopt replaces it".to_owned()
            })
        });
        let supplies_value = match value {
            ValueInFile::Given => Some(true),
            ValueInFile::Kept => earlier.supplies_value,
            _ if merged.body.get("retiring").is_some() && before.is_some() => {
                earlier.supplies_value
            }
            _ => merged.body.get("sha256").map(|_| false),
        };
        let mut step = Step::new(kind, name, actor, before, Some(merged.body));
        step.fields
            .extend(self.owner_change(kind, name, draft.owner.as_deref()));
        let is_unchanged = origin.is_none() && step.fields.is_empty() && !merged.is_settled;
        step.note = match (&origin, editor) {
            (Some(origin), _) => Some(format!("taken over from {origin}")),
            (None, Some(editor)) if step.fields.is_empty() => {
                Some(format!("the file now has the edit by {editor}"))
            }
            (None, Some(editor)) => Some(format!(
                "edited by {editor} since the last apply; the file overwrites the fields shown"
            )),
            (None, None) => None,
        };
        if origin.is_some() {
            step.action = ChangeAction::Adopt;
        }
        step.ownership = Some(Ownership {
            source: request.source.clone(),
            replaces_file: earlier.replaces_file || entries.file_entity(kind, name).is_some(),
            edited_by: merged
                .of_file
                .as_ref()
                .map(|_| editor.unwrap_or("the admin API").to_owned()),
            last_applied: merged
                .of_file
                .map(|body| self.encrypt(kind, name, body))
                .transpose()?,
            supplies_value,
        });
        step.token_owner = draft.owner;
        step.value = draft.value;
        let about = |text| format!("{}: {text}", label(kind, name));
        Ok(Compared {
            step: (!is_unchanged).then_some(step),
            kept: kept.map(about),
            warning: warning.map(about),
        })
    }

    /// Returns the entity's body as the last apply set it, without later edits; `None` if that is unknown.
    pub(super) fn last_applied(
        &self,
        kind: EntityKind,
        name: &str,
        stored: &Value,
    ) -> Option<Value> {
        let ownership = self.live.entries.ownership(kind, name)?;
        if ownership.edited_by.is_none() {
            return Some(stored.clone());
        }
        // Decryption can fail, because the encryption key may have been removed since that apply.
        self.decrypt(kind, name, ownership.last_applied?).ok()
    }

    pub(super) fn encrypt(
        &self,
        kind: EntityKind,
        name: &str,
        mut body: Value,
    ) -> Result<Value, EntityWriteError> {
        let sealed = self
            .state
            .ring
            .seal_body(kind.store_word(), name, &mut body);
        sealed.map(|()| body).map_err(|error| not_sealed(&error))
    }

    /// Classifies the credential value in a file's body, and adjusts the body so that validation treats
    /// it correctly.
    fn settle_value(
        &self,
        body: &mut Value,
        before: Option<&Value>,
        earlier: &Ownership,
    ) -> ValueInFile {
        let written = body.get("value").or(body.get("sha256"));
        match (written, before) {
            (Some(text), _) if text == MASK => ValueInFile::Kept,
            (Some(_), _) => {
                // Drop a value that matches the stored hash, because it need not meet the rules for new
                // values.
                if let (Some(value), Some(before)) = (body["value"].as_str(), before)
                    && before["sha256"] == hash_of(value)
                {
                    remove_field(body, "value");
                }
                ValueInFile::Given
            }
            // The file has dropped the value, so end it by storing a random hash. A revoked key keeps its
            // hash, because a new one would let its `identities` authenticate again.
            (None, Some(before))
                if earlier.supplies_value == Some(true)
                    && body["identities"].get(0).is_some()
                    && !self.has_revoked_value(before) =>
            {
                body["sha256"] = hash_of(value::virtual_key().expose()).into();
                ValueInFile::Ended
            }
            (None, _) => ValueInFile::Absent,
        }
    }

    fn owner_change(
        &self,
        kind: EntityKind,
        name: &str,
        owner: Option<&str>,
    ) -> Option<ConfigChange> {
        let owner = owner?;
        let earlier = self.live.holders(kind, name).into_iter().next();
        (earlier.as_deref() != Some(owner)).then(|| ConfigChange {
            path: format!("admin.tokens[{name}].owner"),
            before: earlier.into(),
            after: owner.into(),
            fields: ["admin", "tokens", "owner"].map(String::from).into(),
        })
    }

    /// Describes the current owner from which the source takes over an entity. Returns `None` if the
    /// entity is new or already belongs to the source, and fails without `adopt`.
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
        let obstacle = if self.state.startup.site.is_some() {
            "an edge site cannot move it to the store"
        } else if !self.authority.may_replace_files() {
            "only an admin can move it to the store"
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
        let environment = self.service.running.environment_in_use(self.state);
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
        if let Some(hash) = body["value"].as_str().map(hash_of) {
            remove_field(&mut body, "value");
            body["sha256"] = hash.into();
        } else if kind == EntityKind::VirtualKey && body["sha256"].is_null() {
            // The key keeps its hash, so that a revocation still applies.
            let hash = policy::KeyHash::without_value(&kind.name_of(&body));
            body["sha256"] = hex::encode(hash.0).into();
        }
        Ok(validate(kind, body.clone(), Some(&body), &self.state.ring)?.body)
    }
}

/// Returns the `retiring` list (former values that are still accepted) that the entity gets from its file. An
/// apply can set that field, but a single write cannot.
fn take_retiring(
    kind: EntityKind,
    body: &mut Value,
    before: Option<&Value>,
    value: ValueInFile,
    earlier: &Ownership,
) -> Result<Option<Value>, EntityWriteError> {
    let Some(written) = body.get("retiring") else {
        // A file exported from a node has neither the value nor `retiring`. Keep the stored list if this file
        // may be such an export.
        let may_be_export = value == ValueInFile::Kept
            || value == ValueInFile::Absent && earlier.supplies_value != Some(false);
        return Ok(before
            .filter(|_| may_be_export)
            .and_then(|it| it.get("retiring").cloned()));
    };
    let mut alone = serde_json::json!({"name": body["name"], "retiring": written});
    restore_masked(
        kind.store_word(),
        &mut alone,
        before.unwrap_or(&Value::Null),
    )
    .map_err(|_| invalid("/retiring", "`***` keeps a stored hash, but none is stored"))?;
    kind.validate(&alone)
        .map_err(|error| invalid("/retiring", &error.to_string()))?;
    let mut retiring = alone["retiring"].take();
    for former in retiring.as_array_mut().into_iter().flatten() {
        former["sha256"] = former["sha256"]
            .as_str()
            .map(str::to_ascii_lowercase)
            .into();
    }
    Ok(retiring.get(0).is_some().then_some(retiring))
}

fn merge(
    kind: EntityKind,
    of_file: Value,
    before: Option<&Value>,
    last_applied: Option<&Value>,
    adopts: bool,
) -> Result<Merged, EntityWriteError> {
    let mut merged = Merged {
        body: of_file.clone(),
        kept: Vec::new(),
        of_file: None,
        is_settled: false,
    };
    let Some(stored) = before else {
        return Ok(merged);
    };
    let edits = OutsideEdits {
        kind,
        stored,
        last_applied,
    };
    if !adopts {
        merged.kept = edits.keep_in(&mut merged.body);
    }
    let has_grace = edits.keep_grace_periods(&mut merged.body);
    merged.is_settled = edits.is_deactivation_in(&of_file);
    // The file's author does not know the kept secret, and must not be able to send it to another
    // server.
    let has_other_secret =
        masked_body(kind.store_word(), &of_file) != of_file && !merged.kept.is_empty();
    if has_other_secret
        && credential_redirect(kind, before, &masked_body(kind.store_word(), &merged.body))
            .is_some()
    {
        return Err(invalid(
            "",
            "has a new address, and a secret that was replaced since the last apply; put the current secret into the file, or pass --adopt",
        ));
    }
    merged.of_file = (has_grace || !merged.kept.is_empty()).then_some(of_file);
    Ok(merged)
}

fn kept_line(fields: &[String], editor: Option<&str>) -> Option<String> {
    (!fields.is_empty()).then(|| {
        format!(
            "keeps `{}` as {} set it, until the file changes that field or you pass --adopt",
            fields.join("`, `"),
            editor.unwrap_or("the admin API")
        )
    })
}

/// Warns if the file omits a value but the stored one keeps working, which it would not in a node's
/// file.
fn value_warning(
    value: ValueInFile,
    before: Option<&Value>,
    earlier: &Ownership,
    body: &Value,
) -> Option<String> {
    let is_kept = match earlier.supplies_value {
        Some(was_supplied) => was_supplied,
        None => body.get("identities").is_some(),
    };
    (value == ValueInFile::Absent && before.is_some() && is_kept).then(|| {
        "the file has no `value`, so a stored one keeps working; a rotation with `--grace 0s` ends it"
            .to_owned()
    })
}

/// Replaces each `env.` or `file.` reference in `body` with the value that the field has in `applied`,
/// without reading the variable or file.
fn assume_references(kind: EntityKind, body: &mut Value, applied: Option<&Value>) {
    if body["value"].as_str().is_some_and(is_reference) {
        remove_field(body, "value");
        if let Some(hash) = applied.and_then(|applied| applied.get("sha256")) {
            body["sha256"] = hash.clone();
        }
    }
    for pointer in reference_fields(kind, body) {
        if let Some(field) = body.pointer_mut(&pointer)
            && field.as_str().is_some_and(is_reference)
        {
            let stored = applied.and_then(|applied| applied.pointer(&pointer));
            *field = stored.cloned().unwrap_or_else(|| UNREAD_VALUE.into());
        }
    }
}
