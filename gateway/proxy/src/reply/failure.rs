//! Ends a request that was refused, has failed or has panicked.

use std::pin::pin;

use bytes::Bytes;
use cluster_store::EndReason;
use gateway_protocol::ErrorReason;
use pingora_core::protocols::http::ServerSession;
use pingora_core::{Error, ErrorType};

use crate::intake::{body, overload};
use crate::reply::error_reply::{ErrorReply, truncated_name};
use crate::reply::{early_head, response};
use crate::settlement::guard::RequestGuard;
use crate::state::request::ProxyRequest;
use crate::state::request_error::{Flow, RequestError};

/// Sends the error reply if a phase of a request failed or panicked. Fails if the connection must be closed.
pub(crate) async fn conclude(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
    result: std::thread::Result<Result<Flow, RequestError>>,
) -> pingora_core::Result<Flow> {
    let error = match result {
        Ok(Ok(flow)) => return Ok(flow),
        Ok(Err(error)) => error,
        Err(_) => on_panic(session, request),
    };
    // Boxed, so that successful requests do not carry its state.
    if Box::pin(respond(session, request, error)).await {
        Ok(Flow::Responded)
    } else {
        Error::err(ErrorType::ConnectionClosed)
    }
}

/// Sends the error reply, if a response can still be sent. Returns false if the client has no
/// complete response, so that the connection must be closed.
async fn respond(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
    error: RequestError,
) -> bool {
    request.model.body = Bytes::new();
    request.model.unchecked_body = None;
    request.model.cache_fill = None;
    request.ctx.release_bytes();
    match error {
        RequestError::Reply(reply) if reply.reason == ErrorReason::Overloaded => {
            // Logging and recording are much of a refusal's cost, so they count towards the thread's time
            // budget for refusals.
            overload::charged(pin!(async {
                let is_sent = refuse(session, request, &reply).await;
                request.finish();
                is_sent
            }))
            .await
        }
        RequestError::Reply(reply) => refuse(session, request, &reply).await,
        RequestError::ClientGone => {
            set_end(request, EndReason::ClientGone);
            false
        }
        RequestError::Abort => false,
    }
}

/// Returns the error for a request whose task has panicked.
fn on_panic(session: &ServerSession, request: &mut ProxyRequest) -> RequestError {
    tracing::error!(request_id = %request.ctx.origin.request_id, "a request panicked");
    set_end(request, EndReason::Panic);
    if early_head::is_sent(session) {
        RequestError::Abort
    } else {
        ErrorReply::internal().into()
    }
}

fn set_end(request: &mut ProxyRequest, end: EndReason) {
    if let Some(guard) = request.guard() {
        guard.set_end(end);
    }
}

async fn refuse(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
    reply: &ErrorReply,
) -> bool {
    note_refusal(request, reply);
    // Keep the connection reusable, because a new connection for each refusal would add to the overload.
    if reply.reason == ErrorReason::Overloaded && !reply.close {
        body::discard_if_small(session).await;
    }
    // Close the connection if the body is unread, because its bytes would be read as the next request.
    if !session.is_body_done() || reply.close {
        session.set_keepalive(None);
    }
    // Build the head while the reservation still exists for the rate-limit headers. Then settle before the
    // client can retry.
    let (head, error) = response::error_parts(&request.ctx, request.account.as_deref(), reply);
    request.settle();
    let sent = match request
        .ctx
        .endpoint
        .filter(|_| early_head::is_sent(session))
    {
        Some(endpoint) => {
            let event = early_head::error_event(endpoint, &request.ctx.origin.request_id, &error);
            let trailer = gateway_protocol::error_trailer(endpoint, &event, None);
            let end = [&event[..], trailer.unwrap_or_default().as_bytes()].concat();
            response::write_body(session, end.into(), true).await
        }
        None => response::send_whole(session, head, error).await,
    };
    if sent.is_ok() && !session.is_body_done() {
        // Report the request first, because discarding its body must not count as its duration.
        request.finish();
        body::linger(session).await;
    }
    sent.is_ok()
}

fn note_refusal(request: &mut ProxyRequest, reply: &ErrorReply) {
    let is_sent = request
        .account
        .as_ref()
        .is_some_and(|it| it.next_attempt() > 1);
    let of_attempt = request.account.as_ref().map(|it| it.outcome().end);
    let guard = match &mut request.account {
        Some(account) => &mut account.guard,
        None => request.guard.get_or_insert_with(|| {
            let mut guard = Box::new(RequestGuard::for_request(&request.ctx));
            let facts = request.model.facts.as_ref();
            guard.outcome.model = facts.map(|facts| truncated_name(&facts.model));
            guard
        }),
    };
    guard.outcome.guardrails.clone_from(&request.ctx.guardrails);
    guard.refuse(reply.reason, reply.limit.as_deref());
    if matches!(
        reply.reason,
        ErrorReason::Unauthenticated | ErrorReason::NoUser | ErrorReason::NotReady
    ) {
        guard.outcome.detail = Some(reply.message.to_string());
    }
    guard
        .outcome
        .refusing_limit
        .clone_from(&reply.refusing_limit);
    guard.status = reply.status(request.ctx.protocol).as_u16();
    guard.end = match reply.reason {
        ErrorReason::UpstreamTimeout if of_attempt.is_none() => EndReason::Timeout,
        ErrorReason::Internal => EndReason::Panic,
        ErrorReason::GuardrailBlocked => EndReason::Refused,
        _ if !guard.is_admitted() => EndReason::Refused,
        // No attempt was sent, because the request could not be translated for any provider.
        ErrorReason::InvalidRequest if !is_sent => EndReason::Refused,
        _ => of_attempt
            .filter(|end| *end != EndReason::Success)
            .unwrap_or(EndReason::UpstreamError),
    };
}
