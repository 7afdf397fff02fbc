//! What the client receives when every attempt has failed.

use std::sync::Arc;
use std::time::Instant;

use gateway_net::clock;
use gateway_net::upstream::Upstream;

use crate::attempt::{Body, OutgoingRequest, UpstreamResponse};
use crate::attempt_error::AttemptError;
use crate::context::RequestContext;
use crate::request_error::RequestError;
use crate::settle::RequestAccount;

/// What the client receives after the last attempt at a provider with another protocol.
fn translated_error(
    ctx: &RequestContext,
    failure: AttemptError,
    upstream: &Upstream,
) -> RequestError {
    let running = (ctx.account.as_ref()).is_some_and(RequestAccount::has_timed_out);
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
pub(crate) fn final_response(
    ctx: &RequestContext,
    outgoing: &OutgoingRequest<'_>,
    model: policy::ModelId,
    (failure, upstream, deadline): (AttemptError, Arc<Upstream>, Instant),
) -> Result<UpstreamResponse, RequestError> {
    let endpoint = outgoing.endpoint;
    if outgoing.provider_endpoint(ctx.live.policy.model(model), &upstream) != endpoint {
        return Err(translated_error(ctx, failure, &upstream));
    }
    // A provider may still run a timed-out attempt, and would bill a retry too.
    let running = ctx
        .account
        .as_ref()
        .is_some_and(RequestAccount::has_timed_out);
    let reason = failure.reason();
    let as_it_is = |(parts, body)| UpstreamResponse {
        parts,
        body,
        upstream: upstream.clone(),
        active: None,
        hide_usage: false,
        endpoint,
        translation: None,
        deadline,
        head_at: clock::monotonic(),
    };
    let error = match failure {
        AttemptError::ErrorResponse(mut error) => match error.stream.take() {
            // The client finds the error in the stream.
            Some(stream) => return Ok(as_it_is(stream)),
            None => error,
        },
        AttemptError::StreamLost(stream) => return Ok(as_it_is(*stream)),
        other => {
            let mut reply = other.reply(&upstream.config.name);
            if running {
                reply.should_retry = Some(false);
            }
            return Err(RequestError::Reply(Box::new(reply)));
        }
    };
    let (parts, body) = error
        .into_response(&upstream.config.name, !running)
        .map_err(RequestError::Reply)?;
    if let Some(reason) = reason {
        crate::pipeline::record_refusal(ctx, reason, parts.status.as_u16(), None);
    }
    Ok(as_it_is((parts, Body::Whole(Some(body)))))
}
