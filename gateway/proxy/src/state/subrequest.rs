//! Requests that Tyr makes to its own pipeline on behalf of a client: the messages of a WebSocket and
//! the rounds of a tool loop.

use std::pin::Pin;

use http::header::{self, HeaderName, HeaderValue};
use pingora_core::protocols::http::ServerSession;
use pingora_core::protocols::http::subrequest::server::{HttpSession, SubrequestHandle};

use crate::state::request_error::RequestError;

/// Headers that describe the client's own connection and body.
const OF_CLIENT: [HeaderName; 4] = [
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::EXPECT,
    header::TRANSFER_ENCODING,
];

/// A subrequest in the pipeline.
pub(crate) type RunningRequest = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns a request with the head of another one. Its body and its response pass through the handle.
pub(crate) async fn like(
    session: &ServerSession,
) -> Result<(ServerSession, SubrequestHandle), RequestError> {
    let (mut request, handle) = HttpSession::new_from_session(session);
    let read = request.read_request().await;
    read.map_err(|_| RequestError::Abort)?;
    let mut request = ServerSession::new_subrequest(request);
    // Pingora copies the bytes that a subrequest was made from, without the changes to its head.
    if matches!(session, ServerSession::Subrequest(_)) {
        *request.req_header_mut() = session.req_header().clone();
    }
    Ok((request, handle))
}

/// The same with another body, of `length` bytes.
pub(crate) async fn with_body(
    session: &ServerSession,
    length: usize,
) -> Result<(ServerSession, SubrequestHandle), RequestError> {
    let (mut request, handle) = like(session).await?;
    let head = request.req_header_mut();
    for name in &OF_CLIENT {
        head.remove_header(name);
    }
    let inserted = head.insert_header(header::CONTENT_LENGTH, HeaderValue::from(length));
    inserted.map_err(|_| RequestError::Abort)?;
    Ok((request, handle))
}
