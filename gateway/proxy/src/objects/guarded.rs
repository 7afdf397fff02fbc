//! Guardrails on files, batches, conversations and stored responses.

use bytes::Bytes;
use gateway_content::body::Format;
use gateway_content::checker::Direction;
use gateway_protocol::event_stream;
use http::{Response, header};
use pingora_core::protocols::http::ServerSession;

use crate::context::RequestContext;
use crate::objects::ObjectAccount;
use crate::request_error::{RequestError, until_disconnect};
use crate::upstream_response::Body;

/// The largest download that can be checked. Nothing of it is sent before all has passed.
const DOWNLOAD_MAX: usize = 256 * 1024 * 1024;

/// Reads the body of a request, and returns it as the guardrails let it pass.
pub(crate) async fn read_body(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
) -> Result<Bytes, RequestError> {
    let body = crate::body::read(session, ctx).await?;
    let Some(guardrails) = ctx.guardrails.as_ref().filter(|_| !body.is_empty()) else {
        return Ok(body);
    };
    let format = crate::inspection::format_of(&session.req_header().headers)?;
    Ok(until_disconnect(
        session,
        Box::pin(guardrails.check(Direction::Request, &format, body)),
    )
    .await??)
}

/// Returns a response as the guardrails let it pass.
pub(crate) async fn check_response(
    ctx: &RequestContext,
    account: &ObjectAccount,
    response: Response<Body>,
) -> Result<Response<Body>, crate::error_reply::ErrorReply> {
    let Some(guardrails) = ctx
        .guardrails
        .as_ref()
        .filter(|it| it.checks(Direction::Response) && response.status().is_success())
    else {
        return Ok(response);
    };
    let (mut parts, body) = crate::batches::read_whole(ctx, account, response, DOWNLOAD_MAX)
        .await?
        .into_parts();
    let format = if event_stream::is_labelled(&parts.headers) {
        Format::Events
    } else {
        Format::Document
    };
    let body = guardrails.check(Direction::Response, &format, body).await?;
    parts
        .headers
        .insert(header::CONTENT_LENGTH, body.len().into());
    Ok(Response::from_parts(parts, Body::Whole(Some(body))))
}
