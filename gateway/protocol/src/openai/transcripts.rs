//! Tracks the transcripts of a realtime session, so that each is charged.
//!
//! The text of a transcript arrives before its usage, and a session can end between the two. So the bytes of
//! each unfinished transcript are counted, and returned for an estimate if no usage arrives.
//!
//! For example, a session that ends after deltas of 10 and 30 bytes yields one transcript of 40 bytes without
//! usage.

use std::collections::VecDeque;

use crate::openai::realtime::TranscriptEvent;
use policy::Usage;

/// The maximum number of unfinished transcripts. Beyond it, the oldest transcript counts as ended.
const PENDING_MAX: usize = 256;

/// Only this many leading bytes of an item's id are kept and compared.
const ID_MAX: usize = 128;

/// A transcript of the user's speech in a realtime session that has ended, and must now be charged.
#[derive(Debug, PartialEq, Eq)]
pub struct Transcript {
    /// The length of the transcript's text, for an estimate if no usage was reported.
    pub bytes: u64,
    pub reported: Option<Usage>,
}

/// Tracks the transcripts of the user's speech in one realtime session until their usage arrives.
#[derive(Debug, Default)]
pub struct Transcripts {
    /// The latest transcription model. It is kept after transcription is turned off, because pending
    /// transcripts may still finish.
    model: Option<String>,
    is_on: bool,
    /// The item id and the bytes so far of each unfinished transcript, oldest first.
    pending: VecDeque<(Box<[u8]>, u64)>,
}

impl Transcripts {
    /// Returns the latest transcription model, or `unknown` if none was set.
    pub fn model(&self) -> &str {
        self.model.as_deref().unwrap_or("unknown")
    }

    /// Returns the model while transcription is turned on.
    pub fn active_model(&self) -> Option<&str> {
        self.model.as_deref().filter(|_| self.is_on)
    }

    /// Returns true if the usage of any transcript has yet to arrive.
    pub fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the transcript that ends with this event.
    pub fn on_event(&mut self, event: TranscriptEvent<'_>) -> Option<Transcript> {
        match event {
            TranscriptEvent::Model(model) => {
                self.is_on = model.is_some();
                self.model = model.or(self.model.take());
                None
            }
            TranscriptEvent::Committed(_) if !self.is_on => None,
            TranscriptEvent::Committed(id) => self.add(id, 0),
            TranscriptEvent::Continues(id, bytes) => self.add(id, bytes),
            TranscriptEvent::Completed(id, bytes, reported) => {
                let bytes = bytes.max(self.remove(id));
                (bytes > 0 || reported.is_some()).then_some(Transcript { bytes, reported })
            }
            TranscriptEvent::Failed(id) => {
                self.remove(id);
                None
            }
        }
    }

    /// Ends all unfinished transcripts, and returns those that have any text.
    pub fn end(&mut self) -> Vec<Transcript> {
        let pending = self.pending.drain(..);
        pending.filter_map(|(_, bytes)| unfinished(bytes)).collect()
    }

    fn add(&mut self, id: &[u8], bytes: u64) -> Option<Transcript> {
        let bytes = bytes.saturating_add(self.remove(id));
        self.pending.push_back((cut(id).into(), bytes));
        if self.pending.len() <= PENDING_MAX {
            return None;
        }
        unfinished(self.pending.pop_front()?.1)
    }

    /// Removes an unfinished transcript, and returns the bytes that were counted for it.
    fn remove(&mut self, id: &[u8]) -> u64 {
        let place = self.pending.iter().position(|(it, _)| **it == *cut(id));
        let removed = place.and_then(|place| self.pending.remove(place));
        removed.map_or(0, |(_, bytes)| bytes)
    }
}

fn cut(id: &[u8]) -> &[u8] {
    &id[..id.len().min(ID_MAX)]
}

fn unfinished(bytes: u64) -> Option<Transcript> {
    (bytes > 0).then_some(Transcript {
        bytes,
        reported: None,
    })
}

#[cfg(test)]
mod tests {
    use TranscriptEvent::{Committed, Continues, Failed, Model};

    use super::*;

    #[test]
    fn speech_is_waited_for_only_while_it_is_transcribed() {
        let mut transcripts = Transcripts::default();
        for (event, is_pending) in [
            (Committed(b"a"), false),
            (Model(Some("m".into())), false),
            (Committed(b"b"), true),
            (Model(None), true),
            (Committed(b"c"), true),
            (Failed(b"b"), false),
        ] {
            assert_eq!(transcripts.on_event(event.clone()), None);
            assert_eq!(transcripts.are_pending(), is_pending, "{event:?}");
        }
        assert_eq!(transcripts.model(), "m");
    }

    #[test]
    fn no_text_is_lost_above_the_bound() {
        let mut transcripts = Transcripts::default();
        let mut ended = Vec::new();
        for id in 0..2 * PENDING_MAX {
            for _ in 0..2 {
                ended.extend(transcripts.on_event(Continues(&id.to_le_bytes(), 5)));
            }
        }
        assert_eq!(ended.len(), PENDING_MAX);
        ended.extend(transcripts.end());
        assert_eq!(ended.len(), 2 * PENDING_MAX);
        assert!(ended.iter().all(|it| it.bytes == 10));
    }
}
