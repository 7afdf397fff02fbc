//! `POST /v1/files`: uploads a file, and checks it if it has the requests of a batch.

use bytes::Bytes;
use gateway_protocol::request::batch::{BatchRequests, Upload};
use gateway_protocol::request::{Separator, StoredState};
use pingora_core::protocols::http::ServerSession;

use super::exchange::{exchange, reply};
use super::files::with_description;
use super::plan::{PlannedBatch, Planner, READERS};
use super::read::id_of;
use crate::endpoints::objects::{self, ClientHead, ObjectAccount};
use crate::intake::auth::CallerIdentity;
use crate::intake::body;
use crate::intake::route::{ObjectKind, ObjectRequest};
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};
use crate::settlement::guard::RequestGuard;
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_disconnect};

pub(super) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    guard: &mut RequestGuard,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let client = ClientHead::of(session);
    if !body::is_form(&client.headers) {
        let message = "the content type must be multipart/form-data";
        return Err(ErrorReply::new(ErrorReason::UnsupportedMediaType, message).into());
    }
    let form = Separator::read(&client.headers).map_err(invalid_body)?;
    let body = objects::guarded::read_body(session, ctx).await?;
    let received = body.as_ptr() as usize;
    let max_depth = ctx.live.bounds.max_json_depth;
    let reading = READERS.run_if_large(body.len(), {
        let body = body.clone();
        move || {
            let upload = Upload::read(&body, &form).map_err(invalid_body)?;
            let requests = upload
                .is_batch()
                .then(|| BatchRequests::from_file(&body, upload.content, max_depth));
            requests.transpose().map_err(invalid_body)
        }
    });
    let (targets, body, batch) = match reading.await? {
        Some(requests) => {
            let planner = Planner::new(session, ctx.call()?);
            let planned = plan(ctx, planner, requests, body).await?;
            (planned.targets, planned.body, Some(planned.estimate))
        }
        None => {
            let targets = ObjectAccount::targets_for_new(&ctx.live, caller, ObjectKind::File)?;
            (targets, body, None)
        }
    };
    if body.as_ptr() as usize != received {
        // Planning has copied the file to rename the models, and the copy counts as held memory too.
        ctx.hold_bytes(body.len())?;
    }
    let sending = exchange(ctx, &targets, &client, request, body);
    let (account, response) = until_disconnect(session, sending).await??.record(guard);
    if let Some(id) = id_of(&response) {
        let owner = caller.owner();
        let file = account.object(ObjectKind::File, owner, &id, ctx.started_at);
        let file = with_description(file, response.body(), batch);
        objects::store(guard, vec![file]);
    }
    reply(session, ctx, &account, response).await
}

/// Chooses the provider for a file with the requests of a batch.
async fn plan(
    ctx: &RequestContext,
    mut planner: Planner,
    requests: BatchRequests,
    body: Bytes,
) -> Result<PlannedBatch, ErrorReply> {
    let stored = StoredState {
        files: requests.files.clone(),
        references: requests.references.iter().cloned().collect(),
        ..StoredState::default()
    };
    planner.holder = objects::holder(ctx, planner.owner(), &stored).await?;
    let planning = READERS.run_if_large(body.len(), move || planner.plan(&requests, &body));
    planning.await
}
