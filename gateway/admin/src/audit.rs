//! `GET /api/audit`.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::AdminContext;
use crate::response::{ApiError, PageSize};

/// The store is unreachable or failed. The caller may retry.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the audit log: {reason}")]
pub struct AuditUnavailable {
    /// For the log and the caller; contains no secret.
    pub reason: String,
}

/// Reads the audit log. Called on a thread that may block.
pub trait AuditReader: Send + Sync {
    /// At most `most` changes after number `after`, oldest first.
    fn after(&self, after: u64, most: usize) -> Result<Vec<AuditedChange>, AuditUnavailable>;
    /// The number of the newest change; 0 without any.
    fn last(&self) -> Result<u64, AuditUnavailable>;
}

/// One row of the audit log.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct AuditedChange {
    /// Its number, without gaps.
    pub seq: u64,
    /// When the change was made, RFC 3339.
    pub at: String,
    /// The admin token that made it, or the virtual key that called a tool.
    pub actor: String,
    /// The address that it came from.
    pub peer: String,
    /// The action, such as `create`, `rotate` or `call`.
    pub action: String,
    /// The kind of the entity.
    pub kind: String,
    /// The name of the entity.
    pub name: String,
    /// The entity before the change, secrets masked; null if there was none.
    pub before: Option<Value>,
    /// The entity after the change, secrets masked; null if there is none.
    pub after: Option<Value>,
    /// The revision of the entity after the change; null if no entity was written.
    pub revision: Option<u64>,
    /// A hash over this row and the one before, hexadecimal; `tyr audit verify`
    /// checks the chain.
    pub hash: String,
    /// The encryption key that signed the hash; null if none did.
    pub key_id: Option<String>,
}

/// A page of the audit log.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct AuditPage {
    data: Vec<AuditedChange>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AuditListQuery {
    limit: Option<usize>,
    after: Option<u64>,
    order: Option<AuditOrder>,
    before: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AuditOrder {
    #[default]
    Oldest,
    Newest,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    query: Result<Query<AuditListQuery>, QueryRejection>,
) -> Result<Json<AuditPage>, ApiError> {
    let Query(query) = query?;
    let limit = PageSize::from_query(query.limit)?.limit;
    let after = query.after.unwrap_or(0);
    let reader = Arc::clone(&shared.state.audit);
    if query.order == Some(AuditOrder::Newest) {
        let read = move || newest(&*reader, query.before, limit);
        return Ok(Json(shared.read(read).await?.map_err(unavailable)?));
    }
    let read = move || reader.after(after, limit + 1);
    let mut data = shared.read(read).await?.map_err(unavailable)?;
    let more = data.len() > limit;
    data.truncate(limit);
    let next = data
        .last()
        .filter(|_| more)
        .map(|last| last.seq.to_string());
    Ok(Json(AuditPage { data, next }))
}

/// The newest changes before the number `before`.
fn newest(
    reader: &dyn AuditReader,
    before: Option<u64>,
    limit: usize,
) -> Result<AuditPage, AuditUnavailable> {
    let end = match before {
        Some(before) => before,
        None => reader.last()? + 1,
    };
    let after = end.saturating_sub(limit as u64 + 1);
    let mut data = reader.after(after, limit)?;
    data.retain(|change| change.seq < end);
    data.reverse();
    // The oldest changes may have been removed.
    let oldest = data.last().map(|change| change.seq);
    let next = oldest.filter(|oldest| after > 0 && *oldest > 1);
    Ok(AuditPage {
        data,
        next: next.map(|next| next.to_string()),
    })
}

fn unavailable(error: AuditUnavailable) -> ApiError {
    tracing::warn!(%error, "the admin API cannot read the audit log");
    ApiError::unavailable(error.to_string())
}
