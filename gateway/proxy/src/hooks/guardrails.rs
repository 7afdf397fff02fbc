//! Runs the guardrails on a request to a model. The relay runs those on its response.

use gateway_content::body::Unchecked;
use gateway_content::checker::Direction;
use gateway_protocol::Endpoint;
use gateway_protocol::request::OutputModality;
use pingora_core::protocols::http::ServerSession;
use policy::BillingUnit;

use super::{Flow, HookResult, content, limits};
use crate::guard::RequestGuard;
use crate::guardrails::Guardrails;
use crate::request::ProxyRequest;
use crate::request_error::until_disconnect;

pub(super) async fn check_request(
    session: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    let (call, facts) = (request.ctx.call()?, request.model.facts()?);
    let Some(guardrails) = Guardrails::choose(&call, &facts.model)? else {
        return Ok(Flow::Continue);
    };
    request.ctx.guardrails = Some(guardrails.clone());
    if call.endpoint == Endpoint::Realtime {
        guardrails.allow(Direction::Request, Unchecked::Realtime)?;
        guardrails.allow(Direction::Response, Unchecked::Realtime)?;
        return Ok(Flow::Continue);
    }
    // Refused before it is paid for.
    if facts.answer != OutputModality::Text
        || matches!(
            call.endpoint.unit(),
            BillingUnit::Image | BillingUnit::Character
        )
    {
        guardrails.allow(Direction::Response, Unchecked::Media)?;
    }

    // A service may charge for each check. So it sees only requests within their limits, and one that
    // it blocks counts as a request.
    let reservation = match guardrails.calls_a_service(Direction::Request) {
        true => Some(limits::try_reserve(session, request).await?),
        false => None,
    };
    let format = crate::inspection::format_of(&request.model.headers)?;
    let checking = guardrails
        .inspect(Direction::Request, &format)
        .check_indexed(&request.model.body, &facts.index);
    let checked = until_disconnect(session, checking)
        .await
        .and_then(|it| Ok(it?));
    if let Some(mut reservation) = reservation {
        let now = call.services.clock.now();
        if checked.is_ok() {
            reservation.release(now);
            call.services.queues.wake();
        } else {
            reservation.leave_choice(false, now);
            let guard = request.guard.insert(Box::new(RequestGuard::new(call)));
            guard.admit(reservation);
            guard.outcome.model = Some(facts.model.clone());
            guard.outcome.charge.requests = 1;
        }
    }
    let body = checked?;
    if body == request.model.body {
        return Ok(Flow::Continue);
    }
    request.model.body = body;
    content::parse(session, request).await
}
