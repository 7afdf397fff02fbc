//! Reads an event that is too large to buffer while it passes.
//!
//! Memory is bounded, and the result does not depend on how the event is cut
//! into parts. At its end it can be read like any other event, with a
//! [`Digest`] as its data.

use std::borrow::Cow;

use super::digest::Digest;
use super::sse::Event;
use crate::event_stream::BYTE_ORDER_MARK;

/// The longest name of an event that is kept, in bytes.
const NAME_MAX: usize = 128;
/// Longer field names match none of the known ones.
const FIELD_MAX: usize = BYTE_ORDER_MARK.len() + "event".len();

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeEvent {
    name: Vec<u8>,
    data: Digest,
    line: Line,
    /// The name of the current line's field so far, at most a byte too long.
    field: Vec<u8>,
}

/// What the next byte of the current line belongs to.
#[derive(Clone, Copy, Debug, Default)]
enum Line {
    #[default]
    Field,
    /// One space may stand before a value.
    Space(Value),
    Value(Value),
}

#[derive(Clone, Copy, Debug)]
enum Value {
    Name,
    Data,
    Other,
}

impl LargeEvent {
    /// Takes the next bytes of the event.
    pub(super) fn push(&mut self, part: &[u8]) {
        let mut rest = part;
        while !rest.is_empty() {
            let end = memchr::memchr2(b'\n', b'\r', rest);
            let (line, after) = rest.split_at(end.unwrap_or(rest.len()));
            self.line(line);
            rest = after;
            if end.is_some() {
                rest = &rest[1..];
                self.line = Line::Field;
                self.field.clear();
            }
        }
    }

    fn line(&mut self, mut part: &[u8]) {
        if let Line::Field = self.line {
            let colon = memchr::memchr(b':', part);
            let name = &part[..colon.unwrap_or(part.len())];
            let room = (FIELD_MAX + 1).saturating_sub(self.field.len());
            self.field.extend_from_slice(&name[..name.len().min(room)]);
            let Some(colon) = colon else { return };
            self.line = Line::Space(self.begin_value());
            part = &part[colon + 1..];
        }
        if let (Line::Space(value), [first, rest @ ..]) = (self.line, part) {
            self.line = Line::Value(value);
            if *first == b' ' {
                part = rest;
            }
        }
        match self.line {
            Line::Value(Value::Data) => self.data.push(part),
            Line::Value(Value::Name) => {
                let room = NAME_MAX.saturating_sub(self.name.len());
                self.name.extend_from_slice(&part[..part.len().min(room)]);
            }
            _ => {}
        }
    }

    fn begin_value(&mut self) -> Value {
        let field = self.field.strip_prefix(BYTE_ORDER_MARK);
        match field.unwrap_or(&self.field) {
            b"data" => {
                // Lines of data are joined by line feeds: white space in JSON.
                self.data.push(b"\n");
                Value::Data
            }
            b"event" => {
                self.name.clear();
                Value::Name
            }
            _ => Value::Other,
        }
    }

    /// Returns true if the event may end here: no container or string of its
    /// data is open.
    pub(super) fn is_whole(&self) -> bool {
        self.data.is_whole()
    }

    /// Closes what is still open, so that half an event can be read.
    pub(super) fn close(&mut self) {
        self.data.close();
    }

    /// What has passed, as a short event.
    pub(super) fn as_event(&self) -> Event<'_> {
        Event {
            span: 0..0,
            name: &self.name,
            data: Cow::Borrowed(self.data.as_bytes()),
        }
    }

    /// Bytes of generated text that the short event lacks, if it has any.
    pub(super) fn text_left_out(&self) -> u64 {
        self.data.text_left_out()
    }
}
