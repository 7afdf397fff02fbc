//! The client for HTTP/1.1 without TLS, which servers in the own network and sidecars speak.
//!
//! The task of a request reads and writes the socket itself, and has no buffer while it waits. Hyper's
//! client needs a second task, channels and 29 KB for each connection.

mod body;
mod connection;
mod framing;
mod head;
mod idle;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

pub(super) use body::Http1Body;
use bytes::Bytes;
use connection::Http1Connection;
use http::uri::{Authority, Scheme};
use http::{Request, Response, header};
use http_body_util::Full;
use idle::IdleConnections;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connector::{TcpConnector, connect};
use super::error::SendError;
use super::send_progress::SendProgress;

/// Why a response cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Http1Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the server closed the connection")]
    Closed,
    #[error(transparent)]
    Syntax(#[from] httparse::Error),
    #[error("{0}")]
    Invalid(&'static str),
}

/// The client of one origin.
#[derive(Debug)]
pub(super) struct Http1Client {
    authority: Authority,
    connector: TcpConnector,
    idle: Arc<IdleConnections>,
}

impl Http1Client {
    pub(super) fn new(authority: Authority, connector: TcpConnector) -> Self {
        Http1Client {
            authority,
            connector,
            idle: Arc::default(),
        }
    }

    /// Returns true if the request is for this origin and keeps the protocol.
    pub(super) fn serves<B>(&self, request: &Request<B>) -> bool {
        request.uri().scheme() == Some(&Scheme::HTTP)
            && request.uri().authority() == Some(&self.authority)
            && !request.headers().contains_key(header::UPGRADE)
    }

    /// Sends a request once, and returns the response when its head has arrived.
    pub(super) fn send(
        &self,
        request: Request<Full<Bytes>>,
        progress: &SendProgress,
    ) -> impl Future<Output = Result<Response<Http1Body>, SendError>> {
        // Before the future begins, so that it does not contain the request.
        let (request, body) = request.into_parts();
        let body = body.into_inner().unwrap_or_default();
        let head = head::write(&request, &self.authority, body.len());
        let (method, uri) = (request.method, request.uri);
        async move {
            let socket = match self.idle.take() {
                Some(socket) => socket,
                // Boxed: most requests find a connection.
                None => Box::pin(self.connect(&uri)).await?,
            };
            progress.note_started();
            let mut connection = Http1Connection::new(socket, head, body);
            let (head, rest) = connection.read_head(&method).await?;
            let idle = head.is_persistent.then(|| Arc::clone(&self.idle));
            let body = Http1Body::new(connection, head.framing, rest, idle);
            Ok(head.response.map(|()| body))
        }
    }

    pub(super) fn close_idle(&self) {
        self.idle.clear();
    }

    async fn connect(&self, uri: &http::Uri) -> Result<TcpStream, SendError> {
        let limit = self.connector.timeout;
        let connected = timeout(limit, connect(uri, &self.connector.rule, limit)).await;
        Ok(connected.map_err(|_| SendError::ConnectTimeout)??)
    }
}

impl From<Http1Error> for SendError {
    fn from(error: Http1Error) -> Self {
        match error {
            Http1Error::Io(_) | Http1Error::Closed => SendError::Closed(error.into()),
            Http1Error::Syntax(_) | Http1Error::Invalid(_) => SendError::Protocol(error.into()),
        }
    }
}
