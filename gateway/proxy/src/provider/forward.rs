//! Sends an admitted request to a provider, and relays the response.

use gateway_protocol::ApiOperation;
use pingora_core::protocols::http::ServerSession;

use crate::endpoints::websocket;
use crate::intake::auth;
use crate::intake::headers::ATTEMPTS_HEADER;
use crate::provider::attempt;
use crate::provider::translate::OutgoingRequest;
use crate::provider::upstream_response::UpstreamResponse;
use crate::reply::error_reply::ErrorReply;
use crate::reply::relay;
use crate::settlement::account::RequestAccount;
use crate::state::context::RequestContext;
use crate::state::in_place;
use crate::state::request::{ModelRequest, ProxyRequest};
use crate::state::request_error::{Flow, RequestError, check_connected};

pub(crate) async fn forward(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> Result<Flow, RequestError> {
    let ProxyRequest {
        ctx,
        model,
        account,
        ..
    } = request;
    let account = account.as_mut().ok_or_else(ErrorReply::internal)?;
    account.guard.outcome.guardrails.clone_from(&ctx.guardrails);
    if ctx.endpoint != Some(ApiOperation::Realtime) {
        let fill = model.cache_fill.take();
        account.begin_copy(&model.body, &model.facts()?.index, fill);
    }
    // Boxed, so that a stream does not keep the state of the attempts.
    let response = in_place::pinned(|| send(session, ctx, account, model)).await?;
    *model = ModelRequest::default();
    ctx.release_bytes();
    if ctx.endpoint == Some(ApiOperation::Realtime) {
        Box::pin(websocket::serve_session(session, ctx, account, response)).await?;
        return Ok(Flow::Responded);
    }
    if let Some(translation) = &response.translation {
        // The translation keeps about three copies of parts of the request. If memory is short, continue
        // anyway, because the response is already billed.
        let _ = ctx.hold_bytes(3 * translation.kept_bytes());
    }
    relay::relay(session, ctx, account, response).await?;
    Ok(Flow::Responded)
}

/// Makes the attempts, and returns the response to relay once its beginning has been checked.
async fn send(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    account: &mut RequestAccount,
    request: &ModelRequest,
) -> Result<UpstreamResponse, RequestError> {
    let endpoint = account.request.profile.endpoint;
    account.shows_attempts = request.headers.contains_key(ATTEMPTS_HEADER);
    let mut query = request.query.clone();
    // The query of a realtime session was already filtered when its handshake was read.
    if endpoint != ApiOperation::Realtime {
        query = query.as_deref().and_then(auth::upstream_query);
    }
    // The client may have disconnected while the request waited, and the provider would still bill it.
    check_connected(session)?;
    let outgoing = OutgoingRequest {
        endpoint,
        body: &request.body,
        unchecked_body: request.unchecked_body.as_ref(),
        facts: request.facts()?,
        client_headers: &request.headers,
        // A path with a model comes with a query, such as Azure's `api-version`, that is meant only for that path.
        query: query.as_deref().filter(|_| request.path_model.is_none()),
        plan: request.plan.as_ref().ok_or_else(ErrorReply::internal)?,
        held_at: request.holder.as_ref().map(|holder| holder.object.endpoint),
        conversation: request.affinity.get().copied().flatten(),
        max_json_values: ctx.live.bounds.max_json_values,
    };
    attempt::send_with_failover(session, ctx, account, &outgoing).await
}
