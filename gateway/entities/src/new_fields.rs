//! Keeps new fields out of the store while nodes of the last release run.
//!
//! Such a node cannot read an entity with an unknown field, and then applies no further change.

use serde_json::Value;

use crate::body::invalid;
use crate::{EntityKind, EntityService, EntityWriteError};

/// The fields that version 0.5 does not know, as JSON pointers. An empty pointer stands for a whole
/// entity kind, which that version would ignore.
pub(crate) const NEW_FIELDS: [(EntityKind, &str); 10] = [
    (EntityKind::Alert, ""),
    (EntityKind::EndUsers, ""),
    (EntityKind::ProviderPause, ""),
    (EntityKind::TokenIssuer, ""),
    (EntityKind::ModelLimits, "/only_teams"),
    (EntityKind::Team, "/leads"),
    (EntityKind::Team, "/members"),
    (EntityKind::Team, "/tags"),
    (EntityKind::Provider, "/forward_headers"),
    (EntityKind::Provider, "/shared_vector_stores"),
];

impl EntityService {
    pub(crate) fn nodes_of_last_release(&self) -> Vec<String> {
        self.running
            .notifier
            .get()
            .map(|it| it.nodes_of_last_release())
            .unwrap_or_default()
    }

    pub(crate) fn refuse_new_fields(
        &self,
        kind: EntityKind,
        body: &Value,
    ) -> Result<(), EntityWriteError> {
        let mut fields = NEW_FIELDS.iter();
        let used = fields.find(|(of, pointer)| *of == kind && body.pointer(pointer).is_some());
        let Some((_, pointer)) = used else {
            return Ok(());
        };
        match self.nodes_of_last_release().join(", ") {
            nodes if nodes.is_empty() => Ok(()),
            nodes => Err(invalid(
                pointer,
                &format!("cannot be set while these nodes run version 0.5: {nodes}"),
            )),
        }
    }
}
