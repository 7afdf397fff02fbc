//! One text of a body, and the changes to it.

use std::ops::Range;

use ring::hmac;

use crate::detector::{Cursor, Detector, Finding};

/// A string of a document, or the joined parts of a stream.
#[derive(Debug, Default)]
pub struct Text {
    pub value: String,
    /// False for what may be a name or a setting. External guardrails do not get those.
    pub is_content: bool,
    /// It is never changed, because its provider would refuse the next request.
    pub is_signed: bool,
    /// It is the JSON of arguments, which must stay valid.
    pub(super) is_json: bool,
    /// More of it may follow.
    pub(super) is_open: bool,
    pub(super) cursor: Cursor,
    /// In order, and without overlap.
    pub(super) edits: Vec<(Range<usize>, String)>,
    /// The last edit is within a string of the JSON.
    pub(super) is_in_string: bool,
}

impl Text {
    /// Returns the values that have arrived since the last call.
    pub fn scan(&mut self, detector: &Detector) -> Vec<Finding> {
        detector.scan(&self.value, &mut self.cursor, !self.is_open)
    }

    /// Replaces a value by its placeholder. Findings must be masked in their order.
    pub fn mask(&mut self, finding: &Finding, key: &hmac::Key) {
        let mut placeholder = finding.placeholder(key);
        if self.is_json {
            let from = self.edits.last().map_or(0, |(range, _)| range.start);
            let mut bytes = self.value[from..finding.range.start].bytes();
            while let Some(byte) = bytes.next() {
                self.is_in_string ^= byte == b'"';
                if byte == b'\\' {
                    bytes.next();
                }
            }
            if !self.is_in_string {
                placeholder = format!("\"{placeholder}\"");
            }
        }
        self.edits.push((finding.range.clone(), placeholder));
    }

    /// Replaces all of it.
    pub fn replace(&mut self, text: &str) {
        self.edits = vec![(0..self.value.len(), text.to_owned())];
    }

    /// Returns a part with its edits; `None` if it has none. A replacement goes into the part in
    /// which the replaced text begins.
    pub(super) fn edited(&self, part: &Range<usize>) -> Option<String> {
        let first = self
            .edits
            .partition_point(|(range, _)| range.end <= part.start);
        let mut edits = self.edits[first..]
            .iter()
            .take_while(|(range, _)| range.start < part.end)
            .peekable();
        edits.peek().filter(|_| !self.is_signed)?;
        let (mut edited, mut copied) = (String::new(), part.start);
        for (range, replacement) in edits {
            if range.start >= part.start {
                edited.extend([&self.value[copied..range.start], replacement]);
            }
            copied = range.end.min(part.end);
        }
        Some(edited + &self.value[copied..part.end])
    }
}
