//! Records which source an entity belongs to.
//!
//! The record is separate from the entity, which earlier versions must still read. It can also let the
//! entity replace one of the same name in a node's file. Both may then exist while the files of a fleet
//! are emptied one by one.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{EntityIndex, EntityKind, RecordKind};
use crate::encryption::{MASK, masked_body};
use crate::live::LiveConfig;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Ownership {
    pub source: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_file: bool,
    /// The author of the last single write since the last apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edited_by: Option<String>,
    /// With `edited_by`: the body as the source has it, encrypted like the entity. Version 0.4 drops it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_applied: Option<Value>,
    /// True if the source has supplied the value of this credential. `None` if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub supplies_value: Option<bool>,
}

impl EntityIndex {
    pub fn ownership(&self, kind: EntityKind, name: &str) -> Option<Ownership> {
        // Version 0.3 leaves the record when it deletes an entity.
        self.stored(kind, name)?;
        self.record(RecordKind::Ownership, &label(kind, name))
    }

    /// Returns true if the entity belongs to a source.
    pub(crate) fn is_applied(&self, kind: EntityKind, name: &str) -> bool {
        self.ownership(kind, name).is_some()
    }

    /// Returns true if the file has this entity, and a stored one has taken its place.
    pub fn replaces_file(&self, kind: EntityKind, name: &str) -> bool {
        self.file_entity(kind, name).is_some()
            && self
                .ownership(kind, name)
                .is_some_and(|ownership| ownership.replaces_file)
    }

    pub fn entities_of<'a>(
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

/// Returns a name such as `teams/search`.
pub fn label(kind: EntityKind, name: &str) -> String {
    format!("{}/{name}", kind.path())
}
