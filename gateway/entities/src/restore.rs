//! Decides which later changes survive the restore of a backup.
//!
//! A restore undoes edits, but it must not make a credential valid again. Entities keep the fields
//! that they have in the backup, so the release that wrote it can still read them.

use cluster::{Entity, EntityWrite, Expect};
use serde_json::Value;

use crate::body::copy_field;
use gateway_config::index::{EntityKind, RecordKind};

/// The fields that show who holds a credential. If one changed together with the value, the name was
/// given to someone else.
pub(super) const HOLDER_FIELDS: [&str; 5] = ["team", "customer", "role", "ceiling", "owner"];

/// Returns the write that reapplies the change `later` after a restore, or `None` if the restore undoes
/// it. `earlier` is the body in the backup. With `undelete`, deleted credentials return.
pub fn kept_after_restore(
    earlier: Option<&str>,
    later: &Entity,
    undelete: bool,
) -> Option<EntityWrite> {
    let body = match (
        RecordKind::from_store_word(&later.kind)?,
        later.body.as_deref(),
    ) {
        (RecordKind::Entity(EntityKind::VirtualKey | EntityKind::AdminToken), later) => match later
        {
            Some(later) => {
                let earlier = serde_json::from_str(earlier?).ok()?;
                let kept = credential(&earlier, &serde_json::from_str(later).unwrap_or_default());
                if kept.as_ref() == Some(&earlier) {
                    return None;
                }
                kept.map(|body| body.to_string())
            }
            None if undelete => return None,
            None => None,
        },
        (RecordKind::Entity(EntityKind::McpApproval), None) => None,
        (
            RecordKind::Revocation
            | RecordKind::EndedSessions
            | RecordKind::Lockout
            | RecordKind::Holders
            | RecordKind::KeyGenerations
            | RecordKind::McpGrant
            | RecordKind::UserErasure
            | RecordKind::Person
            | RecordKind::Entity(EntityKind::ProviderPause)
            | RecordKind::LimitReset,
            Some(later),
        ) => Some(later.to_owned()),
        _ => return None,
    };
    Some(EntityWrite {
        kind: later.kind.clone(),
        name: later.name.clone(),
        expect: Expect::Any,
        body,
        changed_at: Some(later.changed_at),
    })
}

/// Returns the earlier settings with the later value and deactivation; `None` if the holder of the
/// later value must not get these settings.
fn credential(earlier: &Value, later: &Value) -> Option<Value> {
    let differs = |field: &str| earlier[field] != later[field];
    if differs("sha256") && HOLDER_FIELDS.into_iter().any(differs) {
        return None;
    }
    let mut kept = Value::Object(earlier.as_object()?.clone());
    copy_field(&mut kept, later, "sha256");
    copy_field(&mut kept, later, "retiring");
    if later["active"] == false {
        kept["active"] = false.into();
    }
    Some(kept)
}
