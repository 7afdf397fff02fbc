//! Requests whose response is a short document, which is read before the client gets it.

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Response, header};
use pingora_core::protocols::http::ServerSession;

use crate::endpoints::objects::{self, ClientHead, ObjectAccount, ObjectResponse};
use crate::intake::route::ObjectRequest;
use crate::provider::side_call::SideTargets;
use crate::provider::upstream_response::Body;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::context::RequestContext;
use crate::state::held_bytes::{self, HeldBytes};
use crate::state::request_error::RequestError;
use gateway_net::encoding::Coding;

/// The maximum size of a response, in bytes. A batch may list an error for each of its requests.
const DOCUMENT_MAX: usize = 16 * 1024 * 1024;

/// Sends a client's request to the provider and reads the whole response, which may be an error to pass on.
pub(super) async fn exchange(
    ctx: &RequestContext,
    targets: &SideTargets,
    client: &ClientHead,
    request: &ObjectRequest,
    body: Bytes,
) -> Result<ObjectResponse<Bytes>, ErrorReply> {
    let sent = objects::send(ctx, targets, client, request, body).await?;
    let response = read_whole(ctx, &sent.account, sent.response, DOCUMENT_MAX).await?;
    Ok(ObjectResponse {
        account: sent.account,
        attempts: sent.attempts,
        response,
    })
}

/// Reads and decodes a response of at most `most` bytes.
pub(crate) async fn read_whole(
    ctx: &RequestContext,
    account: &ObjectAccount,
    response: Response<Body>,
    most: usize,
) -> Result<Response<Bytes>, ErrorReply> {
    let mut held = HeldBytes::new(&ctx.services);
    let lost = |why: &str| {
        let provider = &account.targets.upstream().config.name;
        let message = format!("provider '{provider}': {why}");
        ErrorReply::new(ErrorReason::UpstreamFailed, message)
    };
    let (mut parts, mut body) = response.into_parts();
    let mut document = BytesMut::new();
    let idle = account.targets.upstream().config.timeouts.idle;
    loop {
        let frame = tokio::time::timeout(idle, body.frame()).await;
        let Some(frame) = frame.map_err(|_| lost("the response stalled"))? else {
            break;
        };
        let frame = frame.map_err(|_| lost("the response broke off"))?;
        let data = frame.into_data().unwrap_or_default();
        document.extend_from_slice(&data);
        // Refuse for lack of memory only above `DOCUMENT_MAX`. A shorter response may be the only record
        // of a new batch.
        if document.len() > DOCUMENT_MAX && !held.add(data.len()) {
            return Err(held_bytes::refusal());
        }
        if document.len() > most {
            return Err(lost("the response is too long"));
        }
    }
    let coding = parts.headers.remove(header::CONTENT_ENCODING);
    let coding = Coding::parse(coding.as_ref().map(HeaderValue::as_bytes));
    let decoded = coding.map(|coding| coding.decode(&document.freeze(), most as u64));
    match decoded {
        Some(Ok(document)) => Ok(Response::from_parts(parts, document)),
        _ => Err(lost("the response cannot be decoded")),
    }
}

/// Sends a provider's response, which has been read completely, to the client.
pub(super) async fn reply(
    session: &mut ServerSession,
    ctx: &RequestContext,
    account: &ObjectAccount,
    answer: Response<Bytes>,
) -> Result<(), RequestError> {
    let (mut parts, document) = answer.into_parts();
    let length = HeaderValue::from(document.len());
    parts.headers.insert(header::CONTENT_LENGTH, length);
    let response = Response::from_parts(parts, Body::Whole(Some(document)));
    objects::relay(session, ctx, response, account, None, |_: &_| {}).await
}
