//! Runs a request through the steps of the data plane, and reports failures to
//! the client.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::EndReason;
use futures_util::FutureExt;
use gateway_net::clock;
use gateway_net::edge::{HEADERS_MAX, URI_MAX};
use gateway_protocol::Endpoint;
use gateway_protocol::openai::azure;
use gateway_protocol::request::{BodyReader, PathModel, RequestBodyError, Separator};
use gateway_telemetry::FinishedRequest;
use http::StatusCode;
use http::header::UPGRADE;
use pingora_core::protocols::http::ServerSession;

use crate::admit::AdmissionRequest;
use crate::attempt::{self, OutgoingRequest, UpstreamResponse};
use crate::attempt_trail::ATTEMPTS_HEADER;
use crate::auth::CallerIdentity;
use crate::context::RequestContext;
use crate::cors::{self, CrossOrigin};
use crate::error_reply::{ErrorReason, ErrorReply};
use crate::mcp::KeyTools;
use crate::origin::{self, Origin};
use crate::request_error::{RequestError, check_connected};
use crate::route::{RequestTarget, RouteMatch, route};
use crate::rule_input::RuleInput;
use crate::settle::export_refused;
use crate::translate::ParsedRequest;
use crate::{
    admit, answer, auth, batches, body, body_user, headers, mcp, models, named_models, objects,
    overload, prompt, relay, tool_loop, usage, websocket,
};

/// Retry delay while a node that has just started catches up; most need less.
const NOT_READY_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Answers one request. A panic is answered, too. Returns false if the response is not complete,
/// so that the connection must be closed.
pub(crate) async fn answer(session: &mut ServerSession, ctx: &mut RequestContext) -> bool {
    let ended = AssertUnwindSafe(run(session, ctx)).catch_unwind().await;
    finish(session, ctx, ended).await
}

/// Settles a request that has ended, unless this is done.
pub(crate) fn settle_rest(ctx: &mut RequestContext) {
    if let Some(account) = &mut ctx.account {
        account.settle(account.end);
    }
}

/// Processes one request, from its head to the end of its response.
async fn run(session: &mut ServerSession, ctx: &mut RequestContext) -> Result<(), RequestError> {
    let RouteMatch {
        target,
        protocol,
        named,
    } = begin(session, ctx);
    ctx.protocol = protocol;
    let head = session.req_header();
    if ctx.cross_origin.is_preflight(&head.method, &head.headers) {
        return cors::answer_preflight(session, ctx).await;
    }
    ctx.endpoint = match &target {
        RequestTarget::Upstream(endpoint) => Some(*endpoint),
        RequestTarget::Mcp(_) => Some(Endpoint::Mcp),
        RequestTarget::Object(request) => Some(request.kind.endpoint()),
        _ => None,
    };
    if ctx.endpoint.is_some() {
        overload::admit(session, ctx).await?;
    }
    validate_http2_head(session)?;
    let caller = match &target {
        RequestTarget::Root => return root(session, ctx).await,
        RequestTarget::Unknown { nearest } => return Err(path_not_found(nearest.as_deref()).into()),
        RequestTarget::WrongMethod { allow } => return wrong_method(session, ctx, allow).await,
        _ => {
            check_readiness(ctx)?;
            identify(session, ctx)?
        }
    };
    let policy = &ctx.live.policy;
    let now = ctx.services.clock.now();
    let document = match target {
        RequestTarget::Upstream(endpoint) => {
            return serve_model(session, ctx, (endpoint, named), caller).await;
        }
        RequestTarget::Object(request) => {
            // Boxed: large beside what other requests need.
            return match request.kind.endpoint() {
                Endpoint::StoredObjects => {
                    Box::pin(objects::serve(session, ctx, &request, &caller)).await
                }
                _ => Box::pin(batches::serve(session, ctx, &request, &caller)).await,
            };
        }
        // Boxed: large beside what other requests need.
        RequestTarget::Mcp(server) => {
            return Box::pin(mcp::serve(session, ctx, caller, server)).await;
        }
        RequestTarget::Model(id) => models::one(policy, &caller.key, (protocol, now), &id)?,
        RequestTarget::Usage => usage::document(policy, &caller, now),
        RequestTarget::WebSocket => {
            ctx.socket = Some(websocket::accept(session, &ctx.origin.request_id, None).await?);
            return Ok(());
        }
        _ => {
            let query = session.req_header().uri.query().unwrap_or_default();
            models::list(policy, &caller.key, (protocol, now), query)
        }
    };
    answer::send_json(session, ctx, StatusCode::OK, &[], document).await
}

fn path_not_found(nearest: Option<&str>) -> ErrorReply {
    let message = match nearest {
        Some(path) => format!("this path does not exist; did you mean {path}?"),
        None => {
            "this path does not exist; /api/, /readyz and /metrics are on the admin port".to_owned()
        }
    };
    ErrorReply::new(ErrorReason::NotFound, message)
}

/// Refuses requests while the node catches up: it does not know yet what the
/// other nodes have counted, and may lack some keys.
fn check_readiness(ctx: &RequestContext) -> Result<(), ErrorReply> {
    if !ctx.services.readiness.is_catching_up() {
        return Ok(());
    }
    let message = "this node has just started and is still loading usage data; retry in a second";
    Err(ErrorReply {
        retry_after: Some(NOT_READY_RETRY_AFTER),
        ..ErrorReply::new(ErrorReason::NotReady, message)
    })
}

/// Identifies the caller. Only the address of the connection itself counts.
fn identify(
    session: &ServerSession,
    ctx: &mut RequestContext,
) -> Result<CallerIdentity, ErrorReply> {
    let peer = origin::peer_address(session);
    let headers = &session.req_header().headers;
    let caller = auth::identify(&ctx.live, headers, peer, ctx.services.clock.now())?;
    ctx.key = Some(caller.key.clone());
    ctx.user.clone_from(&caller.user);
    body_user::check_head(ctx)?;
    Ok(caller)
}

fn begin(session: &mut ServerSession, ctx: &mut RequestContext) -> RouteMatch {
    if ctx.services.readiness.is_draining() {
        session.set_keepalive(None);
    }
    session.set_write_timeout(Some(ctx.live.bounds.write_stall));
    headers::drop_underscored(session.req_header_mut());
    auth::adopt_alias_headers(session.req_header_mut(), &ctx.live);
    if let Some(uri) = azure::standard_uri(&session.req_header().uri) {
        session.req_header_mut().set_uri(uri);
    }
    let services = &ctx.services;
    let origin = Origin::from_session(
        session,
        &services.trusted_proxies,
        services.exporter.as_ref(),
        ctx.started_at,
    );
    ctx.origin = Arc::new(origin);
    let head = session.req_header();
    ctx.cross_origin = CrossOrigin::new(&head.headers, &ctx.live.cors);
    let found = route(&head.method, head.uri.path(), &head.headers);
    if found.target == RequestTarget::Upstream(Endpoint::Realtime) && ctx.cross_origin.is_allowed()
    {
        websocket::move_key(session.req_header_mut());
    }
    found
}

/// Checks the size of HTTP/2 heads. The edge checks those of HTTP/1 as bytes.
fn validate_http2_head(session: &ServerSession) -> Result<(), ErrorReply> {
    if !session.is_http2() {
        return Ok(());
    }
    let head = session.req_header();
    let uri = &head.uri;
    let length = uri.path().len() + uri.query().map_or(0, |query| query.len() + 1);
    if length > URI_MAX {
        let message = format!("the path and query are longer than {URI_MAX} bytes");
        return Err(ErrorReply::new(ErrorReason::UriTooLong, message));
    }
    if head.headers.len() > HEADERS_MAX {
        let message = format!("the request has more than {HEADERS_MAX} headers");
        return Err(ErrorReply::new(ErrorReason::HeadTooLarge, message));
    }
    Ok(())
}

/// Answers a request to a model, with several of them if Tyr runs tools for it.
async fn serve_model(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    (endpoint, named): (Endpoint, Option<PathModel>),
    caller: CallerIdentity,
) -> Result<(), RequestError> {
    if endpoint == Endpoint::Realtime {
        // Boxed: large beside what other requests need.
        return Box::pin(websocket::serve_session(session, ctx, caller)).await;
    }
    if tool_loop::supports(endpoint) && !ctx.is_round {
        let headers = &session.req_header().headers;
        if let Some(tools) = KeyTools::of(ctx, &caller, headers).await {
            return Box::pin(serve_with_tools(session, ctx, endpoint, tools)).await;
        }
    }
    forward_to_provider(session, ctx, (endpoint, named), caller).await
}

async fn serve_with_tools(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    endpoint: Endpoint,
    mut tools: KeyTools,
) -> Result<(), RequestError> {
    let body = body::read(session, ctx).await?;
    // The calls of tools count for the same user as the rounds.
    body_user::identify(session, ctx, tools.caller_mut(), &body)?;
    tool_loop::serve(session, ctx, endpoint, body, &tools).await
}

/// Admits a request, sends it to a provider and relays the response.
async fn forward_to_provider(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    target: (Endpoint, Option<PathModel>),
    caller: CallerIdentity,
) -> Result<(), RequestError> {
    let response = Box::pin(open_response(session, ctx, target, caller)).await?;
    // The rest may take minutes. What was sent is free now, and so is the state of the attempts.
    ctx.release_bytes();
    if let Some(translation) = &response.translation {
        // Its reader and writer have copies. The response goes on without room, too: it is paid for.
        let _ = ctx.hold_bytes(3 * translation.kept_bytes());
    }
    relay::relay(session, ctx, response).await
}

/// Admits a request and sends it to a provider. Returns the response once its head is there.
async fn open_response(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    (endpoint, named): (Endpoint, Option<PathModel>),
    mut caller: CallerIdentity,
) -> Result<UpstreamResponse, RequestError> {
    let before_body = ctx.started.elapsed();
    let body = body::read(session, ctx).await?;
    let received = clock::monotonic();
    body_user::identify(session, ctx, &mut caller, &body)?;
    let headers = &session.req_header().headers;
    let body = prompt::apply(ctx, headers, endpoint, &mut caller, body)?;
    let form = body::is_form(headers).then(|| Separator::read(headers));
    let reader = BodyReader {
        endpoint,
        named,
        form: form.transpose().map_err(invalid_body)?,
        max_depth: ctx.live.bounds.max_json_depth,
    };
    let body = reader.with_model(body).map_err(invalid_body)?;
    let mut facts = reader.facts(&body).map_err(invalid_body)?;
    let named = crate::headers::image_models(headers);
    facts.add_image_models(named).map_err(invalid_body)?;
    named_models::drop_unknown(&ctx.live, &mut facts.named_terms).map_err(invalid_body)?;
    let holder = objects::holder(ctx, caller.owner(), &facts.stored).await?;
    let head = session.req_header();
    let (client_headers, uri) = (head.headers.clone(), head.uri.clone());
    let request = AdmissionRequest {
        endpoint,
        body: &body,
        facts: &facts,
        input: RuleInput {
            headers: &client_headers,
            query: uri.query(),
        },
        holder: holder.as_ref(),
    };
    let plan = admit::admit(session, ctx, caller, &request).await?;
    if let Some(account) = &mut ctx.account {
        account.overhead = before_body + received.elapsed();
        account.keep_prompt(&body);
    }
    // The client may have given up while its request waited, and a provider would bill it.
    check_connected(session)?;
    let query = uri.query().and_then(auth::upstream_query);
    if let Some(account) = &mut ctx.account {
        account.shows_attempts = client_headers.contains_key(ATTEMPTS_HEADER);
    }
    let outgoing = OutgoingRequest {
        endpoint,
        body: &body,
        facts: &facts,
        client_headers: &client_headers,
        // An `api-version` is for Azure only.
        query: query.as_deref().filter(|_| reader.named.is_none()),
        plan: &plan,
        held_at: holder.map(|holder| holder.object.endpoint),
        parsed: ParsedRequest::new(&ctx.live.bounds),
    };
    attempt::send_with_failover(session, ctx, &outgoing).await
}

pub(crate) fn invalid_body(problem: RequestBodyError) -> ErrorReply {
    let refusal = ErrorReply::new(ErrorReason::InvalidRequest, problem.to_string());
    refusal.param(problem.param())
}

/// Some clients probe the root path before their first request.
async fn root(session: &mut ServerSession, ctx: &RequestContext) -> Result<(), RequestError> {
    let body = Bytes::from_static(b"{\"service\":\"tyr\"}");
    answer::send_json(session, ctx, StatusCode::OK, &[], body).await
}

async fn wrong_method(
    session: &mut ServerSession,
    ctx: &RequestContext,
    allow: &'static str,
) -> Result<(), RequestError> {
    // Clients that prefer a WebSocket fall back to POST on this answer.
    let upgrade = session.req_header().headers.contains_key(UPGRADE);
    let refusal = if upgrade {
        ErrorReply::new(
            ErrorReason::UpgradeRefused,
            "protocol upgrades are not supported; use POST",
        )
    } else {
        let message = format!("this path accepts only {allow}");
        ErrorReply::new(ErrorReason::MethodNotAllowed, message)
    };
    record_refusal(
        ctx,
        refusal.reason,
        refusal.status(ctx.protocol).as_u16(),
        None,
    );
    answer::send_error(session, ctx, &refusal, Some(allow)).await
}

/// Sends the error reply if a response can still be sent. Returns true if the client has a complete
/// response.
async fn finish(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    ended: Result<Result<(), RequestError>, Box<dyn Any + Send>>,
) -> bool {
    let stop = match ended {
        Ok(Ok(())) => return true,
        Ok(Err(stop)) => stop,
        Err(_) => on_panic(session, ctx),
    };
    let sent = match stop {
        RequestError::Reply(refusal) => {
            let refusing = pin!(refuse(session, ctx, &refusal));
            match refusal.reason {
                ErrorReason::Overloaded => overload::charged(refusing).await,
                _ => refusing.await,
            }
        }
        other => Err(other),
    };
    if matches!(sent, Err(RequestError::ClientGone)) {
        settle(ctx, EndReason::ClientGone);
    }
    sent.is_ok()
}

async fn refuse(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    refusal: &ErrorReply,
) -> Result<(), RequestError> {
    let status = refusal.status(ctx.protocol).as_u16();
    record_refusal(ctx, refusal.reason, status, refusal.limit.as_deref());
    if let Some(account) = &mut ctx.account {
        account.status = status;
    }
    // A new connection for each refusal would add to the overload.
    if refusal.reason == ErrorReason::Overloaded && !refusal.close {
        body::discard_if_small(session).await;
    }
    // An unread body would be read as the next request.
    if !session.is_body_done() {
        session.set_keepalive(None);
    }
    let sent = answer::send_error(session, ctx, refusal, None).await;
    if sent.is_ok() && !session.is_body_done() {
        body::linger(session).await;
    }
    let attempts = ctx
        .account
        .as_ref()
        .map_or(0, |account| account.next_attempt() - 1);
    let end = match refusal.reason {
        ErrorReason::UpstreamTimeout => EndReason::Timeout,
        ErrorReason::Internal => EndReason::Panic,
        _ if ctx.account.is_none() => EndReason::Refused,
        // It could not be translated, and no provider got it.
        ErrorReason::InvalidRequest if attempts == 0 => EndReason::Refused,
        _ => EndReason::UpstreamError,
    };
    match &mut ctx.account {
        Some(account) => account.settle(end),
        None => {
            count_refused(ctx, status, end);
            export_refused(ctx, refusal, status, end);
        }
    }
    sent
}

/// Counts a request that ended before its admission. Admitted requests are
/// counted by their account.
fn count_refused(ctx: &RequestContext, status: u16, end: EndReason) {
    let Some(endpoint) = ctx.endpoint else {
        return;
    };
    let model = ctx.refused_model.as_deref().unwrap_or_default();
    ctx.services
        .metrics
        .series("", model)
        .request(&FinishedRequest {
            endpoint,
            status,
            end: end.as_str(),
            total: ctx.started.elapsed(),
            first_byte: None,
            overhead: None,
        });
}

/// Counts and logs a refusal, or a provider's error that is passed on. An admitted request has one
/// line in the access log, with the reason.
pub(crate) fn record_refusal(
    ctx: &RequestContext,
    reason: ErrorReason,
    status: u16,
    limit: Option<&str>,
) {
    let reason = reason.label();
    ctx.services.metrics.refusal(reason);
    if let Some(account) = &ctx.account {
        // Its line follows when it is settled.
        return account.note_refusal(reason, limit);
    }
    let key = ctx.key.as_deref();
    tracing::info!(
        target: "tyr::access",
        request_id = &*ctx.origin.request_id,
        record_id = &*ctx.origin.record_id,
        endpoint = ctx.endpoint.map(Endpoint::as_str),
        client = ctx.origin.client.map(tracing::field::display),
        key = key.map(|key| &*key.name),
        team = key.and_then(|key| key.team.as_deref()),
        user = ctx.user.as_deref(),
        model = ctx.refused_model.as_deref(),
        status,
        reason,
        limit,
        "refused"
    );
}

fn on_panic(session: &ServerSession, ctx: &mut RequestContext) -> RequestError {
    tracing::error!(request_id = %ctx.origin.request_id, "a request panicked");
    if let Some(account) = &mut ctx.account {
        account.end = EndReason::Panic;
    }
    let written = session.response_written();
    if written.is_some_and(|head| !head.status.is_informational()) {
        return RequestError::Abort;
    }
    ErrorReply::new(ErrorReason::Internal, "internal error of the gateway")
        .closing()
        .into()
}

fn settle(ctx: &mut RequestContext, end: EndReason) {
    if let Some(account) = &mut ctx.account {
        account.settle(end);
    }
}
