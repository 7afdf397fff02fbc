//! Notices when an HTTP/2 server asks its client to leave.
//!
//! hyper reveals a GOAWAY only by failing the next call. On a slow link, the handshakes of a new
//! connection would then take longer than a request waits for its lease. So this module reads the type
//! and length of each frame (RFC 9113, section 4.1), and skips the rest.

use tokio::sync::watch;

use super::liveness::ReadObserver;

const HEADER_BYTES: usize = 9;
const GOAWAY: u8 = 0x7;

#[derive(Debug, Default)]
pub struct GoawayDetector {
    header: Vec<u8>,
    payload_left: usize,
    has_goaway: watch::Sender<bool>,
}

impl GoawayDetector {
    /// The value becomes true with a GOAWAY. The channel closes with the connection.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.has_goaway.subscribe()
    }
}

impl ReadObserver for GoawayDetector {
    fn on_read(&mut self, mut bytes: &[u8]) {
        while let Some([byte, rest @ ..]) = bytes.get(self.payload_left..) {
            bytes = rest;
            self.payload_left = 0;
            self.header.push(*byte);
            if self.header.len() == HEADER_BYTES
                && let [high, middle, low, frame_type, ..] = self.header[..]
            {
                self.header.clear();
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                if frame_type == GOAWAY {
                    self.has_goaway.send_replace(true);
                }
            }
        }
        self.payload_left -= bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(frame_type: u8, length: u16) -> Vec<u8> {
        let [high, low] = length.to_be_bytes();
        let mut frame = vec![0, high, low, frame_type];
        frame.resize(HEADER_BYTES + usize::from(length), GOAWAY);
        frame
    }

    #[test]
    fn only_a_goaway_counts_however_the_bytes_are_split() {
        for (last_type, expected) in [(GOAWAY, true), (0x6, false)] {
            let bytes = [frame(0x4, 0), frame(0x0, 300), frame(last_type, 8)].concat();
            for size in 1..=bytes.len() {
                let mut detector = GoawayDetector::default();
                bytes.chunks(size).for_each(|chunk| detector.on_read(chunk));
                assert_eq!(*detector.subscribe().borrow(), expected, "{size}");
            }
        }
    }
}
