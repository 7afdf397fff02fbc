//! Changes the record of which source an entity belongs to.

use crate::EntityKind;
use crate::records::RecordWrite;
use crate::write::PendingChange;
use gateway_config::index::{Ownership, RecordKind, label};
use gateway_config::live::LiveConfig;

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
pub(crate) fn ownership_after_edit(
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
