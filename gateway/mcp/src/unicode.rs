//! Repairs the text of an MCP server. The parser would drop a whole message for half an emoji.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::stream::Fuse;
use futures_util::{Stream, StreamExt};
use gateway_protocol::to_unicode;

/// The bytes of a stream in whole lines, with U+FFFD for what is not Unicode.
pub(crate) struct RepairedLines<S> {
    chunks: Fuse<S>,
    /// The beginning of a line.
    held: BytesMut,
    /// A longer line is not held, so that its reader can refuse it.
    max_line: usize,
}

impl<S: Stream> RepairedLines<S> {
    pub(crate) fn new(chunks: S, max_line: usize) -> Self {
        Self {
            chunks: chunks.fuse(),
            held: BytesMut::new(),
            max_line,
        }
    }
}

impl<E, S: Stream<Item = Result<Bytes, E>> + Unpin> Stream for RepairedLines<S> {
    type Item = Result<Bytes, E>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let length = loop {
            let chunk = match ready!(self.chunks.poll_next_unpin(context)?) {
                Some(chunk) => chunk,
                None if self.held.is_empty() => return Poll::Ready(None),
                None => break self.held.len(),
            };
            let before = self.held.len();
            self.held.extend_from_slice(&chunk);
            match memchr::memrchr2(b'\n', b'\r', &chunk) {
                Some(end) => break before + end + 1,
                None if self.held.len() > self.max_line => break self.held.len(),
                None => {}
            }
        };
        let lines = to_unicode(&self.held[..length]).into_owned();
        // A new buffer, so that a connection does not keep the memory of its largest message.
        self.held = BytesMut::from(&self.held[length..]);
        Poll::Ready(Some(Ok(lines.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn repaired(bytes: &'static [u8], size: usize, max_line: usize) -> Vec<Bytes> {
        let chunks = bytes.chunks(size).map(|it| Ok::<_, ()>(Bytes::from(it)));
        let lines = RepairedLines::new(futures_util::stream::iter(chunks), max_line);
        lines.map(Result::unwrap).collect().await
    }

    #[tokio::test]
    async fn the_result_does_not_depend_on_the_chunks() {
        let sent = b"\\ud83e\\udd8a \xc3\xa9 \\ud83e\r\n\xc3 \\\\ud83e\n\\udd8a";
        let expected = "\\ud83e\\udd8a \u{e9} \\ufffd\r\n\u{fffd} \\\\ud83e\n\\ufffd";
        for size in 1..=sent.len() {
            let lines = repaired(sent, size, 100).await;
            assert_eq!(lines.concat(), expected.as_bytes(), "{size}");
        }
    }

    #[tokio::test]
    async fn a_long_line_is_not_held() {
        assert_eq!(repaired(b"abcdefgh", 2, 3).await, ["abcd", "efgh"]);
    }
}
