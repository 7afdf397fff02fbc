//! Reads and cancels batches.

use std::time::Duration;

use bytes::Bytes;
use cluster_store::{OBJECT_TEXT_BYTES, StoredObject};
use gateway_protocol::{BatchState, anthropic, json_view, openai};
use http::Response;
use pingora_core::protocols::http::ServerSession;
use serde_json::Value;

use super::exchange::{exchange, reply};
use super::files::described_file;
use crate::endpoints::objects::{self, ClientHead, ObjectAccount};
use crate::intake::auth::CallerIdentity;
use crate::intake::body;
use crate::intake::route::{ObjectKind, ObjectRequest};
use crate::settlement::guard::RequestGuard;
use crate::settlement::jobs;
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_disconnect};

/// How long the response about a batch that has ended waits for its settlement.
const SETTLE_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    guard: &mut RequestGuard,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let client = ClientHead::of(session);
    let body = body::read(session, ctx).await?;
    let owner = caller.owner();
    let kind = request.kind;
    let id = request.id.as_deref().unwrap_or_default();
    let batch = objects::find(ctx, owner, kind, id).await?;
    let account = ObjectAccount::of(&ctx.live, &caller.key, &batch)?;
    let asking = async {
        let sent = exchange(ctx, &account.targets, &client, request, body).await?;
        let response = &sent.response;
        let files = if response.status().is_success() {
            result_files(ctx, &sent.account, owner, kind, response.body()).await
        } else {
            Vec::new()
        };
        Ok::<_, RequestError>((sent, files))
    };
    let (sent, files) = until_disconnect(session, asking).await??;
    let (account, response) = sent.record(guard);
    let has_ended = response.status().is_success() && state_of(kind, response.body()).has_ended;
    if has_ended && ctx.services.jobs.hasten(&batch) {
        // The client may delete the results next, which say what the batch has cost.
        let _ = tokio::time::timeout(SETTLE_WAIT, jobs::poll_now(&ctx.services, &batch)).await;
    }
    objects::store(guard, files);
    let response = response.map(|shown| shown_batch(kind, &shown));
    reply(session, ctx, &account, response).await
}

/// Reads a batch object.
pub(crate) fn state_of(kind: ObjectKind, batch: &[u8]) -> BatchState {
    match kind {
        ObjectKind::MessageBatch => anthropic::batch::state(batch),
        _ => openai::batch::state(batch),
    }
}

/// Returns the id of an object that a provider has created.
pub(super) fn id_of(response: &Response<Bytes>) -> Option<String> {
    let id = json_view::field(response.body(), b"id")?;
    json_view::owned_text(id).filter(|_| response.status().is_success())
}

/// Returns the files of a batch that this node does not know yet. The client may ask for them as
/// soon as it has the batch.
pub(super) async fn result_files(
    ctx: &RequestContext,
    account: &ObjectAccount,
    owner: &str,
    kind: ObjectKind,
    batch: &[u8],
) -> Vec<StoredObject> {
    let mut files = Vec::new();
    for id in state_of(kind, batch).files() {
        if !ctx.services.objects.is_recent(owner, id) {
            files.push(described_file(&ctx.services, account, owner, id, ctx.started_at).await);
        }
    }
    files
}

/// Returns a batch object as clients see it. Anthropic's has the address of its results, to which
/// its SDKs send the virtual key, so it must lead to Tyr. They accept one without a host.
pub(crate) fn shown_batch(kind: ObjectKind, batch: &Bytes) -> Bytes {
    let url = anthropic::batch::results_url(batch).filter(|_| kind == ObjectKind::MessageBatch);
    let (Some(url), Some(id)) = (url, state_of(kind, batch).id) else {
        return batch.clone();
    };
    let start = url.as_ptr() as usize - batch.as_ptr() as usize;
    let before = &batch[..start];
    let after = &batch[start + url.len()..];
    let path = format!("\"/v1/messages/batches/{id}/results\"");
    [before, path.as_bytes(), after].concat().into()
}

/// Returns what the store keeps of a batch for lists: all but what is too long.
pub(crate) fn listed(batch: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(batch).ok()?;
    if text.len() <= OBJECT_TEXT_BYTES {
        return Some(text.to_owned());
    }
    let mut value: Value = serde_json::from_str(text).ok()?;
    value.as_object_mut()?.remove("errors");
    let text = value.to_string();
    (text.len() <= OBJECT_TEXT_BYTES).then_some(text)
}
