//! Authenticates the virtual key.

use std::time::Duration;

use gateway_protocol::ErrorReason;
use gateway_telemetry::readiness::Degraded;
use pingora_core::protocols::http::ServerSession;

use super::end_user;
use crate::hooks::{Flow, HookResult};
use crate::intake::{auth, origin};
use crate::reply::error_reply::ErrorReply;
use crate::state::context::RequestContext;
use crate::state::request::ProxyRequest;

/// The `retry-after` that clients get while a starting node loads usage data. Most nodes need less.
const NOT_READY_RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn authenticate(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    let ctx = &mut request.ctx;
    check_readiness(ctx)?;
    if let Some(freezes) = &ctx.services.freezes {
        Box::pin(freezes.wait(&ctx.origin.timeline)).await;
        // A subrequest keeps the configuration of its parent.
        if ctx.caller.is_none() {
            ctx.live = ctx.services.live.load_full();
        }
    }
    crate::intake::site::check_target(&ctx.services, &ctx.live, &request.target)?;
    if ctx.origin.pinned.is_some() {
        return Ok(Flow::Continue);
    }
    // Whether to trust headers that name a user depends on the peer, not on a forwarded address.
    let peer = origin::peer_address(session);
    let headers = &session.req_header().headers;
    let now = ctx.services.clock.now();
    ctx.caller = Some(match &ctx.caller {
        Some(inherited) => auth::renew(&ctx.live, inherited, now)?,
        None => auth::identify(
            &ctx.live,
            ctx.on_behalf_of.as_deref().copied(),
            headers,
            peer,
            now,
        )?,
    });
    end_user::check_head(ctx)?;
    Ok(Flow::Continue)
}

/// Refuses requests while a starting node still lacks the other nodes' usage and may lack keys. Also
/// refuses them on a node without a cluster whose database another node is using.
fn check_readiness(ctx: &RequestContext) -> Result<(), ErrorReply> {
    let readiness = &ctx.services.readiness;
    let message = if readiness.is_catching_up() {
        "this node has just started and is still loading usage data; retry in a second"
    } else if readiness.is_degraded(Degraded::DatabaseInUse) {
        "this node serves no requests while another node uses its database"
    } else {
        return Ok(());
    };
    Err(ErrorReply {
        retry_after: Some(NOT_READY_RETRY_AFTER),
        ..ErrorReply::new(ErrorReason::NotReady, message)
    })
}
