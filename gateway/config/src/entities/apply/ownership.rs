//! Records which source an entity belongs to.
//!
//! The record is separate from the entity, which earlier versions must still read. It can also let the
//! entity replace one of the same name in a node's file. Both may then exist while the files of a fleet
//! are emptied one by one.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::step::label;
use crate::encryption::{MASK, masked_body};
use crate::entities::records::RecordWrite;
use crate::entities::write::PendingChange;
use crate::entities::{EntityIndex, EntityKind, RecordKind};
use crate::live::LiveConfig;

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Ownership {
    pub(super) source: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces_file: bool,
    /// The author of the last single write since the last apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) edited_by: Option<String>,
    /// With `edited_by`: the body as the source has it, encrypted like the entity. Version 0.4 drops it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_applied: Option<Value>,
    /// True if the source has supplied the value of this credential. `None` if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) supplies_value: Option<bool>,
}

impl EntityIndex {
    pub(super) fn ownership(&self, kind: EntityKind, name: &str) -> Option<Ownership> {
        // Version 0.3 leaves the record when it deletes an entity.
        self.stored(kind, name)?;
        self.record(RecordKind::Ownership, &label(kind, name))
    }

    /// Returns true if the entity belongs to a source.
    pub(crate) fn is_applied(&self, kind: EntityKind, name: &str) -> bool {
        self.ownership(kind, name).is_some()
    }

    /// Returns true if the file has this entity, and a stored one has taken its place.
    pub(crate) fn replaces_file(&self, kind: EntityKind, name: &str) -> bool {
        self.file_entity(kind, name).is_some()
            && self
                .ownership(kind, name)
                .is_some_and(|ownership| ownership.replaces_file)
    }

    pub(super) fn entities_of<'a>(
        &'a self,
        source: &'a str,
    ) -> impl Iterator<Item = (EntityKind, &'a str)> {
        self.all_stored(RecordKind::Ownership)
            .filter_map(move |(label, _)| {
                let (path, name) = label.split_once('/')?;
                let kind = EntityKind::from_path(path)?;
                (self.ownership(kind, name)?.source == source).then_some((kind, name))
            })
    }
}

impl LiveConfig {
    /// Returns the source of an applied entity.
    pub fn source_of(&self, kind: EntityKind, name: &str) -> Option<String> {
        Some(self.entries.ownership(kind, name)?.source)
    }

    /// Returns the names and bodies of stored entities, without secrets. An apply of such a body keeps
    /// the stored secrets.
    pub fn exported(&self, kind: EntityKind) -> impl Iterator<Item = (&str, Value)> {
        self.entries.all_stored(kind).map(move |(name, stored)| {
            let mut body = masked_body(kind.store_word(), &stored.value());
            if let Some(fields) = body.as_object_mut() {
                fields.remove("sha256");
                fields.remove("retiring");
                // Without it, the apply would end the value.
                let ownership = self.entries.ownership(kind, name).unwrap_or_default();
                if ownership.supplies_value == Some(true) && fields.contains_key("identities") {
                    fields.insert("value".to_owned(), MASK.into());
                }
            }
            (&**name, body)
        })
    }
}

/// Returns the write that gives an entity this ownership; `None` if it has it already.
pub(super) fn ownership_write(
    live: &LiveConfig,
    kind: EntityKind,
    name: &str,
    ownership: Option<&Ownership>,
) -> Option<RecordWrite> {
    let label = label(kind, name);
    let stored: Option<Ownership> = live.entries.record(RecordKind::Ownership, &label);
    (stored.as_ref() != ownership).then(|| match ownership {
        Some(ownership) => RecordWrite::put(RecordKind::Ownership, &label, ownership),
        None => RecordWrite::delete(RecordKind::Ownership, &label),
    })
}

/// Returns the change of the record that goes with a single write.
pub(in crate::entities) fn ownership_after_edit(
    live: &LiveConfig,
    change: &PendingChange<'_>,
) -> Option<RecordWrite> {
    let RecordKind::Entity(kind) = change.class else {
        return None;
    };
    let kept = live
        .entries
        .ownership(kind, change.name)
        .filter(|_| change.body.is_some());
    let edited = kept.map(|mut edited| {
        if edited
            .edited_by
            .replace(change.actor.name.clone())
            .is_none()
        {
            edited.last_applied = live.entries.stored(kind, change.name).map(|it| it.value());
        }
        edited
    });
    ownership_write(live, kind, change.name, edited.as_ref())
}
