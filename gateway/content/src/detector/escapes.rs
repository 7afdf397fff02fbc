//! Resolves the escapes of JSON within a text, such as the arguments or the result of a tool.
//!
//! Any number of backslashes may begin an escape, so that one pass covers JSON at any depth.

use std::borrow::Cow;

/// A text with its escapes resolved, after some context. Most texts need no copy.
pub(super) struct Unescaped<'a> {
    pub(super) text: Cow<'a, str>,
    /// Offsets in `text` and in the original from which both are equal, up to the next escape.
    offsets: Vec<(usize, usize)>,
}

impl<'a> Unescaped<'a> {
    /// If the text is not complete, a possible beginning of an escape at its end is left out.
    pub(super) fn new(context: &str, original: &'a str, is_complete: bool) -> Self {
        if context.is_empty() && memchr::memchr(b'\\', original.as_bytes()).is_none() {
            return Self {
                text: original.into(),
                offsets: Vec::new(),
            };
        }
        let mut text = String::with_capacity(context.len() + original.len());
        text.push_str(context);
        let mut offsets = vec![(text.len(), 0)];
        let mut rest = original;
        while let Some(start) = memchr::memchr(b'\\', rest.as_bytes()) {
            text.push_str(&rest[..start]);
            rest = rest[start..].trim_start_matches('\\');
            if !is_complete && (rest.is_empty() || rest.starts_with('u') && rest.len() < 5) {
                return Self {
                    text: text.into(),
                    offsets,
                };
            }
            let (character, length) = escape(rest).unwrap_or(('\\', 0));
            text.push(character);
            rest = &rest[length..];
            offsets.push((text.len(), original.len() - rest.len()));
        }
        text.push_str(rest);
        Self {
            text: text.into(),
            offsets,
        }
    }

    /// The offset in the original; 0 for one within the context.
    pub(super) fn original(&self, offset: usize) -> usize {
        if self.offsets.is_empty() {
            return offset;
        }
        let before = &self.offsets[..self.offsets.partition_point(|(own, _)| *own <= offset)];
        before
            .last()
            .map_or(0, |(own, original)| original + offset - own)
    }
}

/// Returns the character and the length of what follows a backslash.
fn escape(text: &str) -> Option<(char, usize)> {
    Some(match text.chars().next()? {
        'n' => ('\n', 1),
        'r' => ('\r', 1),
        't' => ('\t', 1),
        same @ ('"' | '/') => (same, 1),
        'u' => {
            let unit = u32::from_str_radix(text.get(1..5)?, 16).ok()?;
            (
                char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER),
                5,
            )
        }
        _ => return None,
    })
}
