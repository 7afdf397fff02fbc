//! A masked value, and how it is spelled where it returns.
//!
//! A model moves placeholders between levels of JSON. It reads a file with line numbers and writes it
//! back as a document, or reads a document and quotes one line of it. The file must keep its bytes in
//! both cases, so a value has one spelling for use within quotes and one for all other places. These
//! differ only for the few values that need or have escapes.

use crate::body::{Encoding, Leaf, escaped};

/// How far before a value its opening quote may be.
const QUOTE_DISTANCE_MAX: usize = 256;

pub(super) struct MaskedValue {
    pub(super) plain: String,
    /// Valid as the content of a JSON string.
    pub(super) quoted: String,
    /// Masking has turned it into a string.
    pub(super) is_number: bool,
    /// It was written as `quoted`.
    is_from_json: bool,
}

impl MaskedValue {
    pub(super) fn new(leaf: Leaf<'_>, encoding: Encoding) -> Self {
        let decode = |depth| {
            (0..depth).fold(leaf.written.to_owned(), |text, _| {
                unescaped(&text).unwrap_or(text)
            })
        };
        let plain = decode(leaf.depth);
        let is_from_json =
            leaf.depth > encoding.depth() && !has_open_quote(leaf.before, leaf.depth);
        let quoted = if is_from_json {
            decode(leaf.depth - 1)
        } else {
            plain.clone()
        };
        let needs_escapes = unescaped(&quoted).is_none();
        Self {
            plain,
            quoted: escaped(quoted, needs_escapes.into()),
            is_number: leaf.is_scalar || encoding == Encoding::Number,
            is_from_json,
        }
    }

    /// Its spelling after `before`, within `depth` JSON strings.
    pub(super) fn spelling(&self, before: &str, depth: usize, encoding: Encoding) -> String {
        let is_in_quotes = has_open_quote(before, depth);
        if is_in_quotes && self.is_from_json {
            escaped(self.quoted.clone(), depth)
        } else if !is_in_quotes && depth > encoding.depth() {
            escaped(self.quoted.clone(), depth - 1)
        } else {
            escaped(self.plain.clone(), depth)
        }
    }
}

/// Decodes the content of a JSON string; `None` if it is not valid.
pub(super) fn unescaped(text: &str) -> Option<String> {
    serde_json::from_str(&format!("\"{text}\"")).ok()
}

/// Returns true if the last line of a text within `depth` JSON strings has an odd number of quotes.
fn has_open_quote(text: &str, depth: usize) -> bool {
    let tail = &text[text.ceil_char_boundary(text.len().saturating_sub(QUOTE_DISTANCE_MAX))..];
    let mut is_open = false;
    let own_backslashes = (1 << depth) - 1;
    for (offset, character) in tail.char_indices().rev() {
        let backslashes = || offset - tail[..offset].trim_end_matches('\\').len();
        match character {
            '\n' => break,
            'n' if 2 * backslashes() == own_backslashes + 1 => break,
            '"' if backslashes() < own_backslashes => break,
            '"' => is_open ^= backslashes() == own_backslashes,
            _ => {}
        }
    }
    is_open
}
