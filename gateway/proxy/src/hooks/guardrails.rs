//! Runs the guardrails on a request to a model. The relay checks the response.
//!
//! The request is checked for its first choice. If a guardrail refuses it there, it goes to the next choice
//! that is exempt from that guardrail. `attempt` checks it again for a fallback with other guardrails.

use std::sync::Arc;

use bytes::Bytes;
use cluster_store::Phase;
use gateway_content::checker::Direction;
use pingora_core::protocols::http::ServerSession;
use policy::Reservation;

use super::{Flow, HookResult, content, limits};
use crate::content::guardrails::Guardrails;
use crate::provider::outcome::error::KEPT_BY_GUARDRAIL;
use crate::reply::error_reply::ErrorReply;
use crate::settlement::guard::RequestGuard;
use crate::state::request::ProxyRequest;
use crate::state::request_error::{RequestError, until_disconnect};

pub(super) async fn check_request(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    let call = request.ctx.call()?;
    let Some(guardrails) = Guardrails::choose(&call, &request.model.facts()?.model)? else {
        return Ok(Flow::Continue);
    };
    request.ctx.guardrails = Some(guardrails.clone());
    let mut reservation = None;
    let checked = check_choices(session, request, &guardrails, &mut reservation).await;
    if let Some(mut reservation) = reservation {
        let now = call.services.clock.now();
        if checked.is_ok() {
            reservation.release(now);
            call.services.queues.wake();
        } else {
            reservation.leave_choice(false, now);
            let guard = request.guard.insert(Box::new(RequestGuard::new(call)));
            guard.admit(reservation);
            guard.outcome.model = Some(guardrails.model.clone());
            guard.outcome.charge.requests = 1;
        }
    }
    let body = checked?;
    guardrails.note_admission();
    request.model.unchecked_body = guardrails
        .depend_on_destination()
        .then(|| request.model.body.clone());
    if body == request.model.body {
        return Ok(Flow::Continue);
    }
    if request.model.unchecked_body.is_some() {
        request.ctx.hold_bytes(body.len())?;
    }
    request.model.body = body;
    content::parse(session, request).await
}

/// Returns the checked body for the first model whose guardrails pass it, and drops the models before it.
async fn check_choices(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
    guardrails: &Arc<Guardrails>,
    reservation: &mut Option<Reservation>,
) -> Result<Bytes, RequestError> {
    loop {
        if let Some(choice) = request
            .model
            .route
            .as_ref()
            .and_then(|route| route.choices.first())
        {
            guardrails.set_destination(
                &request
                    .ctx
                    .live
                    .destination(choice.model)
                    .upstream
                    .config
                    .name,
            );
        }
        let checked = match guardrails.known_refusal() {
            Some(refusal) => Err(refusal),
            None => {
                // Reserve before calling an external guardrail, which may charge for each check. It then
                // sees only requests within their limits, and a blocked request still counts as a request.
                if reservation.is_none() && guardrails.calls_a_service(Direction::Request) {
                    *reservation = Some(limits::try_reserve(session, request).await?);
                }
                let _checking = request.ctx.origin.timeline.during(Phase::Guardrails);
                let model = &request.model;
                let facts = model.facts()?;
                let checking = guardrails.check_model_request(
                    &model.headers,
                    facts,
                    model.body.clone(),
                    Some(&facts.index),
                );
                until_disconnect(session, checking).await?
            }
        };
        let route = request
            .model
            .route
            .as_mut()
            .ok_or_else(ErrorReply::internal)?;
        if checked.is_ok() || route.choices.len() <= 1 || !guardrails.depend_on_destination() {
            return Ok(checked?);
        }
        let (ctx, refused) = (&request.ctx, route.choices.remove(0));
        ctx.origin
            .skip_choice(&ctx.live.policy, refused.model, KEPT_BY_GUARDRAIL);
    }
}
