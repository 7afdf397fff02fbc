//! Detects floods of HTTP/2 frames that ask for nothing, such as `PING`, `SETTINGS` and `PRIORITY`.
//!
//! The `h2` crate processes any number of them. As in nginx, frames are compared with the bytes that
//! the connection has carried, so a busy connection may send more of them than an idle one.

use std::sync::Arc;
use std::{fmt, io};

use super::frames::FrameCursor;
use crate::edge::{EdgeObserver, PREFACE};

/// Refusal reason: a client sends HTTP/2 frames without exchanging data.
const FLOOD: &str = "http2_flood";

const DATA: u8 = 0;

/// `GOAWAY` with `ENHANCE_YOUR_CALM`. It has the highest stream id, because any request may have been sent on.
const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\x0b";

/// The bytes that pay for one frame. More than the 17 of the response to a `PING`, and so few that an
/// event of a stream pays for two window updates and a `PING`.
const FRAME_COST: u64 = 24;
/// What a connection may spend before it has carried anything.
const INITIAL_CREDIT: u64 = 10_000 * FRAME_COST;

/// Follows the frames of a connection, from the preface on.
pub(in crate::edge) struct FloodDetector {
    incoming: FrameCursor,
    outgoing: FrameCursor,
    /// Bytes of request bodies and bytes sent, less the cost of all frames.
    credit: u64,
    observer: Arc<dyn EdgeObserver>,
}

impl FloodDetector {
    pub(in crate::edge) fn new(observer: Arc<dyn EdgeObserver>) -> Self {
        FloodDetector {
            incoming: FrameCursor::after_preface(PREFACE.len()),
            outgoing: FrameCursor::default(),
            credit: INITIAL_CREDIT,
            observer,
        }
    }

    /// Reads the next bytes of the client. After an error the connection must be closed.
    pub(in crate::edge) fn received(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some(frame) = self.incoming.next_header(&mut bytes) {
            if frame.kind == DATA {
                self.carried(frame.length);
            }
            let Some(credit) = self.credit.checked_sub(FRAME_COST) else {
                self.observer.refused(FLOOD);
                return Err(io::Error::other("a flood of HTTP/2 frames"));
            };
            self.credit = credit;
        }
        Ok(())
    }

    /// Reads the next bytes that were sent to the client.
    pub(in crate::edge) fn sent(&mut self, mut bytes: &[u8]) {
        self.carried(bytes.len());
        while self.outgoing.next_header(&mut bytes).is_some() {}
    }

    /// The frame that announces the end after a flood; `None` while another one is partly sent.
    pub(in crate::edge) fn goaway(&self) -> Option<&'static [u8]> {
        self.outgoing.is_between_frames().then_some(GOAWAY)
    }

    fn carried(&mut self, bytes: usize) {
        self.credit = self.credit.saturating_add(bytes as u64);
    }
}

impl fmt::Debug for FloodDetector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FloodDetector")
            .field("credit", &self.credit)
            .finish_non_exhaustive()
    }
}
