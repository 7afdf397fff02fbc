//! Keeps a text JSON when an external service has replaced all of it.
//!
//! A service such as Presidio treats JSON as prose, and returns `{"phone":<PHONE_NUMBER>}`. If its text
//! has broken any level of JSON, only the spans that differ are applied, like the findings of a detector.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::json_lexer::DEPTH_MAX;
use super::{Text, fields};
use crate::difference;

impl Text {
    /// Turns a replacement that breaks JSON into edits of its leaves.
    pub(super) fn repair_replacement(&mut self) {
        if !std::mem::take(&mut self.is_replaced) {
            return;
        }
        let Some((_, changed)) = self.edits.pop_if(|(range, changed)| {
            range.len() == self.value.len() && breaks_json(&self.value, changed)
        }) else {
            return;
        };
        self.lexer = None;
        for (range, replacement) in difference::replacements(&self.value, &changed) {
            self.mask_range(range, replacement);
        }
    }
}

fn breaks_json(original: &str, changed: &str) -> bool {
    let before = count_documents(original, 0);
    before > 0 && count_documents(changed, 0) != before
}

/// Counts the documents of a text that is JSON or JSON Lines, and those within its strings.
fn count_documents(text: &str, depth: usize) -> usize {
    if depth > DEPTH_MAX || !text.trim_ascii_start().starts_with(['{', '[', '"']) {
        return 0;
    }
    let mut documents = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let Ok(mut count) = documents.try_fold(0, |count, document| document.map(|_| count + 1)) else {
        return 0;
    };
    let mut rest = text;
    while let Some(start) = rest.find('"') {
        let mut strings = Deserializer::from_str(&rest[start..]).into_iter::<IgnoredAny>();
        let Some(Ok(_)) = strings.next() else { break };
        let (string, after) = rest[start..].split_at(strings.byte_offset());
        count += count_documents(&fields::decoded(string), depth + 1);
        rest = after;
    }
    count
}
