//! Fits citations to the text that the client gets, which other filters may delay or shorten.

use crate::conversation::{CITATIONS_MAX, Citation, Content, StopReason, StreamEvent};

/// Filters the events of one response. Writers rely on the result: a citation follows its passage,
/// and the passage exists.
#[derive(Debug, Default)]
pub(super) struct CitationFilter {
    is_in_text: bool,
    /// The characters of all text so far.
    length: usize,
    count: usize,
    /// Citations whose passage has not arrived.
    held: Vec<Citation>,
}

impl CitationFilter {
    /// Returns what the client gets of these events.
    pub(super) fn filter(&mut self, events: Vec<StreamEvent>) -> Vec<StreamEvent> {
        let mut out = Vec::with_capacity(events.len());
        for event in events {
            match &event {
                StreamEvent::Begin(content) => {
                    self.is_in_text = matches!(content, Content::Text(_))
                }
                StreamEvent::Append(text) => self.count_text(text),
                StreamEvent::Cite(citation) => {
                    self.cite(citation.clone(), &mut out);
                    continue;
                }
                StreamEvent::Finish { stop, .. } => {
                    let text = 0..self.length;
                    if matches!(stop, StopReason::StopSequence(_)) {
                        self.held.retain(|it| text.contains(&it.span.start));
                    }
                    out.extend(
                        self.held
                            .drain(..)
                            .map(|it| StreamEvent::Cite(it.within(&text))),
                    );
                }
                _ => {}
            }
            out.push(event);
        }
        out
    }

    /// Notes that the client gets more of the current part.
    pub(super) fn count_text(&mut self, text: &str) {
        if self.is_in_text {
            self.length += text.chars().count();
        }
    }

    fn cite(&mut self, citation: Citation, out: &mut Vec<StreamEvent>) {
        if self.count == CITATIONS_MAX {
            return;
        }
        self.count += 1;
        if self.length > 0 && citation.span.end <= self.length {
            out.push(StreamEvent::Cite(citation.within(&(0..self.length))))
        } else {
            self.held.push(citation)
        }
    }
}
