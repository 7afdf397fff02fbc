//! Keeps the OAuth tokens of MCP servers, encrypted.

use gateway_mcp::{GrantRecord, GrantStore, GrantStoreError};
use serde_json::json;

use super::RecordWrite;
use crate::{Actor, EntityService, EntityWriteError};
use gateway_config::index::RecordKind;

impl GrantStore for EntityService {
    fn update(
        &self,
        id: &str,
        server: &str,
        change: &mut dyn FnMut(GrantRecord) -> Option<GrantRecord>,
    ) -> Result<(), GrantStoreError> {
        let class = RecordKind::McpGrant;
        let row = self.audit_row(&Actor::of_node("tyr"), "refresh", class, server);
        let updated = self.update_records(&row, |state, live| {
            if state.ring.is_empty() {
                return Err(unusable("`encryption.keys` has no key"));
            }
            let mut body = live.entries.record(class, id).unwrap_or_else(|| json!({}));
            state
                .ring
                .open_body(class.store_word(), id, &mut body)
                .map_err(unusable)?;
            // The parser's message could quote a token.
            let record =
                serde_json::from_value(body).map_err(|_| unusable("the record is invalid"))?;
            let Some(next) = change(record) else {
                return Ok(Vec::new());
            };
            let mut body = json!(next);
            state
                .ring
                .seal_body(class.store_word(), id, &mut body)
                .map_err(unusable)?;
            Ok(vec![RecordWrite::put(class, id, &body)])
        });
        updated.map(drop)
    }
}

impl From<EntityWriteError> for GrantStoreError {
    fn from(error: EntityWriteError) -> Self {
        GrantStoreError::Unavailable(error.to_string())
    }
}

fn unusable(reason: impl ToString) -> GrantStoreError {
    GrantStoreError::Unusable(reason.to_string())
}
