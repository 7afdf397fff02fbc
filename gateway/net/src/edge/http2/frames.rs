//! Finds the frames in the bytes of one direction of an HTTP/2 connection.

const HEADER_BYTES: usize = 9;

/// The part of a frame's header that says what follows.
pub(super) struct FrameHeader {
    pub(super) kind: u8,
    pub(super) length: usize,
}

/// A position in a sequence of frames.
#[derive(Debug, Default)]
pub(super) struct FrameCursor {
    /// The beginning of a frame header.
    partial: Vec<u8>,
    /// What is left of the preface or of a frame.
    remaining: usize,
}

impl FrameCursor {
    /// For a direction that begins with a preface of this length.
    pub(super) fn after_preface(bytes: usize) -> Self {
        Self {
            partial: Vec::new(),
            remaining: bytes,
        }
    }

    /// Consumes `bytes` up to the end of the next header; all of them if it returns `None`.
    pub(super) fn next_header(&mut self, bytes: &mut &[u8]) -> Option<FrameHeader> {
        let skipped = self.remaining.min(bytes.len());
        self.remaining -= skipped;
        *bytes = &bytes[skipped..];
        let missing = HEADER_BYTES - self.partial.len();
        let (part, rest) = bytes.split_at(missing.min(bytes.len()));
        self.partial.extend_from_slice(part);
        *bytes = rest;
        let [high, middle, low, kind, _, _, _, _, _] = self.partial[..] else {
            return None;
        };
        self.partial.clear();
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        self.remaining = length;
        Some(FrameHeader { kind, length })
    }

    pub(super) fn is_between_frames(&self) -> bool {
        self.partial.is_empty() && self.remaining == 0
    }
}
