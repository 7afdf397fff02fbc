//! A shortened copy of a JSON text that arrives in pieces.
//!
//! The copy is JSON of the same structure, with the same names, numbers and
//! short strings; a long string becomes `"..."`. Its size is bounded: a
//! container may use half of the room that is left to its parent, `usage` may
//! use all of it, and later items are left out. The copy does not depend on how
//! the text is cut into pieces, and no input causes a panic.

use std::ops::Range;

/// A longer string is left out, in bytes as written.
const STRING_MAX: u64 = 1024;
/// Replaces a string that is left out.
const LEFT_OUT: &[u8] = b"...";
/// Length of the copy above which nothing further is taken in.
const COPY_MAX: usize = 128 * 1024;
/// Most bytes kept of a number or word.
const WORD_MAX: usize = 32;
/// Containers nested more deeply are left out.
const DEPTH_MAX: usize = 128;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Digest {
    copy: Vec<u8>,
    /// The innermost open container; the text itself at first.
    level: Level,
    outer: Vec<Level>,
    token: Token,
    /// Zero, or how deep in an item that is left out; 1 is beside its value.
    skipped: usize,
    /// The last name in the copy, without its quotes.
    name: Range<usize>,
    text_left_out: u64,
    reasoning_left_out: u64,
}

#[derive(Clone, Copy, Debug)]
struct Level {
    is_object: bool,
    /// The next string is a name.
    expects_name: bool,
    /// Where the field or item at hand begins in the copy.
    item: usize,
    /// Length of the copy from which on further items are left out.
    limit: usize,
    in_usage: bool,
}

/// What the last byte belonged to.
#[derive(Clone, Copy, Debug)]
enum Token {
    Mark,
    /// `from`: its opening quote in the copy; `len`: its bytes so far.
    Text {
        from: usize,
        len: u64,
        escaped: bool,
    },
    /// A number, `true`, `false` or `null`, and its bytes so far.
    Word(usize),
}

impl Default for Digest {
    fn default() -> Self {
        Self {
            copy: Vec::new(),
            level: Level {
                is_object: false,
                expects_name: false,
                item: 0,
                limit: COPY_MAX,
                in_usage: false,
            },
            outer: Vec::new(),
            token: Token::Mark,
            skipped: 0,
            name: 0..0,
            text_left_out: 0,
            reasoning_left_out: 0,
        }
    }
}

impl Digest {
    /// Takes the next bytes of the text.
    pub(super) fn push(&mut self, piece: &[u8]) {
        let mut at = 0;
        while at < piece.len() {
            at = match self.token {
                Token::Text { .. } => self.text(piece, at),
                Token::Word(len) => self.word(piece, at, len),
                Token::Mark => self.mark(piece, at),
            };
        }
    }

    /// Returns true if every container and string is closed.
    pub(super) fn is_whole(&self) -> bool {
        self.outer.is_empty() && !matches!(self.token, Token::Text { .. })
    }

    /// Closes what is still open.
    pub(super) fn close(&mut self) {
        self.skipped = self.skipped.min(1);
        if let Token::Text { from, len, .. } = self.token {
            self.end_text(from, len);
        }
        while !self.outer.is_empty() {
            self.close_container();
        }
    }

    /// The copy so far.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.copy
    }

    /// Bytes that were left out of strings which hold generated text, as far
    /// as their names tell.
    pub(super) fn text_left_out(&self) -> u64 {
        self.text_left_out + self.reasoning_left_out
    }

    /// Takes one byte between tokens, or finds that a word begins there.
    fn mark(&mut self, piece: &[u8], at: usize) -> usize {
        match piece[at] {
            b' ' | b'\t' | b'\n' | b'\r' => {}
            b',' if self.skipped > 1 => {}
            b',' => {
                self.skipped = 0;
                self.level.expects_name = self.level.is_object;
            }
            b':' => self.end_name(),
            b'}' | b']' => self.close_container(),
            first => {
                let is_item = !self.level.is_object || self.level.expects_name;
                if self.skipped == 0 && is_item {
                    self.begin_item();
                }
                match first {
                    b'"' => self.begin_text(),
                    b'{' | b'[' => self.open_container(first),
                    _ => {
                        self.token = Token::Word(0);
                        return at;
                    }
                }
            }
        }
        at + 1
    }

    fn begin_item(&mut self) {
        self.level.item = self.copy.len();
        // Of an object's field only the name tells whether it is taken.
        if !self.level.is_object && self.copy.len() >= self.level.limit {
            self.skipped = 1;
            return;
        }
        if !matches!(self.copy.last(), None | Some(b'{' | b'[')) {
            self.copy.push(b',');
        }
    }

    fn end_name(&mut self) {
        if self.skipped > 0 || !self.level.is_object {
            return;
        }
        self.level.expects_name = false;
        let limit = if self.is_usage() {
            COPY_MAX
        } else {
            self.level.limit
        };
        if self.copy.len() >= limit {
            self.leave_out();
            return;
        }
        self.copy.push(b':');
    }

    fn is_usage(&self) -> bool {
        self.level.is_object && self.copy.get(self.name.clone()) == Some(b"usage")
    }

    /// Takes back the item at hand; the rest of it is skipped.
    fn leave_out(&mut self) {
        self.copy.truncate(self.level.item);
        self.skipped = 1;
    }

    fn open_container(&mut self, mark: u8) {
        if self.skipped == 0 && self.outer.len() == DEPTH_MAX {
            self.leave_out();
        }
        if self.skipped > 0 {
            self.skipped += 1;
            return;
        }
        let in_usage = self.level.in_usage || self.is_usage();
        let len = self.copy.len();
        let room = self.level.limit.saturating_sub(len);
        let limit = if in_usage || self.outer.is_empty() {
            COPY_MAX
        } else {
            len + room / 2
        };
        self.copy.push(mark);
        let inner = Level {
            is_object: mark == b'{',
            expects_name: mark == b'{',
            item: len + 1,
            limit,
            in_usage,
        };
        self.outer.push(std::mem::replace(&mut self.level, inner));
    }

    fn close_container(&mut self) {
        if self.skipped > 1 {
            self.skipped -= 1;
            return;
        }
        self.skipped = 0;
        if let Some(outer) = self.outer.pop() {
            self.copy
                .push(if self.level.is_object { b'}' } else { b']' });
            self.level = outer;
        }
    }

    /// Moves to the end of a number or word, or of the piece.
    fn word(&mut self, piece: &[u8], from: usize, len: usize) -> usize {
        let ends = |byte: &u8| b" \t\n\r,:{}[]\"".contains(byte);
        let end = piece[from..].iter().position(ends);
        let part = &piece[from..end.map_or(piece.len(), |len| from + len)];
        if self.skipped == 0 {
            let room = WORD_MAX.saturating_sub(len);
            self.copy.extend_from_slice(&part[..part.len().min(room)]);
        }
        self.token = match end {
            Some(_) => Token::Mark,
            None => Token::Word(len.saturating_add(part.len())),
        };
        from + part.len()
    }

    fn begin_text(&mut self) {
        self.token = Token::Text {
            from: self.copy.len(),
            len: 0,
            escaped: false,
        };
        if self.skipped == 0 {
            self.copy.push(b'"');
        }
    }

    /// Moves behind the end of a string, or to that of the piece.
    fn text(&mut self, piece: &[u8], start: usize) -> usize {
        let Token::Text {
            from,
            len,
            mut escaped,
        } = self.token
        else {
            return start;
        };
        let (mut at, mut ended) = (start, false);
        while at < piece.len() && !ended {
            if escaped {
                escaped = false;
                at += 1;
                continue;
            }
            match memchr::memchr2(b'"', b'\\', &piece[at..]) {
                None => at = piece.len(),
                Some(found) => {
                    at += found + 1;
                    ended = piece[at - 1] == b'"';
                    escaped = !ended;
                }
            }
        }
        let content = &piece[start..at - usize::from(ended)];
        let whole = len + content.len() as u64;
        if self.skipped == 0 && whole <= STRING_MAX {
            self.copy.extend_from_slice(content);
        } else if self.skipped == 0 && len <= STRING_MAX {
            self.copy.truncate(from + 1);
            self.copy.extend_from_slice(LEFT_OUT);
        }
        self.token = Token::Text {
            from,
            len: whole,
            escaped,
        };
        if ended {
            self.end_text(from, whole);
        }
        at
    }

    fn end_text(&mut self, from: usize, len: u64) {
        self.token = Token::Mark;
        if self.skipped > 0 {
            return;
        }
        if self.level.expects_name {
            self.name = from + 1..self.copy.len();
        } else if len > STRING_MAX {
            self.count(len - LEFT_OUT.len() as u64);
        }
        self.copy.push(b'"');
    }

    fn count(&mut self, left_out: u64) {
        match self.copy.get(self.name.clone()) {
            Some(
                b"arguments" | b"content" | b"delta" | b"partial_json" | b"refusal" | b"text"
                | b"thinking" | b"transcript",
            ) => self.text_left_out += left_out,
            // Two spellings of one text; some servers send both.
            Some(b"reasoning" | b"reasoning_content") => {
                self.reasoning_left_out = self.reasoning_left_out.max(left_out);
            }
            _ => {}
        }
    }
}
