//! Purges of the response cache. They are records, so that a node which is cut off learns of them later.

use serde_json::json;

use super::RecordWrite;
use crate::entities::{Actor, EntityService, EntityWriteError, RecordKind};
use crate::live::LiveConfig;

pub(in crate::entities) fn purge_name(key: Option<&str>) -> String {
    key.map_or_else(|| "all".to_owned(), |key| format!("key/{key}"))
}

impl LiveConfig {
    /// A number that changes with each purge of a key's responses, or of all.
    pub fn cache_generation(&self, key: Option<&str>) -> u64 {
        self.entries
            .stored(RecordKind::CachePurge, &purge_name(key))
            .map_or(0, |it| it.revision)
    }
}

impl EntityService {
    /// Returns the revision of the change.
    pub fn purge_cache(&self, key: Option<&str>, actor: &Actor) -> Result<u64, EntityWriteError> {
        let change = self.audit_row(actor, "purge", RecordKind::CachePurge, &purge_name(key));
        self.update_records(&change, |_, _| {
            Ok(vec![RecordWrite::put(
                RecordKind::CachePurge,
                &change.name,
                &json!({"at_ms": change.at.0}),
            )])
        })
    }
}
