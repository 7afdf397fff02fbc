//! Events of a stream, each of them whole.

use bytes::{Bytes, BytesMut};

use super::{Batch, EVENT_HELD_MAX, EventSplitter};

/// Joins the parts of large events.
#[derive(Debug)]
pub struct WholeEvents {
    splitter: EventSplitter,
    /// The beginning of an event that arrives in parts.
    part: BytesMut,
    max: usize,
}

/// An event is larger than it may be.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("an event of the response is too large")]
pub struct EventTooLarge;

impl WholeEvents {
    /// `max`: the largest event.
    pub fn new(max: usize) -> Self {
        WholeEvents {
            splitter: EventSplitter::new(EVENT_HELD_MAX),
            part: BytesMut::new(),
            max,
        }
    }

    /// Takes the next bytes of the stream, and returns the events that they complete.
    pub fn push(&mut self, bytes: Bytes) -> Result<Vec<Bytes>, EventTooLarge> {
        let mut whole = Vec::new();
        self.splitter.push(bytes);
        while let Some(batch) = self.splitter.next_batch() {
            match batch {
                Batch::Events(events) => whole.push(events),
                Batch::Part { bytes, last } => {
                    if self.part.len() + bytes.len() > self.max {
                        return Err(EventTooLarge);
                    }
                    self.part.extend_from_slice(&bytes);
                    if last {
                        whole.push(self.part.split().freeze());
                    }
                }
            }
        }
        Ok(whole)
    }

    /// What is left at the end of the stream. The last event may lack its blank line.
    pub fn take_remainder(&mut self) -> Option<Bytes> {
        self.splitter.take_remainder()
    }
}
