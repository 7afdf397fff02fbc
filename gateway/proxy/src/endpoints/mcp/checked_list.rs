//! Runs the guardrails on lists of tools, resources and prompts.

use futures_util::{StreamExt, TryStreamExt, stream};
use gateway_content::checker::Direction;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::content::guardrails::Guardrails;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::context::CallContext;

/// The most entries that an external guardrail checks at the same time.
const CONCURRENCY: usize = 8;

#[derive(Deserialize, Serialize)]
struct List<T> {
    entries: Vec<T>,
}

/// Leaves out the entries that are blocked, so that one description cannot hide the tools of all servers.
pub(super) async fn check<T: Clone + Serialize + DeserializeOwned>(
    call: &CallContext,
    method: &str,
    entries: Vec<T>,
) -> Result<Vec<T>, ErrorReply> {
    let Some(guardrails) = &Guardrails::choose(call, method)? else {
        return Ok(entries);
    };
    let unless_blocked = |entries| async move {
        match guardrails
            .check_value(Direction::Response, List { entries })
            .await
        {
            Ok(list) => {
                guardrails.observe_value(Direction::Response, &list);
                Ok(list.entries)
            }
            Err(reply) if reply.reason == ErrorReason::GuardrailBlocked => Ok(Vec::new()),
            Err(reply) => Err(reply),
        }
    };
    // Usually all pass, which takes an external guardrail only one call.
    let all = unless_blocked(entries.clone()).await?;
    if all.len() == entries.len() {
        return Ok(all);
    }
    stream::iter(entries)
        .map(|entry| unless_blocked(vec![entry]))
        .buffered(CONCURRENCY)
        .try_concat()
        .await
}
