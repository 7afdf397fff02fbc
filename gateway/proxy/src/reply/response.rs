//! Writes response heads and bodies to the client.

use std::future::Future;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use gateway_net::clock;
use gateway_protocol::{ClientProtocol, event_stream};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Version};
use pingora::http::ResponseHeader;
use pingora_core::protocols::http::ServerSession;
use policy::Timestamp;

use crate::intake::headers;
use crate::intake::headers::ATTEMPTS_HEADER;
use crate::reply::error_reply::ErrorReply;
use crate::settlement::account::RequestAccount;
use crate::state::context::RequestContext;
use crate::state::request_error::RequestError;
use gateway_protocol::limit_headers;

/// The cost of a request in US dollars.
pub(crate) const COST: HeaderName = HeaderName::from_static("x-tyr-cost-usd");

const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// Builds the head of a relayed response. `account` is `None` for requests about stored objects. The
/// provider's head is not reused, because one received over HTTP/2 cannot be written to an HTTP/1 client.
pub(crate) fn relayed_head(
    session: &ServerSession,
    account: Option<&RequestAccount>,
    parts: &http::response::Parts,
    events: bool,
    ctx: &RequestContext,
    now: Timestamp,
) -> Option<ResponseHeader> {
    let mut head = HeaderMap::with_capacity(24);
    // Copy the values for a stream, because a clone would keep the provider's whole head in memory.
    let own = |value: &HeaderValue| {
        if events {
            HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
        } else {
            value.clone()
        }
    };
    let has_client_credential = account.is_some_and(|account| account.has_client_credential);
    for (name, value) in headers::towards_client(&parts.headers, has_client_credential) {
        head.append(name.clone(), own(value));
    }
    if let Some(id) = headers::upstream_request_id(&parts.headers) {
        head.insert(headers::UPSTREAM_REQUEST_ID, own(id));
    }
    if events {
        // Proxies in front must neither cache nor buffer events.
        head.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        head.insert("x-accel-buffering", HeaderValue::from_static("no"));
        if !event_stream::is_labelled(&parts.headers) {
            let events = HeaderValue::from_static("text/event-stream");
            head.insert(header::CONTENT_TYPE, events);
        }
    }
    if !parts.status.is_success() {
        for name in ["retry-after", "retry-after-ms", "x-should-retry"] {
            if let Some(value) = parts.headers.get(name) {
                head.insert(name, value.clone());
            }
        }
    }
    let length = parts
        .headers
        .get(header::CONTENT_LENGTH)
        .filter(|_| !events);
    frame(&mut head, parts.status, session, length.cloned());
    request_ids(&mut head, ctx)?;
    if let Some(account) = account {
        account_headers(&mut head, account, ctx, now)?;
    }
    ctx.cross_origin.insert(&mut head)?;
    Some(with_status(parts.status, head))
}

/// Builds a response head without Pingora's map of header spellings, which saves an allocation.
pub(crate) fn with_status(status: StatusCode, headers: HeaderMap) -> ResponseHeader {
    let (mut parts, ()) = http::Response::new(()).into_parts();
    parts.status = status;
    parts.headers = headers;
    parts.into()
}

/// Adds the headers that report rate limits, attempts, ignored fields, cost and a clamped output bound.
fn account_headers(
    head: &mut HeaderMap,
    account: &RequestAccount,
    ctx: &RequestContext,
    now: Timestamp,
) -> Option<()> {
    if let Some(reservation) = account.reservation() {
        limit_headers::insert(head, reservation, ctx.protocol, now)?;
    }
    if let Some(attempts) = account.shown_attempts() {
        head.insert(ATTEMPTS_HEADER, attempts.try_into().ok()?);
    }
    if let Some(ignored) = &account.ignored {
        head.insert("x-tyr-ignored", HeaderValue::from_str(ignored).ok()?);
    }
    if account.is_count_estimated {
        head.insert("x-tyr-estimated", HeaderValue::from_static("true"));
    }
    if let Some(cost) = account.known_cost() {
        head.insert(COST, cost.to_decimal().try_into().ok()?);
    }
    if let Some(clamp) = account.clamp() {
        head.insert("x-tyr-clamped", clamp.into());
    }
    Some(())
}

/// Sets `content-length` if it is known, else chunked encoding. HTTP/2 has its
/// own framing, and HTTP/1.0 ends a body by closing the connection.
fn frame(
    head: &mut HeaderMap,
    status: StatusCode,
    session: &ServerSession,
    length: Option<HeaderValue>,
) {
    // Responses with the status 204 or 304 have no body, and so no transfer coding (RFC 9112, section 6.1).
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        return;
    }
    if let Some(length) = length {
        head.insert(header::CONTENT_LENGTH, length);
    } else if !session.is_http2() && session.req_header().version == Version::HTTP_11 {
        let chunked = HeaderValue::from_static("chunked");
        head.insert(header::TRANSFER_ENCODING, chunked);
    }
}

/// Adds the headers with the request's ids, its timing, its cache status and its prompt version.
fn request_ids(head: &mut HeaderMap, ctx: &RequestContext) -> Option<()> {
    let request = HeaderValue::from_str(&ctx.origin.request_id).ok()?;
    head.insert(headers::REQUEST_ID, request.clone());
    head.insert(headers::ANTHROPIC_REQUEST_ID, request);
    if ctx.origin.record_id != ctx.origin.request_id {
        let record = HeaderValue::from_str(&ctx.origin.record_id).ok()?;
        head.insert("x-tyr-record-id", record);
    }
    let timing = ctx.origin.timeline.server_timing(clock::monotonic());
    head.append(SERVER_TIMING, timing.try_into().ok()?);
    if let Some(status) = ctx.cache_status {
        head.insert(header::CACHE_STATUS, HeaderValue::from_static(status));
    }
    if let Some(prompt) = &ctx.prompt {
        head.insert(
            crate::intake::headers::PROMPT,
            HeaderValue::from_str(prompt).ok()?,
        );
    }
    Some(())
}

/// Writes a head. `None` stands for one that could not be built; the connection is then closed.
pub(crate) async fn write_head(
    session: &mut ServerSession,
    head: Option<ResponseHeader>,
) -> Result<(), RequestError> {
    let head = head.ok_or(RequestError::Abort)?;
    let stall = session.get_write_timeout();
    with_write_timeout(stall, pin!(session.write_response_header(Box::new(head)))).await
}

/// Writes a subrequest's response head to the client, with the framing that its connection needs.
pub(crate) async fn pass_head(
    session: &mut ServerSession,
    head: ResponseHeader,
) -> Result<(), RequestError> {
    let mut head = http::response::Parts::from(head);
    head.headers.remove(header::TRANSFER_ENCODING);
    let length = head.headers.remove(header::CONTENT_LENGTH);
    frame(&mut head.headers, head.status, session, length);
    write_head(session, Some(head.into())).await
}

/// Writes a part of a body, and its end when `end` is set.
pub(crate) async fn write_body(
    session: &mut ServerSession,
    bytes: Bytes,
    end: bool,
) -> Result<(), RequestError> {
    let stall = session.get_write_timeout();
    with_write_timeout(stall, pin!(session.write_response_body(bytes, end))).await
}

/// Waits for a write for at most `stall`. Pingora limits only writes of body
/// parts; writing a head or the end of a body could otherwise block forever.
async fn with_write_timeout(
    stall: Option<Duration>,
    write: Pin<&mut impl Future<Output = pingora_core::Result<()>>>,
) -> Result<(), RequestError> {
    match clock::lazy_timeout(|| stall.unwrap_or(Duration::MAX), write).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(RequestError::ClientGone),
    }
}

/// Sends a complete JSON response of the gateway itself.
pub(crate) async fn send_json(
    session: &mut ServerSession,
    ctx: &RequestContext,
    body: Bytes,
) -> Result<(), RequestError> {
    send_whole(
        session,
        own_head(ctx, None, StatusCode::OK, &[], &body),
        body,
    )
    .await
}

pub(crate) async fn send_whole(
    session: &mut ServerSession,
    head: Option<ResponseHeader>,
    body: Bytes,
) -> Result<(), RequestError> {
    let bodiless = session.req_header().method == http::Method::HEAD;
    let body = if bodiless { Bytes::new() } else { body };
    write_head(session, head).await?;
    write_body(session, body, true).await
}

fn own_head(
    ctx: &RequestContext,
    account: Option<&RequestAccount>,
    status: StatusCode,
    extra: &[(HeaderName, String)],
    body: &Bytes,
) -> Option<ResponseHeader> {
    let mut head = HeaderMap::with_capacity(16);
    let json = HeaderValue::from_static("application/json");
    head.insert(header::CONTENT_TYPE, json);
    head.insert(header::CONTENT_LENGTH, body.len().into());
    request_ids(&mut head, ctx)?;
    for (name, value) in extra {
        head.insert(name, HeaderValue::from_str(value).ok()?);
    }
    if let Some(account) = account {
        if let Some(attempts) = account.shown_attempts() {
            head.insert(ATTEMPTS_HEADER, attempts.try_into().ok()?);
        }
        if let Some(reservation) = account.reservation() {
            limit_headers::insert(&mut head, reservation, ctx.protocol, ctx.started_at)?;
        }
    }
    ctx.cross_origin.insert(&mut head)?;
    Some(with_status(status, head))
}

/// Returns the head and body of an error reply in the client's protocol.
pub(crate) fn error_parts(
    ctx: &RequestContext,
    account: Option<&RequestAccount>,
    reply: &ErrorReply,
) -> (Option<ResponseHeader>, Bytes) {
    let for_agent = ctx.origin.agent.and_then(|agent| reply.for_agent(agent));
    let reply = for_agent.as_ref().unwrap_or(reply);
    let mut extra = reply.headers();
    if reply.reason == crate::reply::error_reply::ErrorReason::Unauthenticated
        && ctx.protocol == ClientProtocol::OpenAi
    {
        extra.push((header::WWW_AUTHENTICATE, "Bearer".to_owned()));
    }
    let body = reply.body(ctx.protocol, &ctx.origin.request_id);
    let head = own_head(ctx, account, reply.status(ctx.protocol), &extra, &body);
    (head, body)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// A request over a connection that holds `room` bytes until they are read.
    async fn request(room: usize) -> (ServerSession, DuplexStream) {
        let (mut client, server) = tokio::io::duplex(room);
        let wire = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
        client.write_all(wire).await.unwrap();
        let mut session = ServerSession::new_http1(Box::new(server));
        session.read_request().await.unwrap();
        session.set_write_timeout(Some(Duration::from_secs(60)));
        (session, client)
    }

    fn head() -> Option<ResponseHeader> {
        let mut head = ResponseHeader::build(200, None).unwrap();
        head.insert_header(header::TRANSFER_ENCODING, "chunked")
            .unwrap();
        head.insert_header("x-long", "x".repeat(100)).unwrap();
        Some(head)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_no_head_or_no_end_has_left() {
        let (mut session, _client) = request(64).await;
        let written = write_head(&mut session, head()).await;
        assert!(
            matches!(written, Err(RequestError::ClientGone)),
            "{written:?}"
        );

        let (mut session, mut client) = request(1000).await;
        write_head(&mut session, head()).await.unwrap();
        // Fills the connection to its last byte: `3E1`, the data, two line ends.
        let mut read = vec![0; 1000];
        let body = Bytes::from(vec![b'x'; 0x3e1]);
        let (_, written) = tokio::join!(
            client.read(&mut read),
            write_body(&mut session, body, false)
        );
        written.unwrap();
        let written = write_body(&mut session, Bytes::new(), true).await;
        assert!(
            matches!(written, Err(RequestError::ClientGone)),
            "{written:?}"
        );
    }
}
