//! The text of a custom tool's call that arrives as `{"input": "…"}`, in pieces.

/// Unescapes the text as it arrives.
#[derive(Debug, Default)]
pub(super) struct CustomInput {
    /// What was not read yet.
    rest: String,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The text has not begun.
    #[default]
    Before,
    Inside,
    After,
    /// The object has another form.
    Other,
}

impl CustomInput {
    /// Takes a piece of the object, and returns the text that is complete.
    pub(super) fn push(&mut self, piece: &str) -> String {
        self.rest.push_str(piece);
        if self.state == State::Before {
            self.begin();
        }
        if self.state != State::Inside {
            return String::new();
        }
        let (end, is_closed) = complete(&self.rest);
        let text = unescape(&self.rest[..end]);
        self.rest.drain(..end);
        if is_closed {
            self.state = State::After;
        }
        text
    }

    /// The whole object, if its text was not returned yet.
    pub(super) fn unread(self) -> Option<String> {
        matches!(self.state, State::Before | State::Other).then_some(self.rest)
    }

    /// Skips the beginning of the object, once it is complete.
    fn begin(&mut self) {
        let mut rest = &*self.rest;
        for token in ["{", "\"input\"", ":", "\""] {
            rest = rest.trim_start();
            let Some(after) = rest.strip_prefix(token) else {
                if !token.starts_with(rest) {
                    self.state = State::Other;
                }
                return;
            };
            rest = after;
        }
        self.rest = rest.to_owned();
        self.state = State::Inside;
    }
}

/// Returns the length of the text without an escape that is cut off, and whether its end was found.
fn complete(text: &str) -> (usize, bool) {
    let mut at = 0;
    while let Some(found) = memchr::memchr2(b'"', b'\\', &text.as_bytes()[at..]) {
        let start = at + found;
        if text[start..].starts_with('"') {
            return (start, true);
        }
        match escape(&text[start..]) {
            Some(length) => at = start + length,
            None => return (start, false),
        }
    }
    (text.len(), false)
}

/// Returns the length of the escape at the beginning; `None` if more must follow. Letters outside
/// of the basic plane have two escapes.
fn escape(text: &str) -> Option<usize> {
    let kind = text[1..].chars().next()?;
    if kind != 'u' {
        return Some(1 + kind.len_utf8());
    }
    if text.len() < 6 {
        return None;
    }
    let unit = text
        .get(2..6)
        .and_then(|hex| u16::from_str_radix(hex, 16).ok());
    match unit {
        None => Some(2),
        Some(0xD800..=0xDBFF) => match &text.as_bytes()[6..] {
            [] | [b'\\'] => None,
            [b'\\', b'u', low @ ..] => (low.len() >= 4).then_some(12),
            _ => Some(6),
        },
        Some(_) => Some(6),
    }
}

/// Text that is not valid JSON stays as it is.
fn unescape(text: &str) -> String {
    serde_json::from_str(&format!("\"{text}\"")).unwrap_or_else(|_| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_in_any_pieces() {
        let text = "*** Begin\n+\t\"é\\ \u{1F600}\u{7}*** \\u0041 End\r\n";
        let escaped = r#"*** Begin\n+\t\"\u00e9\\ \ud83d\ude00\u0007*** \\u0041 End\r\n"#;
        for object in [
            format!("{{\"input\":\"{escaped}\"}}"),
            format!(" {{ \"input\" : \"{escaped}\" , \"x\": \"y\" }}"),
            serde_json::json!({"input": text}).to_string(),
        ] {
            for size in 1..=object.len() {
                let mut input = CustomInput::default();
                let letters: Vec<char> = object.chars().collect();
                let pieces = letters.chunks(size).map(String::from_iter);
                let read: String = pieces.map(|piece| input.push(&piece)).collect();
                assert_eq!(read, text, "{size}");
                assert_eq!(input.unread(), None);
            }
        }
    }

    #[test]
    fn other_forms_are_kept() {
        for object in [
            "{}",
            "",
            "{\"in",
            "{\"patch\":\"x\"}",
            "\"text\"",
            "{\"input\": 3}",
        ] {
            let mut input = CustomInput::default();
            let pieces = object.chars().map(String::from);
            assert!(
                pieces
                    .map(|piece| input.push(&piece))
                    .all(|text| text.is_empty())
            );
            assert_eq!(input.unread().as_deref(), Some(object));
        }
    }

    #[test]
    fn a_cut_or_wrong_text_is_read_as_far_as_possible() {
        for (object, text) in [
            (r#"{"input":"abc\"#, "abc"),
            (r#"{"input":"abc\ud83d"#, "abc"),
            (r#"{"input":"a\é\ud83dx\uzzzz"}"#, r"a\é\ud83dx\uzzzz"),
        ] {
            let mut input = CustomInput::default();
            assert_eq!(input.push(object), text);
            assert_eq!(input.unread(), None);
        }
    }
}
