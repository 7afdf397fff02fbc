//! Files and batches of OpenAI, and batches of messages of Anthropic.
//!
//! A batch has many requests, on which the provider works for up to a day at half the price. All of
//! them go to one account, which `plan` chooses: for OpenAI when the file with the requests is
//! uploaded, for Anthropic when the batch is created. Creating a batch reserves its estimated cost,
//! and `jobs` settles it when it has ended.
//!
//! `objects` serves what is not special to batches: it reads and deletes single objects.

mod create;
mod exchange;
mod files;
mod list;
mod plan;
mod read;
mod upload;

use cluster_store::EndReason;
pub(crate) use exchange::read_whole;
pub(crate) use files::described_file;
use gateway_protocol::ClientProtocol;
use pingora_core::protocols::http::ServerSession;
pub(crate) use read::{listed, shown_batch, state_of};

use crate::endpoints::objects;
use crate::intake::auth::CallerIdentity;
use crate::intake::route::{ObjectEffect, ObjectKind, ObjectRequest};
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::settlement::guard::RequestGuard;
use crate::state::context::RequestContext;
use crate::state::request_error::RequestError;

/// Serves a request about files and batches.
pub(crate) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    guard: &mut RequestGuard,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    if request.kind == ObjectKind::File && ctx.protocol == ClientProtocol::Anthropic {
        let message = "Anthropic's files are not supported; send their content in the messages";
        return Err(ErrorReply::new(ErrorReason::UnsupportedEndpoint, message).into());
    }
    match (request.effect, request.kind) {
        (ObjectEffect::List, _) => {
            list::serve(session, ctx, request, caller).await?;
            guard.status = 200;
            guard.end = EndReason::Success;
            Ok(())
        }
        (ObjectEffect::Create, ObjectKind::File) => {
            upload::serve(session, ctx, guard, request, caller).await
        }
        (ObjectEffect::Create, _) => create::serve(session, ctx, guard, request, caller).await,
        (
            ObjectEffect::Read | ObjectEffect::Change,
            ObjectKind::Batch | ObjectKind::MessageBatch,
        ) => read::serve(session, ctx, guard, request, caller).await,
        _ => objects::serve(session, ctx, guard, request, caller).await,
    }
}
