//! Decides whether signed reasoning in a request must be masked.
//!
//! A provider refuses reasoning that has changed, so a value that the model has made up stays. But a
//! model that was exempt from a guardrail may have repeated a value that it has read.

use std::collections::HashMap;

use aho_corasick::{AhoCorasick, AhoCorasickKind};

use super::{Author, Body, Text};
use crate::difference;

impl Body {
    /// Lets the edits of a signed text apply if it repeats a masked value of the model's input. Returns
    /// true if there is such a text.
    pub fn unsign_repetitions(&mut self) -> bool {
        let is_edited = |text: &Text| text.is_signed && !text.edits.is_empty();
        if !self.texts.values().any(is_edited) {
            return false;
        }
        let automaton = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::ContiguousNFA))
            .build(self.input_values());
        let mut is_found = false;
        for text in self.texts.values_mut().filter(|text| is_edited(text)) {
            // Too many values to search: masking is the safe side.
            if automaton
                .as_ref()
                .map_or(true, |it| it.is_match(&text.value))
            {
                (text.is_signed, is_found) = (false, true);
            }
        }
        is_found
    }

    /// Returns the masked values that someone other than the model has written first.
    fn input_values(&self) -> Vec<&str> {
        let mut texts = Vec::from_iter(self.texts.values());
        texts.sort_by_key(|text| text.author != Author::Instructions);
        let mut authors = HashMap::new();
        for text in texts {
            for value in text.masked_values() {
                authors.entry(value).or_insert(text.author);
            }
        }
        authors.retain(|value, author| *author != Author::Model && !value.is_empty());
        authors.into_keys().collect()
    }
}

impl Text {
    fn masked_values(&self) -> Vec<&str> {
        match &self.edits[..] {
            // A service replaces all of a text, and the differences include punctuation.
            [(_, changed)] if self.is_replaced => difference::replacements(&self.value, changed)
                .into_iter()
                .map(|(range, _)| self.value[range].trim_matches(|it: char| !it.is_alphanumeric()))
                .collect(),
            edits => Vec::from_iter(edits.iter().map(|(range, _)| &self.value[range.clone()])),
        }
    }
}
