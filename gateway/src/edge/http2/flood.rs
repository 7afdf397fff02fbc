//! Detects floods of HTTP/2 frames that ask for nothing, such as `PING`, `SETTINGS` and `PRIORITY`.
//!
//! The `h2` crate processes any number of them. As in nginx, frames are compared with the bytes that
//! the connection has carried, so a busy connection may send more of them than an idle one.

use std::fmt;
use std::io;
use std::sync::Arc;

use crate::edge::{EdgeObserver, PREFACE};

/// Refusal reason: a client sends HTTP/2 frames without exchanging data.
const FLOOD: &str = "http2_flood";

const FRAME_HEADER_BYTES: usize = 9;
const DATA: u8 = 0;

/// The bytes that pay for one frame. More than the 17 of the answer to a `PING`, and so few that an
/// event of a stream pays for two window updates and a `PING`.
const FRAME_COST: u64 = 24;
/// What a connection may spend before it has carried anything.
const INITIAL_CREDIT: u64 = 10_000 * FRAME_COST;

/// Follows the frames of a client, from the preface on.
pub(in crate::edge) struct FloodDetector {
    /// The beginning of a frame header.
    partial: Vec<u8>,
    /// What is left of the preface or of a frame.
    bytes_to_skip: usize,
    /// Bytes of request bodies and bytes sent, less the cost of all frames.
    credit: u64,
    observer: Arc<dyn EdgeObserver>,
}

impl FloodDetector {
    pub(in crate::edge) fn new(observer: Arc<dyn EdgeObserver>) -> Self {
        FloodDetector {
            partial: Vec::with_capacity(FRAME_HEADER_BYTES),
            bytes_to_skip: PREFACE.len(),
            credit: INITIAL_CREDIT,
            observer,
        }
    }

    /// Reads the next bytes of the client. After an error the connection must be closed.
    pub(in crate::edge) fn received(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let skipped = self.bytes_to_skip.min(bytes.len());
            self.bytes_to_skip -= skipped;
            let missing = FRAME_HEADER_BYTES - self.partial.len();
            let (part, rest) = bytes[skipped..].split_at(missing.min(bytes.len() - skipped));
            self.partial.extend_from_slice(part);
            bytes = rest;
            let [high, middle, low, kind, _, _, _, _, _] = self.partial[..] else {
                return Ok(());
            };
            self.partial.clear();
            self.bytes_to_skip = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == DATA {
                self.carried(self.bytes_to_skip);
            }
            let Some(credit) = self.credit.checked_sub(FRAME_COST) else {
                self.observer.refused(FLOOD);
                return Err(io::Error::other("a flood of HTTP/2 frames"));
            };
            self.credit = credit;
        }
    }

    /// Counts bytes that were sent to the client, or belong to the body of a request.
    pub(in crate::edge) fn carried(&mut self, bytes: usize) {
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
