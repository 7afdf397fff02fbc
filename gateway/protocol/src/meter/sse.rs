//! Splits a stream into server-sent events, and parses them.
//!
//! The bytes that go out are the same however the stream is cut into chunks.
//! Lines end in LF, CRLF or CR. An event is returned whole, with the chunk that
//! completes it, or in parts if it is larger than may be held. At most one
//! unfinished event and one chunk are held.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use crate::event_stream::BYTE_ORDER_MARK;
use crate::json_view;

/// Bytes that can be forwarded at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Batch {
    /// Whole events.
    Events(Bytes),
    /// The next part of an event that is too large to be held.
    Part {
        /// Never empty.
        bytes: Bytes,
        /// The event ends with them.
        last: bool,
    },
}

/// Cuts a stream of chunks into batches of whole events, and into parts of
/// those that are too large to be held.
///
/// Take all of `next_batch` after each `push`, and `take_remainder` at the end
/// of the stream.
#[derive(Debug)]
pub struct EventSplitter {
    max_held: usize,
    /// Received and not yet split.
    input: Bytes,
    /// The beginning of the unfinished event.
    held: Vec<u8>,
    line: LineState,
    /// The unfinished event leaves in parts.
    in_parts: bool,
}

/// Where in a line the last byte left off.
#[derive(Clone, Copy, Debug)]
struct LineState {
    /// The current line has no byte yet.
    empty: bool,
    /// The last byte was CR: a following LF belongs to the same line end.
    after_cr: bool,
    /// The last line end completed an event.
    at_boundary: bool,
}

/// More lines than an unfinished event commonly has.
const LINES_SEARCHED: usize = 8;

const FRESH: LineState = LineState {
    empty: true,
    after_cr: false,
    at_boundary: true,
};

impl EventSplitter {
    /// A splitter that holds events of up to `max_held` bytes until they are
    /// whole.
    pub fn new(max_held: usize) -> Self {
        Self {
            max_held,
            input: Bytes::new(),
            held: Vec::new(),
            line: FRESH,
            in_parts: false,
        }
    }

    /// Takes the next bytes of the stream.
    pub fn push(&mut self, chunk: Bytes) {
        self.input = if self.input.is_empty() {
            chunk
        } else {
            [&self.input[..], &chunk[..]].concat().into()
        };
    }

    /// The next bytes that can be forwarded.
    pub fn next_batch(&mut self) -> Option<Batch> {
        if self.input.is_empty() {
            return None;
        }
        if self.in_parts {
            return Some(self.next_part());
        }
        let (mut at, mut whole) = (0, 0);
        let mut before = self.held.len();
        // Two line feeds always end an event, so the lines before the last pair need no reading.
        let room = self.max_held.saturating_sub(before).min(self.input.len());
        let mut feeds = memchr::memrchr_iter(b'\n', &self.input[..room]).take(LINES_SEARCHED);
        if let Some(end) = feeds.find(|end| self.input[..*end].ends_with(b"\n")) {
            (at, whole, before, self.line) = (end + 1, end + 1, 0, FRESH);
        }
        // The state behind the last whole event, to go on from there.
        let mut line = self.line;
        while at < self.input.len() {
            let (next, boundary) = self.line.step(&self.input, at);
            at = next;
            if before + at - whole > self.max_held {
                self.line = line;
                if whole > 0 {
                    return Some(Batch::Events(self.take_whole(whole)));
                }
                self.in_parts = true;
                return Some(self.next_part());
            }
            if boundary {
                (whole, before, line) = (at, 0, self.line);
            }
        }
        let batch = (whole > 0).then(|| Batch::Events(self.take_whole(whole)));
        self.held.extend_from_slice(&self.input);
        self.input = Bytes::new();
        batch
    }

    /// What is held and the next `len` bytes, which end where an event ends.
    fn take_whole(&mut self, len: usize) -> Bytes {
        let whole = self.input.split_to(len);
        if self.held.is_empty() {
            return whole;
        }
        let mut joined = Vec::with_capacity(self.held.len() + whole.len());
        joined.append(&mut self.held);
        joined.extend_from_slice(&whole);
        Bytes::from(joined)
    }

    fn next_part(&mut self) -> Batch {
        if !self.held.is_empty() {
            let bytes = Bytes::from(std::mem::take(&mut self.held));
            return Batch::Part { bytes, last: false };
        }
        let (mut at, mut last) = (0, false);
        while at < self.input.len() && !last {
            (at, last) = self.line.step(&self.input, at);
        }
        self.in_parts = !last;
        let bytes = self.input.split_to(at);
        Batch::Part { bytes, last }
    }

    /// Returns true if the bytes returned so far end where an event ends.
    pub fn is_between_events(&self) -> bool {
        !self.in_parts
    }

    /// How many bytes of an unfinished event are held.
    pub fn remainder(&self) -> usize {
        self.held.len()
    }

    /// The bytes of the unfinished event, for a stream that ended without the
    /// blank line; never empty. Of an event that leaves in parts none is held.
    pub fn take_remainder(&mut self) -> Option<Bytes> {
        if self.held.is_empty() {
            return None;
        }
        self.line = FRESH;
        Some(Bytes::from(std::mem::take(&mut self.held)))
    }
}

impl LineState {
    /// Moves over the rest of the current line, or over one line end. Returns
    /// the offset behind it and whether an event ends there.
    fn step(&mut self, chunk: &[u8], at: usize) -> (usize, bool) {
        let byte = chunk[at];
        if byte == b'\n' && self.after_cr {
            self.after_cr = false;
            return (at + 1, self.at_boundary);
        }
        self.after_cr = byte == b'\r';
        if byte == b'\n' || byte == b'\r' {
            self.at_boundary = self.empty;
            self.empty = true;
            return (at + 1, self.at_boundary);
        }
        self.empty = false;
        self.at_boundary = false;
        let line = memchr::memchr2(b'\n', b'\r', &chunk[at..]);
        (line.map_or(chunk.len(), |len| at + len), false)
    }
}

/// One event of a batch.
#[derive(Debug)]
pub struct Event<'a> {
    /// Its bytes in the batch, from the end of the event before it, blank line
    /// included.
    pub(crate) span: Range<usize>,
    /// The value of the last `event:` line, else empty.
    pub name: &'a [u8],
    /// The values of the `data:` lines, joined by line feeds.
    pub data: Cow<'a, [u8]>,
}

impl Event<'_> {
    /// Returns its bytes in its batch, unless the next bytes of the stream could still belong to it.
    pub fn terminated_bytes<'a>(&self, batch: &'a [u8]) -> Option<&'a [u8]> {
        let bytes = &batch[self.span.clone()];
        (bytes.ends_with(b"\n\n") || bytes.ends_with(b"\n\r\n")).then_some(bytes)
    }

    /// Returns the event for the reader of a protocol. Data that is not UTF-8 becomes U+FFFD.
    pub fn as_text(&mut self) -> crate::conversation::Event<'_> {
        if !self.data.is_ascii() && std::str::from_utf8(&self.data).is_err() {
            let text = String::from_utf8_lossy(&self.data).into_owned();
            self.data = Cow::Owned(text.into_bytes());
        }
        crate::conversation::Event {
            name: std::str::from_utf8(self.name).unwrap_or_default(),
            data: simdutf8::basic::from_utf8(&self.data).unwrap_or_default(),
        }
    }
}

/// The events of a batch; what is not ended by a blank line counts as one.
/// Blocks without any data (comments, blank lines) are passed over. Some servers
/// omit the blank line, so a whole JSON object is not joined with further data.
#[derive(Debug)]
pub struct Events<'a> {
    batch: &'a [u8],
    at: usize,
}

impl<'a> Events<'a> {
    /// `at_start`: these are the first bytes of the stream, where a byte order mark has no meaning.
    pub fn new(batch: &'a [u8], at_start: bool) -> Self {
        let at = if at_start && batch.starts_with(BYTE_ORDER_MARK) {
            BYTE_ORDER_MARK.len()
        } else {
            0
        };
        Self { batch, at }
    }

    /// All its bytes, including those that have been read.
    pub(crate) fn batch(&self) -> &'a [u8] {
        self.batch
    }

    /// The bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        &self.batch[self.at..]
    }

    /// Skips whole events that the caller has read from `rest`.
    pub fn skip_bytes(&mut self, length: usize) {
        self.at += length;
    }

    /// The next line without its end, and the offset behind that end.
    fn line(&self) -> (&'a [u8], usize) {
        let rest = &self.batch[self.at..];
        let Some(len) = memchr::memchr2(b'\n', b'\r', rest) else {
            return (rest, self.batch.len());
        };
        let crlf = rest[len..].starts_with(b"\r\n");
        (&rest[..len], self.at + len + 1 + usize::from(crlf))
    }
}

impl<'a> Iterator for Events<'a> {
    type Item = Event<'a>;

    fn next(&mut self) -> Option<Event<'a>> {
        let mut start = self.at;
        let mut name: &[u8] = b"";
        let mut data: Option<Cow<'a, [u8]>> = None;
        // The offset and the name after the first line of data.
        let mut after_first = (self.at, name);
        while self.at < self.batch.len() {
            let (line, next) = self.line();
            self.at = next;
            if line.is_empty() {
                if data.is_some() {
                    break;
                }
                (start, name) = (next, b"");
            } else if let Some(value) = field(line, b"data") {
                match &mut data {
                    None => (data, after_first) = (Some(Cow::Borrowed(value)), (next, name)),
                    Some(Cow::Borrowed(first)) if json_view::is_object(first) => {
                        (self.at, name) = after_first;
                        break;
                    }
                    Some(joined) => {
                        let joined = joined.to_mut();
                        joined.push(b'\n');
                        joined.extend_from_slice(value);
                    }
                }
            } else if let Some(value) = field(line, b"event") {
                name = value;
            }
        }
        Some(Event {
            span: start..self.at,
            name,
            data: data?,
        })
    }
}

/// The value of a line when it is the named field's.
fn field<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let rest = line.strip_prefix(name)?;
    match rest.strip_prefix(b":") {
        Some(value) => Some(value.strip_prefix(b" ").unwrap_or(value)),
        None => rest.is_empty().then_some(rest),
    }
}
