//! Finds the end of a tool call's arguments, which a stream sends in pieces.
//!
//! Providers send text after the arguments, or end a stream in the middle of them. The scanner counts
//! brackets outside of strings and stores no text. The object is complete when the depth returns to zero.
//!
//! For the pieces `{"a":`, `"}"` and `} x`, the depth is 1, 1 and 0, and ` x` is dropped.

/// Finds the end of a JSON object that arrives in pieces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Arguments {
    depth: u64,
    is_in_text: bool,
    is_escaped: bool,
    pub(crate) has_begun: bool,
    pub(crate) is_complete: bool,
}

impl Arguments {
    /// Reads the next piece of a tool call's arguments, and returns the part that is within the JSON object.
    pub(crate) fn take<'a>(&mut self, mut text: &'a str) -> &'a str {
        if !self.has_begun {
            text = text.trim_start();
            // Some servers send an empty object first, and then the arguments.
            let is_empty = text.trim_end() == "{}";
            self.is_complete = is_empty || self.is_complete && !text.starts_with('{');
            if self.is_complete {
                return "";
            }
            self.has_begun = !text.is_empty();
        }
        for (at, byte) in text.bytes().enumerate() {
            if self.is_complete {
                return &text[..at];
            }
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_text,
                b'"' => self.is_in_text = !self.is_in_text,
                _ if self.is_in_text => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    self.is_complete = self.depth == 0;
                }
                _ => {}
            }
        }
        text
    }
}
