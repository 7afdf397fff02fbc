//! Accepts a WebSocket (RFC 6455, section 4.2).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderMap;
use http::header::{SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION};
use pingora_core::protocols::Stream;
use pingora_core::protocols::http::ServerSession;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::AsyncWriteExt;

use crate::reply::error_reply::ErrorReply;
use crate::state::request_error::RequestError;
use crate::state::subrequest;

/// What the key of a handshake is hashed with.
const MAGIC: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// An open WebSocket.
pub(crate) struct Socket {
    pub(super) stream: Stream,
    /// The request that opened it, for the requests of its messages.
    pub(super) opening: ServerSession,
}

/// Returns the key of a handshake.
pub(super) fn key(headers: &HeaderMap) -> Result<&[u8], ErrorReply> {
    if headers
        .get(SEC_WEBSOCKET_VERSION)
        .map(|value| value.as_bytes())
        != Some(b"13")
    {
        return Err(ErrorReply::invalid("sec-websocket-version must be 13"));
    }
    let key = headers.get(SEC_WEBSOCKET_KEY).map(|value| value.as_bytes());
    let key = key.filter(|key| BASE64_STANDARD.decode(key).is_ok_and(|key| key.len() == 16));
    key.ok_or_else(|| ErrorReply::invalid("sec-websocket-key must be 16 bytes in base64"))
}

/// What a server answers to a key.
pub(super) fn accepted(key: &[u8]) -> String {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, MAGIC].concat());
    BASE64_STANDARD.encode(hash)
}

/// Completes the handshake and takes the connection out of the session. `protocol`: the one that
/// the client offers and that is spoken.
pub(crate) async fn accept(
    session: &mut ServerSession,
    request_id: &str,
    protocol: Option<&str>,
) -> Result<Socket, RequestError> {
    let accepted = accepted(key(&session.req_header().headers)?);
    let protocol = protocol.map(|name| format!("sec-websocket-protocol: {name}\r\n"));
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-accept: {accepted}\r\n{}x-request-id: {request_id}\r\n\r\n",
        protocol.unwrap_or_default()
    );
    let (opening, _) = subrequest::like(session).await?;
    // Pingora ends the request with a session that has no connection.
    let (rest, _) = subrequest::like(session).await?;
    let ServerSession::H1(connection) = std::mem::replace(session, rest) else {
        return Err(RequestError::Abort);
    };
    let mut stream = connection.into_inner();
    let written = async {
        stream.write_all(head.as_bytes()).await?;
        stream.flush().await
    };
    written.await.map_err(|_| RequestError::ClientGone)?;
    Ok(Socket { stream, opening })
}
