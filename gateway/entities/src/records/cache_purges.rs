//! Purges of the response cache. They are records, so that a node which is cut off learns of them later.

use serde_json::json;

use super::RecordWrite;
use crate::{Actor, EntityService, EntityWriteError};
use gateway_config::index::{RecordKind, purge_name};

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
