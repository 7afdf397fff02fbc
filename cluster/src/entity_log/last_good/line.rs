//! The lines of the last-good file. Their names are part of the format: add new ones, never rename.

use cluster_core::entity::{Change, Entity};
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use crate::frame;

/// One line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LastGoodLine {
    /// The state of an entity since its revision.
    Entity(#[serde(with = "EntityJson")] Entity),
    /// The file is complete up to this revision.
    Seen {
        revision: u64,
    },
    /// A revocation of this key hash that the store does not have yet.
    Pending {
        hash: String,
        #[serde(flatten, with = "ChangeJson")]
        change: Change,
    },
    /// The store has the revocation of this hash.
    Brought {
        hash: String,
    },
    /// The entities from here on count only if `Commit` follows them.
    Begin {},
    Commit {},
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Entity")]
struct EntityJson {
    kind: String,
    name: String,
    revision: u64,
    #[serde(with = "Millis", rename = "changed_at_ms")]
    changed_at: Timestamp,
    /// A string, so that it is preserved byte for byte.
    body: Option<Box<str>>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Change")]
struct ChangeJson {
    #[serde(with = "Millis", rename = "at_ms")]
    at: Timestamp,
    actor: String,
    peer: String,
    action: String,
    kind: String,
    name: String,
    before: Option<String>,
    after: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Timestamp")]
struct Millis(u64);

/// Returns true for a whole line with an entity.
pub(super) fn is_entity(line: &[u8]) -> bool {
    frame::json(line).is_some_and(|json| json.starts_with(br#"{"entity":"#))
}

/// Returns true for a whole line with an entity of this kind, without parsing it.
pub(super) fn is_entity_of(line: &[u8], kind: &str) -> bool {
    frame::json(line)
        .and_then(|json| json.strip_prefix(br#"{"entity":{"kind":""#))
        .and_then(|rest| rest.strip_prefix(kind.as_bytes()))
        .is_some_and(|rest| rest.starts_with(b"\""))
}
