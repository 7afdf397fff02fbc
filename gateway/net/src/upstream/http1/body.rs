//! The body of a response, read from the socket on demand.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::SizeHint;

use super::Http1Error;
use super::connection::Http1Connection;
use super::framing::Framing;
use super::idle::IdleConnections;

/// A body. Dropping it before its end closes the connection.
#[derive(Debug)]
pub(in crate::upstream) struct Http1Body {
    /// `None` once the body has arrived or failed.
    connection: Option<Http1Connection>,
    framing: Framing,
    /// Data that was not returned yet, and the error after it.
    data: Bytes,
    error: Option<Http1Error>,
    /// Takes the connection afterwards, if it is persistent.
    idle: Option<Arc<IdleConnections>>,
}

impl Http1Body {
    /// `received` has arrived with the head.
    pub(super) fn new(
        connection: Http1Connection,
        framing: Framing,
        received: Bytes,
        idle: Option<Arc<IdleConnections>>,
    ) -> Self {
        let mut body = Http1Body {
            connection: Some(connection),
            framing,
            data: Bytes::new(),
            error: None,
            idle,
        };
        body.decode(received);
        body
    }

    /// Returns the data of the next read.
    pub(in crate::upstream) fn poll_data(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Http1Error>>> {
        while self.data.is_empty() {
            let Some(connection) = &mut self.connection else {
                return Poll::Ready(self.error.take().map(Err));
            };
            match ready!(connection.poll_receive(context)) {
                Ok(received) if !received.is_empty() => self.decode(received),
                Ok(_) if matches!(self.framing, Framing::UntilClose) => self.connection = None,
                Ok(_) => self.fail(Http1Error::Closed),
                Err(error) => self.fail(error.into()),
            }
        }
        Poll::Ready(Some(Ok(std::mem::take(&mut self.data))))
    }

    /// Returns true if everything was returned.
    pub(in crate::upstream) fn is_end_stream(&self) -> bool {
        self.connection.is_none() && self.data.is_empty() && self.error.is_none()
    }

    pub(in crate::upstream) fn size_hint(&self) -> SizeHint {
        match self.framing {
            Framing::Length(left) => SizeHint::with_exact(left + self.data.len() as u64),
            _ => SizeHint::default(),
        }
    }

    fn decode(&mut self, mut received: Bytes) {
        let (data, error) = self.framing.decode(&mut received);
        self.data = data;
        if let Some(error) = error {
            self.fail(error);
        } else if self.framing.is_complete() {
            let socket = self
                .connection
                .take()
                .and_then(Http1Connection::into_reusable);
            // Bytes after the body would be taken for the response to another client's request.
            if let (Some(socket), Some(idle), true) = (socket, &self.idle, received.is_empty()) {
                idle.put(socket);
            }
        }
    }

    fn fail(&mut self, error: Http1Error) {
        self.connection = None;
        self.error = Some(error);
    }
}
