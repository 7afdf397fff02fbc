//! Adds the warnings of `tyr check` to writes.
//!
//! A write and its check share one turn of the change lock. The response therefore never waits for
//! a later change, and never reports what that one has caused.

use http::{HeaderMap, HeaderValue};
use serde_json::Value;

use super::{EntityBackend, EntityWriteError, WriteOutcome};
use crate::AdminContext;
use crate::response::ApiError;

/// Carries the warnings of a deletion, whose response has no body.
pub(crate) const WARNING_HEADER: &str = "x-tyr-warning";

/// Proxies limit the size of a response head.
const MAX_HEADERS: usize = 8;

impl AdminContext {
    /// Runs a write of the body `sent`, and returns its warnings too. These include other entities
    /// only for a caller who `sees_all`.
    pub(super) async fn checked_write(
        &self,
        sent: Value,
        sees_all: bool,
        write: impl FnOnce(&dyn EntityBackend) -> Result<WriteOutcome, EntityWriteError>
        + Send
        + 'static,
    ) -> Result<Result<(WriteOutcome, Vec<String>), EntityWriteError>, ApiError> {
        let shared = self.clone();
        self.change(move |entities| {
            let before = sees_all.then(|| shared.state.live.load_full());
            let written = write(entities)?;
            let shown = &written.shown;
            // A rotation has no body of its own.
            let body = if sent.is_null() { &shown.body } else { &sent };
            let warnings = entities.warnings(shown.kind, &shown.name, body, before.as_deref());
            Ok((written, warnings))
        })
        .await
    }
}

pub(super) fn headers(mut warnings: Vec<String>) -> HeaderMap {
    if warnings.len() > MAX_HEADERS {
        let omitted = warnings.split_off(MAX_HEADERS - 1).len();
        warnings.push(format!("there are {omitted} more warnings"));
    }
    let mut headers = HeaderMap::new();
    for warning in warnings {
        if let Ok(value) =
            HeaderValue::from_bytes(warning.replace(char::is_control, " ").as_bytes())
        {
            headers.append(WARNING_HEADER, value);
        }
    }
    headers
}
