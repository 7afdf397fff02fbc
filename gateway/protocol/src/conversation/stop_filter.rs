//! Ends a response at a stop sequence, for providers that do not take it.
//!
//! The provider generates and bills the whole response. What follows the sequence is left out.

use super::{Content, StopReason, StreamEvent, TranslationError};

/// Most sequences, and most bytes of one. Each piece of a stream is searched for all of them.
const SEQUENCES_MAX: usize = 16;
const SEQUENCE_MAX: usize = 256;

/// Filters the events of one response. The default one changes nothing.
#[derive(Clone, Debug, Default)]
pub struct StopFilter {
    sequences: Vec<String>,
    /// The current part is text.
    is_in_text: bool,
    /// The end of the text, which may be the beginning of a sequence.
    held: String,
    /// The sequence that has appeared.
    found: Option<String>,
}

impl StopFilter {
    /// Takes those sequences of a request that its provider does not apply, unless they are too
    /// many or too long. The provider applies the first `most` for which `stops_at` is true.
    pub(crate) fn take_from(
        sequences: &mut Vec<String>,
        most: usize,
        stops_at: impl Fn(&str) -> bool,
    ) -> Self {
        sequences.retain(|sequence| !sequence.is_empty());
        let (mut left, mut taken): (Vec<_>, Vec<_>) =
            sequences.iter().cloned().partition(|it| stops_at(it));
        taken.extend(left.split_off(most.min(left.len())));
        if taken.len() > SEQUENCES_MAX || taken.iter().any(|it| it.len() > SEQUENCE_MAX) {
            return Self::default();
        }
        *sequences = left;
        StopFilter {
            sequences: taken,
            ..Self::default()
        }
    }

    /// The error for sequences that neither the provider nor a filter applies.
    pub(crate) fn refusal() -> TranslationError {
        TranslationError::unsupported("stop", "it takes at most 16 stop sequences of 256 bytes")
    }

    /// Returns true if it changes nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.sequences.is_empty()
    }

    /// Appends what the client gets of an event to `out`.
    pub(crate) fn push(&mut self, event: StreamEvent, out: &mut Vec<StreamEvent>) {
        match (event, &self.found) {
            (citation @ StreamEvent::Cite(_), _) => out.push(citation),
            (event, _) if self.sequences.is_empty() => out.push(event),
            (StreamEvent::Finish { usage, .. }, Some(found)) => {
                let stop = StopReason::StopSequence(Some(found.clone()));
                out.push(StreamEvent::Finish { stop, usage });
            }
            (error @ StreamEvent::Error(_), Some(_)) => out.push(error),
            (_, Some(_)) => {}
            (StreamEvent::Append(text), None) if self.is_in_text => self.push_text(&text, out),
            (event, None) => {
                self.release(self.held.len(), out);
                if let StreamEvent::Begin(content) = &event {
                    self.is_in_text = matches!(content, Content::Text(_));
                }
                out.push(event);
            }
        }
    }

    fn push_text(&mut self, text: &str, out: &mut Vec<StreamEvent>) {
        self.held.push_str(text);
        let held = &self.held;
        // A model stops at the sequence that is complete first.
        let found = self.sequences.iter();
        let found = found.filter_map(|it| Some((held.find(it)?, it)));
        let end = match found.min_by_key(|(at, it)| at + it.len()) {
            Some((at, sequence)) => {
                self.found = Some(sequence.clone());
                at
            }
            None => {
                let may_begin = |at: &usize| {
                    let begins = |rest: &str| self.sequences.iter().any(|it| it.starts_with(rest));
                    held.get(*at..).is_some_and(begins)
                };
                let mut starts = held.len().saturating_sub(SEQUENCE_MAX)..held.len();
                starts.find(may_begin).unwrap_or(held.len())
            }
        };
        self.release(end, out);
    }

    /// Sends the held text up to `end`.
    fn release(&mut self, end: usize, out: &mut Vec<StreamEvent>) {
        if end > 0 {
            let rest = self.held.split_off(end);
            out.push(StreamEvent::Append(std::mem::replace(&mut self.held, rest)));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Response;
    use super::*;

    fn filtered(pieces: &[String], sequences: &[String]) -> Response {
        let mut filter = StopFilter::take_from(&mut sequences.to_vec(), 0, |_| true);
        let mut events = vec![StreamEvent::Begin(Content::Text("".into()))];
        events.extend(pieces.iter().cloned().map(StreamEvent::Append));
        events.extend(Response::default().into_events().pop());
        let mut out = Vec::new();
        for event in events {
            filter.push(event, &mut out);
        }
        Response::from_events(out).unwrap()
    }

    proptest! {
        #[test]
        fn text_ends_before_the_first_sequence_however_it_is_divided(
            pieces in prop::collection::vec("[abü]{0,4}", 0..8),
            sequences in prop::collection::vec("[abü]{1,4}", 1..3),
        ) {
            let (mut text, mut stop) = (String::new(), StopReason::End);
            for letter in pieces.concat().chars() {
                text.push(letter);
                if let Some(found) = sequences.iter().find(|it| text.ends_with(*it)) {
                    text.truncate(text.len() - found.len());
                    stop = StopReason::StopSequence(Some(found.clone()));
                    break;
                }
            }
            let response = filtered(&pieces, &sequences);
            prop_assert_eq!(&response.parts[0].content, &Content::Text(text.into()));
            prop_assert_eq!(response.stop, stop);
        }
    }

    #[test]
    fn sequences_beyond_the_bounds_stay_in_the_request() {
        for mut sequences in [vec!["a".to_owned(); 17], vec!["a".repeat(257)]] {
            let filter = StopFilter::take_from(&mut sequences, 0, |_| true);
            assert!(filter.sequences.is_empty());
            assert!(!sequences.is_empty());
        }
    }
}
