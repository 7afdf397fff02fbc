//! Puts masked values back into a response.
//!
//! This is the last step before the client. The checks of the response come earlier, and so do the
//! copies for the cache, the content log and the trace, which thus never have the values. A cache hit is
//! restored from the values of the request that hits.

use std::sync::Arc;

use bytes::Bytes;
use gateway_content::body::Format;
use gateway_content::restore::{Outcome, Restorer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::content::guardrails::{Guardrails, MaskedValues};
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::held_bytes::{self, HeldBytes};
use crate::state::offload::Offload;

static RESTORERS: Offload = Offload::new();

/// Puts masked values back in place of their placeholders in one body or stream. Reports outcomes on drop.
#[derive(Debug)]
pub(crate) struct Restoration {
    owner: Arc<Guardrails>,
    restorer: Restorer<MaskedValues>,
    /// Counts the bytes that `restorer` holds back against `server.max_held_bodies`.
    held: HeldBytes,
}

impl Guardrails {
    pub(crate) fn restoration(self: &Arc<Self>, format: &Format) -> Option<Box<Restoration>> {
        self.has_placeholders()
            .then(|| Box::new(Restoration::new(self, format.clone())))
    }

    /// Returns a whole response with its placeholders replaced by the masked values.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        format: &Format,
        body: Bytes,
    ) -> Result<Bytes, ErrorReply> {
        let Some(mut restoration) = self.restoration(format) else {
            return Ok(body);
        };
        RESTORERS
            .run_if_large(body.len(), move || restoration.push(body, true))
            .await
    }

    /// Replaces the placeholders in an MCP result with the masked values.
    pub(crate) async fn restore_value<T: Serialize + DeserializeOwned>(
        self: &Arc<Self>,
        value: T,
    ) -> Result<T, ErrorReply> {
        let json = Bytes::from(serde_json::to_vec(&value).map_err(|_| ErrorReply::internal())?);
        match self.restore(&Format::Document, json.clone()).await? {
            restored if restored == json => Ok(value),
            restored => serde_json::from_slice(&restored).map_err(|_| ErrorReply::internal()),
        }
    }

    /// Turns each batch result whose tool call has a placeholder into an error, and keeps the other
    /// results. Masked values are not stored, so they cannot be restored when a batch ends.
    pub(crate) async fn fail_unrestorable_results(
        self: &Arc<Self>,
        results: Bytes,
    ) -> Result<Bytes, ErrorReply> {
        let owner = self.clone();
        RESTORERS
            .run_if_large(results.len(), move || {
                let mut checked = Vec::with_capacity(results.len());
                for line in results.split_inclusive(|byte| *byte == b'\n') {
                    let failure = match Restoration::new(&owner, Format::Document)
                        .push(results.slice_ref(line), true)
                    {
                        Ok(_) => None,
                        Err(reply) if reply.reason == ErrorReason::GuardrailBlocked => {
                            failed_result(line, &reply)
                        }
                        Err(reply) => return Err(reply),
                    };
                    checked.extend_from_slice(failure.as_ref().map_or(line, String::as_bytes));
                }
                Ok(checked.into())
            })
            .await
    }
}

/// Rewrites a line of OpenAI's or Anthropic's batch results as an error; `None` for any other line.
fn failed_result(line: &[u8], reply: &ErrorReply) -> Option<String> {
    let mut entry: Value = serde_json::from_slice(line).ok()?;
    entry.get("custom_id")?;
    if let Some(result) = entry.get_mut("result") {
        let error = json!({"type": "invalid_request_error", "message": reply.message});
        *result = json!({"type": "errored", "error": {"type": "error", "error": error}});
    } else {
        entry.get_mut("response")?.take();
        entry["error"] = json!({"code": reply.reason.label(), "message": reply.message});
    }
    Some(format!("{entry}\n"))
}

impl Restoration {
    fn new(owner: &Arc<Guardrails>, format: Format) -> Self {
        Self {
            owner: owner.clone(),
            restorer: Restorer::new(format, owner.masked_values()),
            held: HeldBytes::new(&owner.call.services),
        }
    }

    /// Takes the next bytes of the response, and returns those that can be sent, with their values restored.
    pub(crate) fn push(&mut self, bytes: Bytes, is_last: bool) -> Result<Bytes, ErrorReply> {
        if !self.held.add(bytes.len()) {
            return Err(held_bytes::refusal());
        }
        let released = self.restorer.push(bytes, is_last).map_err(|error| {
            let blocker = self
                .restorer
                .outcomes()
                .find(|(_, outcome)| *outcome == Outcome::Blocked);
            let subject = match blocker {
                Some((values, _)) => format!("guardrail '{}'", values.guardrail.name),
                None => "a guardrail".to_owned(),
            };
            ErrorReply::new(
                ErrorReason::GuardrailBlocked,
                format!("{subject} has blocked the response: {error}"),
            )
        })?;
        if !released.is_empty() {
            self.held.release();
        }
        Ok(released)
    }
}

impl Drop for Restoration {
    fn drop(&mut self) {
        for (values, outcome) in self.restorer.outcomes() {
            let (label, found) = match outcome {
                Outcome::Restored => ("restored", None),
                Outcome::SecretRestored => ("secret_restored", Some("secret in a tool call")),
                Outcome::Kept => ("kept", None),
                Outcome::Blocked => ("blocked", Some("placeholder in a tool call")),
            };
            self.owner
                .report_check(&values.guardrail.name, "restore", label, found);
        }
    }
}
