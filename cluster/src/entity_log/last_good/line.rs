//! The lines of the last-good file. Their names are part of the format: add new ones, never rename.

use cluster_core::entity::{Change, Entity};
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use crate::frame;

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LastGoodLine {
    /// The state of an entity since its revision.
    Entity(Entity),
    /// The file is complete up to this revision.
    Seen(u64),
    /// A revocation of this key hash that the store does not have yet.
    Pending(String, Change),
    /// The store has the revocation of this hash.
    Brought(String),
    /// The entities from here on count only if `Commit` follows them.
    Begin,
    Commit,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum LineJson<'a> {
    Entity {
        kind: String,
        name: String,
        revision: u64,
        changed_at_ms: u64,
        /// A string, so that it is preserved byte for byte.
        #[serde(borrow)]
        body: Option<std::borrow::Cow<'a, str>>,
    },
    Seen {
        revision: u64,
    },
    Pending {
        hash: String,
        at_ms: u64,
        actor: String,
        peer: String,
        action: String,
        kind: String,
        name: String,
        before: Option<String>,
        after: Option<String>,
    },
    Brought {
        hash: String,
    },
    Begin {},
    Commit {},
}

/// Appends the line to `buffer`.
pub(super) fn encode(line: &LastGoodLine, buffer: &mut Vec<u8>) {
    let text = match line {
        LastGoodLine::Entity(entity) => LineJson::Entity {
            kind: entity.kind.clone(),
            name: entity.name.clone(),
            revision: entity.revision,
            changed_at_ms: entity.changed_at.0,
            body: entity.body.as_deref().map(Into::into),
        },
        LastGoodLine::Seen(revision) => LineJson::Seen {
            revision: *revision,
        },
        LastGoodLine::Pending(hash, change) => {
            let change = change.clone();
            LineJson::Pending {
                hash: hash.clone(),
                at_ms: change.at.0,
                actor: change.actor,
                peer: change.peer,
                action: change.action,
                kind: change.kind,
                name: change.name,
                before: change.before,
                after: change.after,
            }
        }
        LastGoodLine::Begin => LineJson::Begin {},
        LastGoodLine::Commit => LineJson::Commit {},
        LastGoodLine::Brought(hash) => LineJson::Brought { hash: hash.clone() },
    };
    frame::append(buffer, |json| {
        serde_json::to_writer(json, &text).expect("texts and numbers only, into a Vec");
    });
}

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

/// Parses a line without its newline. Returns `None` if it is damaged.
pub(super) fn decode(line: &[u8]) -> Option<LastGoodLine> {
    let text = serde_json::from_slice(frame::json(line)?).ok()?;
    Some(match text {
        LineJson::Entity {
            kind,
            name,
            revision,
            changed_at_ms,
            body,
        } => LastGoodLine::Entity(Entity {
            kind,
            name,
            revision,
            body: body.map(|body| body.into_owned().into()),
            changed_at: Timestamp(changed_at_ms),
        }),
        LineJson::Seen { revision } => LastGoodLine::Seen(revision),
        LineJson::Pending {
            hash,
            at_ms,
            actor,
            peer,
            action,
            kind,
            name,
            before,
            after,
        } => {
            let change = Change {
                at: Timestamp(at_ms),
                actor,
                peer,
                action,
                kind,
                name,
                before,
                after,
            };
            LastGoodLine::Pending(hash, change)
        }
        LineJson::Begin {} => LastGoodLine::Begin,
        LineJson::Commit {} => LastGoodLine::Commit,
        LineJson::Brought { hash } => LastGoodLine::Brought(hash),
    })
}
