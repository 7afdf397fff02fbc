//! The operations on a text that restoring needs.
//!
//! Restoring takes the place of a detector: it advances the cursor of a text, and the body releases the
//! events before that cursor. Unlike masking, it writes its replacements exactly as they are.

use std::ops::Range;

use super::fields::{Place, Vocabulary};
use super::{Purpose, Text};
use crate::detector::Finding;
use crate::restore::unmasked_parts;

/// How a text is written in its body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    String,
    /// The arguments of a tool, which the protocol sends as JSON within a string.
    Arguments,
    /// A string in the data of a tool, where a number could stand as well.
    Datum,
    /// A number, which becomes a string if it is edited.
    Number,
    /// A number even after its edits.
    RestoredNumber,
}

impl Encoding {
    pub(super) fn of(written: &str, place: Place<'_>, is_arguments_event: bool) -> Self {
        match (place.vocabulary, place.field) {
            _ if !written.starts_with(['"', '{', '[']) => Self::Number,
            (Vocabulary::Data, _) => Self::Datum,
            (_, "arguments" | "partial_json") => Self::Arguments,
            (_, "delta") if is_arguments_event => Self::Arguments,
            _ => Self::String,
        }
    }

    /// The levels of JSON in the text that belong to the protocol, and not to the content.
    pub(crate) fn depth(self) -> usize {
        usize::from(self == Self::Arguments)
    }
}

impl Text {
    pub(super) fn outside_placeholders(&self, findings: &[Finding]) -> Vec<Finding> {
        let mut parts = Vec::new();
        for finding in findings {
            for range in unmasked_parts(&self.value, finding.range.clone()) {
                parts.push(finding.part(&self.value, range));
            }
        }
        parts
    }

    /// Discards its edits, and returns what they would have made of it.
    pub(crate) fn take_edited(&mut self) -> Option<String> {
        self.settle(true);
        let edited = self.edited(&(0..self.value.len()))?;
        self.edits.clear();
        self.is_replaced = false;
        self.lexer = None;
        self.open_quote = None;
        Some(edited)
    }

    /// The purpose of its last part; `None` if nothing can follow that part.
    pub(crate) fn open_purpose(&self) -> Option<&Purpose> {
        self.purposes
            .last()
            .filter(|_| self.is_open)
            .map(|(_, purpose)| purpose)
    }

    /// Moves the cursor forward, and returns the parts that it has passed.
    pub(crate) fn advance_to(&mut self, end: usize) -> Vec<(Range<usize>, Purpose)> {
        let mut parts = Vec::new();
        while self.cursor.offset < end {
            let start = self.cursor.offset;
            let begun = self
                .purposes
                .partition_point(|(offset, _)| *offset <= start);
            let (earlier, later) = self.purposes.split_at(begun);
            self.cursor.offset = later.first().map_or(end, |(offset, _)| end.min(*offset));
            let purpose = earlier.last().map(|(_, purpose)| purpose.clone());
            parts.push((start..self.cursor.offset, purpose.unwrap_or_default()));
        }
        parts
    }

    /// The number of JSON strings around the ASCII character at an offset. Offsets must ascend.
    pub(crate) fn depth_at(&mut self, offset: usize) -> usize {
        let lexer = self.lexer.get_or_insert_default();
        lexer.skip_to_end(&self.value[..offset]);
        lexer
            .next_token(&self.value[..=offset])
            .map_or(0, |token| token.depth)
    }

    /// Spans must be replaced in their order.
    pub(crate) fn replace_range(&mut self, range: Range<usize>, written: &str) {
        self.edits.push((range, written.to_owned()));
    }

    /// Replaces all of it, and its quotes.
    pub(crate) fn replace_by_number(&mut self, number: &str) {
        self.edits = vec![(0..self.value.len(), number.to_owned())];
        self.encoding = Encoding::RestoredNumber;
    }
}
