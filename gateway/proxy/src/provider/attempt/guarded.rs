//! Gives each choice the request that its guardrails let pass.
//!
//! The hooks have checked the request for one provider. With `except_providers`, other guardrails may
//! apply to the next choice. Its request is then checked anew, from the client's own body, and only when
//! its turn comes: as long as an exempt provider responds, no service sees the text.

use cluster_store::Phase;
use gateway_protocol::request::{BodyReader, PathModel, Separator};
use pingora_core::protocols::http::ServerSession;

use super::{AttemptError, AttemptResult, ChoiceTarget, changed};
use crate::intake::body;
use crate::provider::translate::OutgoingRequest;
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};
use crate::settlement::account::RequestAccount;
use crate::state::context::RequestContext;
use crate::state::offload::Offload;
use crate::state::request_error::{RequestError, until_disconnect};

static SCANNERS: Offload = Offload::new();

pub(super) async fn try_choice(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    target: ChoiceTarget<'_>,
) -> Result<AttemptResult, RequestError> {
    let guardrails = ctx.guardrails.clone().ok_or_else(ErrorReply::internal)?;
    let headers = outgoing.client_headers;
    guardrails.set_destination(&target.upstream.config.name);
    if let Some(refusal) = guardrails.known_refusal() {
        return Ok(Err(AttemptError::Guardrail(Box::new(refusal))));
    }
    let body = match outgoing
        .unchecked_body
        .filter(|_| guardrails.differ_from_admission())
    {
        Some(body) => {
            let _checking = ctx.origin.timeline.during(Phase::Guardrails);
            let checking = Box::pin(guardrails.check_model_request(
                headers,
                outgoing.facts,
                body.clone(),
                None,
            ));
            match until_disconnect(session, checking).await? {
                Ok(body) => Some(body).filter(|body| body != outgoing.body),
                Err(refusal) => return Ok(Err(AttemptError::Guardrail(Box::new(refusal)))),
            }
        }
        None => None,
    };
    let facts;
    let outgoing = match &body {
        Some(body) => {
            ctx.hold_bytes(body.len())?;
            let reader = body_reader(ctx, outgoing)?;
            let copy = body.clone();
            facts = SCANNERS
                .run_if_large(body.len(), move || reader.facts(&copy))
                .await
                .map_err(invalid_body)?;
            let added_bytes = facts
                .prompt_bytes
                .saturating_sub(outgoing.facts.prompt_bytes);
            if added_bytes > 0 && !account.reserve_longer_prompt(added_bytes).await {
                return Ok(Err(AttemptError::Guardrail(Box::new(no_room()))));
            }
            &OutgoingRequest {
                body,
                facts: &facts,
                ..*outgoing
            }
        }
        None => outgoing,
    };
    account.replace_copied_request(outgoing.body, &outgoing.facts.index);
    guardrails.observe_request(headers, outgoing.body);
    changed::try_choice(session, ctx, account, outgoing, target).await
}

fn body_reader(
    ctx: &RequestContext,
    outgoing: &OutgoingRequest<'_>,
) -> Result<BodyReader, ErrorReply> {
    let headers = outgoing.client_headers;
    let form = body::is_form(headers).then(|| Separator::read(headers));
    Ok(BodyReader {
        endpoint: outgoing.endpoint,
        named: Some(PathModel {
            name: outgoing.facts.model.clone(),
            stream: outgoing.facts.stream,
        }),
        form: form.transpose().map_err(invalid_body)?,
        max_depth: ctx.live.bounds.max_json_depth,
    })
}

fn no_room() -> ErrorReply {
    let message = "guardrails have made the request longer than a strict limit allows";
    ErrorReply::new(ErrorReason::GuardrailBlocked, message)
}
