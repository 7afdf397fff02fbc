//! Reads and parses the body of a request to a model.

use cluster_store::Phase;
use gateway_protocol::request::{BodyReader, Separator};
use pingora_core::protocols::http::ServerSession;

use crate::endpoints::websocket;
use crate::hooks::{Flow, HookResult};
use crate::intake::{body, headers};
use crate::reply::error_reply::invalid_body;
use crate::routing::named_models;
use crate::state::offload::Offload;
use crate::state::request::ProxyRequest;

static SCANNERS: Offload = Offload::new();

pub(super) async fn read_body(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    request.ctx.origin.timeline.enter(Phase::Read);
    request.model.body = body::read(session, &mut request.ctx).await?;
    request.ctx.origin.timeline.enter(Phase::Processing);
    Ok(Flow::Continue)
}

/// Validates the body, and finds the model, the size of the prompt and the output bound. Hooks that
/// change the body must run earlier or call this again, because the result has offsets into it.
pub(super) async fn parse(session: &mut ServerSession, request: &mut ProxyRequest) -> HookResult {
    let head = session.req_header();
    let live = &request.ctx.live;
    let form = body::is_form(&head.headers).then(|| Separator::read(&head.headers));
    let reader = BodyReader {
        endpoint: request.endpoint()?,
        named: request.model.path_model.clone(),
        form: form.transpose().map_err(invalid_body)?,
        max_depth: live.bounds.max_json_depth,
    };
    let model = &mut request.model;
    let received = std::mem::take(&mut model.body);
    let is_large = received.len() > body::LARGE_BODY;
    let scan = move || {
        let body = reader.with_model(received)?;
        reader.facts(&body).map(|facts| (body, facts))
    };
    let scanned = if is_large {
        Box::pin(SCANNERS.run(scan)).await
    } else {
        scan()
    };
    let (body, mut facts) = scanned.map_err(invalid_body)?;
    model.body = body;
    let image_models = headers::image_models(&head.headers);
    facts.add_image_models(image_models).map_err(invalid_body)?;
    named_models::drop_unknown(live, &mut facts.named_terms).map_err(invalid_body)?;
    model.facts = Some(facts);
    model.headers = head.headers.clone();
    model.query = head.uri.query().map(str::to_owned);
    Ok(Flow::Continue)
}

/// Reads the handshake of a realtime session in place of a body. The session is routed and admitted like
/// its first response.
pub(super) async fn read_handshake(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    request.model = websocket::read_handshake(session.req_header())?;
    Ok(Flow::Continue)
}
