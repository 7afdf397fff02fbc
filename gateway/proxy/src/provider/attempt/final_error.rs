//! What the client receives when every attempt has failed.

use std::sync::Arc;
use std::time::Instant;

use gateway_net::clock;
use gateway_net::upstream::Upstream;
use policy::ModelId;

use crate::content::inspection;
use crate::provider::outcome::error::AttemptError;
use crate::provider::translate::OutgoingRequest;
use crate::provider::upstream_response::{Body, UpstreamResponse};
use crate::settlement::account::RequestAccount;
use crate::state::context::RequestContext;
use crate::state::request_error::RequestError;

/// An upstream choice whose attempts have all failed.
pub(super) struct FailedChoice {
    pub model: ModelId,
    pub failure: AttemptError,
    pub upstream: Arc<Upstream>,
    pub deadline: Instant,
}

/// The gateway's own reply, for a failure without a response in the client's protocol.
fn error_reply(
    account: &RequestAccount,
    failure: AttemptError,
    upstream: &Upstream,
) -> RequestError {
    let running = account.has_timed_out();
    let name = &upstream.config.name;
    let mut reply = match failure {
        AttemptError::ErrorResponse(error) => error.into_reply(name),
        other => other.reply(name),
    };
    if running {
        reply.should_retry = Some(false);
    }
    RequestError::Reply(Box::new(reply))
}

/// What the client receives after the last attempt: the provider's own error if
/// it may be shown, else an error reply.
pub(crate) async fn final_response(
    ctx: &RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    last: FailedChoice,
) -> Result<UpstreamResponse, RequestError> {
    let FailedChoice {
        model,
        mut failure,
        upstream,
        deadline,
    } = last;
    let outcome = failure.outcome();
    account.set_final_outcome(outcome);
    // Point the guardrails back at the failed provider. They may have been set for a later, skipped one.
    if let Some(guardrails) = &ctx.guardrails {
        guardrails.set_destination(&upstream.config.name);
    }
    let endpoint = outgoing.endpoint;
    let is_translated = outgoing.is_translated_for(ctx.live.destination(model));
    // Run the guardrails on the error, unless the relay will do so for an untranslated stream.
    if let AttemptError::ErrorResponse(error) = &mut failure
        && (is_translated || error.stream.is_none())
    {
        inspection::errors::check(ctx, error).await;
    }
    if is_translated {
        return Err(error_reply(account, failure, &upstream));
    }
    // A provider may still run a timed-out attempt, and would bill a retry too.
    let running = account.has_timed_out();
    let as_it_is = |(parts, body)| UpstreamResponse {
        parts,
        body,
        upstream: upstream.clone(),
        content_by: None,
        hide_usage: false,
        endpoint,
        translation: None,
        vector_encoding: None,
        deadline,
        head_at: clock::monotonic(),
    };
    if let AttemptError::Broken(broken) = &mut failure
        && let Some(response) = broken.unsent.take()
    {
        return Ok(as_it_is(response));
    }
    let error = match failure {
        AttemptError::ErrorResponse(mut error) => match error.stream.take() {
            // The error came inside a stream, so relay that stream unchanged.
            Some(stream) => return Ok(as_it_is(stream)),
            None => error,
        },
        other => return Err(error_reply(account, other, &upstream)),
    };
    let (parts, body) = error
        .into_response(&upstream.config.name, !running)
        .map_err(RequestError::Reply)?;
    if let Some(reason) = outcome.reason {
        account.guard.refuse(reason, None);
    }
    Ok(as_it_is((parts, Body::Whole(Some(body)))))
}
