//! A connection with one request on it.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::buf::Chain;
use bytes::{Buf, Bytes};
use http::Method;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::Http1Error;
use super::head::{self, ResponseHead};

/// Most bytes of one read.
const READ_MAX: usize = 32 * 1024;

/// Sends the request while the response is read, because a server may answer before it has all of it.
#[derive(Debug)]
pub(super) struct Http1Connection {
    socket: TcpStream,
    upload: Upload,
}

#[derive(Debug)]
enum Upload {
    /// What is left of the head and the body.
    Running(Chain<Bytes, Bytes>),
    Complete,
    /// Reading shows the cause: an early response, or the end of the connection.
    Failed,
}

impl Http1Connection {
    pub(super) fn new(socket: TcpStream, head: Bytes, body: Bytes) -> Self {
        let upload = Upload::Running(head.chain(body));
        Http1Connection { socket, upload }
    }

    /// Returns the head of the final response, and the bytes that have followed it.
    pub(super) async fn read_head(
        &mut self,
        method: &Method,
    ) -> Result<(ResponseHead, Bytes), Http1Error> {
        let mut received = Bytes::new();
        loop {
            let more = poll_fn(|context| self.poll_receive(context)).await?;
            if more.is_empty() {
                return Err(Http1Error::Closed);
            }
            received = match received.is_empty() {
                true => more,
                false => [received, more].concat().into(),
            };
            while let Some(head) = head::take(&mut received, method)? {
                if !head.response.status().is_informational() {
                    return Ok((head, received));
                }
            }
        }
    }

    /// Returns the next bytes of the server; none if it has closed the connection.
    pub(super) fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        self.continue_upload(context);
        let mut buffer = [const { MaybeUninit::uninit() }; READ_MAX];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer))?;
        Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
    }

    fn continue_upload(&mut self, context: &mut Context<'_>) {
        while let Upload::Running(rest) = &mut self.upload {
            let parts = [
                IoSlice::new(rest.first_ref()),
                IoSlice::new(rest.last_ref()),
            ];
            match Pin::new(&mut self.socket).poll_write_vectored(context, &parts) {
                Poll::Pending => return,
                Poll::Ready(Ok(0) | Err(_)) => self.upload = Upload::Failed,
                Poll::Ready(Ok(sent)) if sent < rest.remaining() => rest.advance(sent),
                Poll::Ready(Ok(_)) => self.upload = Upload::Complete,
            }
        }
    }

    /// Returns the socket, unless the server lacks a part of the request.
    pub(super) fn into_reusable(self) -> Option<TcpStream> {
        matches!(self.upload, Upload::Complete).then_some(self.socket)
    }
}
