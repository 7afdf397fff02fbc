//! Why a request ends without a complete response of a provider.

use std::future::Future;

use futures_util::FutureExt;
use pingora_core::ErrorType;
use pingora_core::protocols::http::ServerSession;

use crate::reply::error_reply::ErrorReply;

/// Most stray bytes after a body that are skipped to detect a disconnect.
const STRAY_BYTES_MAX: usize = 16 * 1024;

/// Why the processing of a request stops.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// Nothing was sent yet: the gateway sends this reply.
    Reply(Box<ErrorReply>),
    /// The client has disconnected.
    ClientGone,
    /// The response has begun and cannot be completed: the connection is closed.
    Abort,
}

impl From<ErrorReply> for RequestError {
    fn from(reply: ErrorReply) -> Self {
        RequestError::Reply(Box::new(reply))
    }
}

/// Waits for `future`, unless the client disconnects first. The request's body must have been read.
pub(crate) async fn until_disconnect<F: Future>(
    session: &mut ServerSession,
    future: F,
) -> Result<F::Output, RequestError> {
    tokio::select! {
        biased;
        output = future => Ok(output),
        () = client_disconnected(session) => Err(RequestError::ClientGone),
    }
}

/// Fails if the client is known to have disconnected. The request's body must have been read.
pub(crate) fn check_connected(session: &mut ServerSession) -> Result<(), RequestError> {
    match client_disconnected(session).now_or_never() {
        Some(()) => Err(RequestError::ClientGone),
        None => Ok(()),
    }
}

/// Returns when the client has disconnected. Bytes after the body do not count
/// as a disconnect: some clients send an extra line end. The connection is then
/// closed after this response, which also ends a pipelined request.
pub(crate) async fn client_disconnected(session: &mut ServerSession) {
    for _ in 0..STRAY_BYTES_MAX {
        match session.read_body_or_idle(true).await {
            // Pingora's error for data after the end of the body. One byte of
            // the next request is consumed, so that request cannot be served.
            Err(error) if *error.etype() == ErrorType::ConnectError => session.set_keepalive(None),
            _ => return,
        }
    }
    std::future::pending().await
}

/// Whether a request continues after a hook or a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    /// The client has a complete response.
    Responded,
}
